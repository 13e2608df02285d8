//! The subcommands of `etcd log`.

pub(crate) mod feed;
pub(crate) mod log_arg;
pub(crate) mod replay;
pub(crate) mod search;

use std::error::Error;
use std::io::{self, Write as _};

use anstream::{AutoStream, ColorChoice};
use clap::Subcommand;
use clap::error::ErrorKind;

use super::{OutputStyle, ToolError};
use crate::log;
use crate::shared::output::is_closed_pipe;
use feed::{ExportArgs, FeedArgs};
use log_arg::LogArg;
use replay::{ForkArgs, ImportArgs, ReplayArgs};
use search::{BisectArgs, DiffArgs, HistoryArgs, ShowArgs, TailArgs};

/// The buffer of the output: as much as a pipe of Linux takes at once.
const OUTPUT_BYTES: usize = 64 << 10;

#[derive(Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Show the commands in a log, and their results
    #[command(after_help = "Show what was set below /jobs in the last ten minutes:\n  \
                            etcd log show --key /jobs --action set --from -10m\n\
                            Show the changes there since a minute ago, and continue with new ones:\n  \
                            etcd log show --key /jobs -f --from -1m --url http://127.0.0.1:4001")]
    Show(ShowArgs),
    /// Show events of a running machine as they happen
    #[command(after_help = "Show keys as they expire:\n  \
                            etcd log tail --url http://127.0.0.1:4001 --action expire")]
    Tail(TailArgs),
    /// Show the changes of a key, or of all keys below it
    #[command(after_help = "Show the last two changes of a key:\n  \
                            etcd log history log.jsonl /jobs/7 --reverse --limit 2")]
    History(HistoryArgs),
    /// Show the difference between two points in time
    #[command(after_help = "Show what changed in the last hour:\n  \
                            etcd log diff node1 -1h --key /jobs")]
    Diff(DiffArgs),
    /// Find when a condition first holds, or where two logs differ
    #[command(
        after_help = "Find the command that set /a to x, and the command at which a copy differs:\n  \
                            etcd log bisect node1 --key /a --value x\n  \
                            etcd log bisect node1 copy\n\n\
        This is a binary search over the checkpoints of the log. If the condition began\n\
        to hold several times, it finds one of them."
    )]
    Bisect(BisectArgs),
    /// Count commands by kind, busiest keys, and commands over time
    #[command(after_help = "Print the ten keys that change most often:\n  \
                            etcd log stats node1 --json | jq .busiestKeys")]
    Stats {
        #[command(flatten)]
        log: LogArg,
        /// Print one line of JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Rebuild the state from the log, and print it or serve it
    #[command(
        after_help = "Print the values of all keys at noon, or open a log in the browser:\n  \
                            etcd log replay node1 --at 2026-11-22T12:00:00Z --json\n  \
                            etcd log replay log.jsonl --at 41 --serve 4010"
    )]
    Replay(ReplayArgs),
    /// Check every byte of a log and its checkpoints
    #[command(after_help = "Check a copy of a data directory:\n  etcd log verify backup")]
    Verify {
        #[command(flatten)]
        log: LogArg,
        /// Do not lock the directory of a stopped machine, so
        /// that it can start meanwhile
        #[arg(long, verbatim_doc_comment)]
        live: bool,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Export a log, or a part of it, as lines of JSON
    #[command(after_help = "Create a new machine with the history of another, up to index 41:\n  \
        etcd log export node1 --at 41 | etcd log import - -d new\n\
        Record an incident for a test, with the state before it:\n  \
        etcd log export node1 --from 500 --to 520 --with-state > incident.jsonl")]
    Export(ExportArgs),
    /// Print the keys and each commit, for a projection in any language
    #[command(
        after_help = "Print the oldest kept keys, and then every change, as lines of JSON:\n  \
        etcd log feed --start oldest --follow --url http://127.0.0.1:4001"
    )]
    Feed(FeedArgs),
    /// Create a new cluster from an exported log
    #[command(after_help = "Create a new machine with the history of another:\n  \
                            etcd log export node1 | etcd log import - -d new")]
    Import(ImportArgs),
    /// Create a new cluster from a log, up to a point in time
    #[command(after_help = "Create a test cluster with the state of ten minutes ago:\n  \
                            etcd log fork node1 --at -10m -d tried && etcd -d tried")]
    Fork(ForkArgs),
}

impl LogCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        self.check()?;
        let stdout = io::stdout();
        let style = OutputStyle::new(AutoStream::choice(&stdout) != ColorChoice::Never);
        let mut out = io::BufWriter::with_capacity(OUTPUT_BYTES, stdout.lock());
        let done = self.write(style, &mut out);
        let flushed = out.flush();
        let is_closed =
            |error: &ToolError| matches!(error, ToolError::Output(it) if is_closed_pipe(it));
        match done.and_then(|()| Ok(flushed.map_err(ToolError::Output)?)) {
            Err(error) if error.downcast_ref().is_some_and(is_closed) => Ok(()),
            done => done,
        }
    }

    /// Rejects invalid combinations that clap cannot express.
    fn check(&self) -> Result<(), clap::Error> {
        let (filter, asks, follows) = match self {
            Self::Show(show) => (&show.filter, !show.place.url.is_empty(), show.follow),
            Self::Tail(tail) => (&tail.filter, true, true),
            _ => return Ok(()),
        };
        if follows && !asks {
            let why = "--follow requires --url: a directory is read only up to its current end\n";
            return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, why));
        }
        let unsupported = filter.action.iter().find(|action| asks && !action.is_of_events());
        unsupported.map_or(Ok(()), |action| {
            let why = format!(
                "--action {action} cannot be combined with --url: a machine reports events, which are set, delete or expire\n"
            );
            Err(clap::Error::raw(ErrorKind::ArgumentConflict, why))
        })
    }

    fn write(self, style: OutputStyle, out: &mut dyn io::Write) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Show(show) => show.run(style, out)?,
            Self::Tail(tail) => tail.run(style, out)?,
            Self::History(history) => history.run(style, out)?,
            Self::Diff(diff) => diff.run(style, out)?,
            Self::Bisect(bisect) => bisect.run(style, out)?,
            Self::Stats { log, json } => log::stats(&log.path()?, (json, style), out)?,
            Self::Replay(replay) => replay.run(style, out)?,
            Self::Verify { log, live, json } => log::verify(&log.path()?, (live, json), out)?,
            Self::Export(export) => export.run(out)?,
            Self::Feed(feed) => feed.run(out)?,
            Self::Import(import) => import.run(out)?,
            Self::Fork(fork) => log::fork(&fork.fork()?, out)?,
        }
        Ok(())
    }
}
