//! Standard output of commands, and logging to standard error.

use std::error::Error;
use std::io::{self, Write};

use clap::ValueEnum;
use etcd_base::util::error_chain::report_as_json;
use etcd_base::util::printable::Printable;
use etcd_base::util::stderr::Stderr;
use etcd_base::util::task;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer as _;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::printable_json::write_json_lines;

/// Returns whether the reader of the output has closed it, as `head` does. This is no failure.
pub(crate) fn is_closed_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

/// Runs an asynchronous command to completion, and writes its output.
pub(crate) fn wait<E: Error + 'static>(
    tool: impl AsyncFnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), Box<dyn Error>> {
    let mut text = Vec::new();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    task::block_on(&runtime, tool(&mut text))?;
    match io::stdout().write_all(&text) {
        Err(error) if is_closed_pipe(&error) => Ok(()),
        written => Ok(written?),
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LineFormat {
    /// Text.
    #[value(alias = "console")]
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging to standard error.
pub(crate) fn start_logging(level: LevelFilter, format: LineFormat) {
    let targets =
        Targets::new().with_target("etcd", level).with_target("openraft", LevelFilter::OFF);
    // Values may come from clients, files or other machines, and must not break the line.
    let fields = debug_fn(|out, field, value| match field.name() {
        "message" => write!(out, "{}", Printable(format_args!("{value:?}"))),
        name => write!(out, "{name}={}", Printable(format_args!("{value:?}"))),
    });
    let lines = tracing_subscriber::fmt::layer().with_target(false).with_writer(|| Stderr);
    // If standard error is closed, as after closing a terminal, reporting the error there would
    // panic.
    let lines = lines.log_internal_errors(false);
    let lines = match format {
        LineFormat::Text => lines.fmt_fields(fields.delimited(" ")).boxed(),
        LineFormat::Json => {
            report_as_json();
            lines.with_writer(|| JsonStderr).json().flatten_event(true).boxed()
        }
    };
    tracing_subscriber::registry().with(lines).with(targets).init();
}

/// Writes lines of JSON to standard error. Each write is whole lines.
struct JsonStderr;

impl Write for JsonStderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let mut printable = Vec::new();
        write_json_lines(&mut printable, lines)?;
        Stderr.write_all(&printable)?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Stderr.flush()
    }
}
