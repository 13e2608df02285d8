//! Error messages for people: an error with its causes, on one line.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use super::printable::Escaping;
use super::stderr;

/// Formats an error with all its causes: `cannot read x: permission denied`. Control characters are
/// escaped, so quoted text cannot break the line.
#[derive(Clone, Copy, Debug)]
pub struct ErrorChain<'a>(pub &'a dyn Error);

impl fmt::Display for ErrorChain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = Escaping(f);
        write!(line, "{}", self.0)?;
        let mut cause = self.0.source();
        while let Some(error) = cause {
            write!(line, ": {error}")?;
            cause = error.source();
        }
        Ok(())
    }
}

/// Whether the final message is a JSON log event, as programs expect.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Writes the final message as a log event, like all messages before it.
pub fn report_as_json() {
    IS_JSON.store(true, Ordering::Relaxed);
}

/// Reports the error that ends the program, on one line.
pub fn print_error(error: &dyn Error) {
    report_at_exit(&ErrorChain(error));
}

/// Reports the reason why the program ends, on one line.
pub fn report_at_exit(what: &dyn fmt::Display) {
    if IS_JSON.load(Ordering::Relaxed) {
        tracing::error!("{what}");
    } else {
        stderr::write_line(&format!("etcd: {what}"));
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot read {0}")]
    struct Outer(&'static str, #[source] io::Error);

    #[test]
    fn error_stays_on_one_line_with_its_causes() {
        let inner = io::Error::other("not\u{1b}[1A there\n");
        let shown = ErrorChain(&Outer("a\nb", inner)).to_string();
        assert_eq!(shown, r"cannot read a\nb: not\u{1b}[1A there\n");
    }
}
