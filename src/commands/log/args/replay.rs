//! The arguments of the subcommands of `etcd log` that rebuild a state: replay, import and fork.

use std::io;
use std::path::PathBuf;

use clap::Args;
use etcd_base::util::point_in_time::PointInTime;
use etcd_projections::WatchRing;

use super::log_arg::{LOG_HELP, LogArg};
use crate::flags::store::{self, StoreError};
use crate::flags::values::parse_name;
use crate::flags::when::WhenParser;
use crate::log::{self, Fork, Import, LogPath, OutputStyle, Projection, ToolError};

/// Up to when to replay, and what for.
#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    log: LogArg,
    /// Stop at this point in time: an index, a date and
    /// time, or a duration before the end (-10m)
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// Print one projection in full: tree, ring or expiry
    #[arg(long, value_name = "NAME", hide_possible_values = true, ignore_case = true)]
    projection: Option<Projection>,
    /// Print the tree, or that projection, as JSON lines
    #[arg(long)]
    json: bool,
    /// Serve it read-only on this port of localhost, for
    /// clients and browsers (0: any free port)
    #[arg(long, value_name = "PORT", conflicts_with_all = ["json", "projection"])]
    #[arg(verbatim_doc_comment)]
    serve: Option<u16>,
}

impl ReplayArgs {
    pub(crate) fn run(self, style: OutputStyle, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let from = self.log.path()?;
        if let Some(port) = self.serve {
            return log::serve(from, self.at, port, out);
        }

        let state = log::replay(&from, self.at, WatchRing::DEFAULT_CAPACITY)?;
        if self.json {
            return self.projection.unwrap_or(Projection::Tree).write_json(&state, out);
        }
        match self.projection {
            Some(projection) => projection.write_text(&state, style, out),
            None => log::print(&state, out),
        }
    }
}

/// What to import.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[arg(value_name = "LOG", help = LOG_HELP)]
    log: PathBuf,
    /// Data directory of the new machine
    /// (new or empty)
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'd', long, value_name = "DIR", default_value = "default.etcd")]
    data_dir: PathBuf,
    /// Name of the new machine [default: that of the
    /// first machine in the log]
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'n', long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Accept a log that has no end marker: it may be
    /// truncated (early versions exported none)
    #[arg(long, verbatim_doc_comment)]
    without_end: bool,
    /// Import the log only up to this point in time
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    at: Option<PointInTime>,
    /// Accept a point in time before authentication
    /// was enabled: any client can read and write
    #[arg(long, requires = "at", verbatim_doc_comment)]
    allow_open: bool,
}

impl ImportArgs {
    pub(crate) fn run(self, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { log, data_dir, name, without_end, at, allow_open } = self;
        let from = LogPath::new(log).without_end(without_end);
        log::import(&Import { from, name, at, allows_open: allow_open }, &data_dir, out)
    }
}

/// What to fork.
#[derive(Debug, Args)]
pub(crate) struct ForkArgs {
    #[arg(value_name = "LOG", help = LOG_HELP)]
    log: Option<PathBuf>,
    /// Fork at this point in time: an index, a date and
    /// time, or a duration before the end (-10m)
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment)]
    at: PointInTime,
    /// Data directory of the new machine (new or empty)
    #[arg(short = 'd', long = "data-dir", value_name = "DIR")]
    into: PathBuf,
    /// Name of the new machine [default: that of the
    /// first machine in the log]
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'n', long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Accept an exported log that has no end marker
    #[arg(long)]
    without_end: bool,
    /// Accept a point in time before authentication
    /// was enabled: any client can read and write
    #[arg(long, verbatim_doc_comment)]
    allow_open: bool,
}

impl ForkArgs {
    pub(crate) fn fork(self) -> Result<Fork, StoreError> {
        let Self { log, at, into, name, without_end, allow_open } = self;
        let from = LogPath::new(store::directory(log)?).without_end(without_end);
        Ok(Fork { from, at, into, name, allows_open: allow_open })
    }
}
