//! The values before and after a change, as `history` and `diff` print them: briefly on the line of the
//! key, and below it what differs.

use std::io::{self, Write};

use etcd_base::decode::{Decoded, Line, MAX_OUTPUT_BYTES, Sign, difference};
use etcd_base::util::printable::Printable;
use etcd_log::Value;

use super::style::OutputStyle;

/// The values of a key before and after a change.
pub(super) struct ValueChange<'a> {
    from: Option<Decoded<'a>>,
    to: Option<Decoded<'a>>,
    style: OutputStyle,
}

impl<'a> ValueChange<'a> {
    pub(super) fn new(from: Option<&'a Value>, to: Option<&'a Value>, style: OutputStyle) -> Self {
        let [from, to] = [from, to].map(|value| value.map(|it| Decoded::new(it, style.secrets)));
        Self { from, to, style }
    }

    /// Returns the text of the new value, to append to the key.
    pub(super) fn new_text(&self) -> String {
        self.to.as_ref().map_or_default(|to| format!(" = {to}"))
    }

    /// Returns the text of the old value, to append to the line, unless it only repeats a summary.
    pub(super) fn old_text(&self) -> String {
        let summary = self.to.as_ref().filter(|to| to.has_details()).map(Decoded::to_string);
        let from = self.from.as_ref().map(Decoded::to_string);
        let from = from.filter(|from| Some(from) != summary.as_ref());
        from.map_or_default(|from| format!(", was {from}"))
    }

    /// Writes the fields or lines that differ. A whole Kubernetes object is written only if the command
    /// `names_key`: a deleted namespace would take thousands of lines.
    pub(super) fn write_details(
        &self,
        indent: usize,
        names_key: bool,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let (from, to) = (self.from.as_ref(), self.to.as_ref());
        let is_omitted = !names_key && from.xor(to).is_some_and(Decoded::is_object);
        if is_omitted || !from.into_iter().chain(to).any(Decoded::has_details) {
            return Ok(());
        }
        for Line { sign, text } in difference(from, to, MAX_OUTPUT_BYTES) {
            let style = match sign {
                Sign::Removed => self.style.removed(),
                Sign::Added => self.style.added(),
                Sign::Context => self.style.dimmed(),
            };
            writeln!(out, "{:indent$}{style}{sign} {}{style:#}", "", Printable(text))?;
        }
        Ok(())
    }
}
