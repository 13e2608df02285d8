//! The arguments of the subcommands of `etcd log` that write lines for programs: feed and export.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use clap::Args;
use clap::error::ErrorKind;
use etcd_base::util::point_in_time::StartPoint;
use etcd_projections::Bookmark;

use super::log_arg::{LOG_HELP, LogArg};
use super::search::{Source, SpanArgs, WhereArgs, running_machine, wait};
use crate::flags::store::Access;
use crate::flags::when::start_point;
use crate::log::{self, Export, FeedQuery, ToolError};

/// Which feed to print.
#[derive(Debug, Args)]
pub(crate) struct FeedArgs {
    #[arg(value_name = "LOG", help = LOG_HELP, conflicts_with_all = ["path", "url"])]
    log: Option<PathBuf>,
    #[command(flatten)]
    place: WhereArgs,
    /// Begin with the keys of a state: oldest, now,
    /// or a point in time
    #[arg(long, value_name = "WHEN", default_value = "beginning", value_parser = start_point)]
    #[arg(allow_hyphen_values = true, verbatim_doc_comment)]
    start: StartPoint,
    /// Resume after this bookmark. If it is empty,
    /// begin at --start
    #[arg(long, value_name = "BOOKMARK", value_parser = parse_bookmark, verbatim_doc_comment)]
    after: Option<Bookmark>,
    /// Print only the keys that begin with this text
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
    /// Continue with new commits of a running machine
    #[arg(short = 'f', long)]
    follow: bool,
}

impl FeedArgs {
    pub(crate) fn run(self, out: &mut dyn io::Write) -> Result<(), Box<dyn std::error::Error>> {
        let Self { log, place, start, after, prefix, follow } = self;
        let prefix = prefix.unwrap_or_default().into_vec();
        let query = FeedQuery { after: after.unwrap_or_default(), start, prefix };
        let log = match place.source(log, Access::Owner)? {
            Source::Log(log) => log,
            Source::Cluster(client) => {
                return Ok(wait(log::feed_of_cluster(*client, &query, follow, out))?);
            }
        };
        if !follow {
            return Ok(log::feed(&log, &query, out)?);
        }
        let Some(machine) = running_machine(&log) else {
            let why = "--follow requires --url, or the directory of a running machine\n";
            return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, why).into());
        };
        Ok(wait(log::feed_of_cluster(machine, &query, true, out))?)
    }
}

/// A script passes an empty text at its first run.
fn parse_bookmark(text: &str) -> Result<Bookmark, etcd_projections::InvalidBookmark> {
    if text.trim().is_empty() { Ok(Bookmark::default()) } else { text.parse() }
}

/// What to export.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    log: LogArg,
    #[command(flatten)]
    span: SpanArgs,
    /// Begin with the state before --from, so that the
    /// part can be replayed
    #[arg(long, verbatim_doc_comment)]
    with_state: bool,
    /// Include the hashes of passwords and tokens, so
    /// that they work on a machine made from this log
    #[arg(long, verbatim_doc_comment)]
    with_secrets: bool,
    /// Omit those hashes, which is the default
    #[arg(long, hide = true, conflicts_with = "with_secrets")]
    without_secrets: bool,
    /// Repair an exported log that was edited: number its
    /// commands again, and compute a new digest
    #[arg(long, verbatim_doc_comment)]
    edited: bool,
}

impl ExportArgs {
    pub(crate) fn run(self, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { log, span: SpanArgs { from, to }, with_state, with_secrets, edited, .. } = self;
        let export = Export { from, to, with_state, with_secrets };
        log::export(&log.path()?.edited(edited), export, out)
    }
}
