//! The arguments of the subcommands of `etcd log`.

use std::io;
use std::path::PathBuf;

use clap::builder::{StringValueParser, TypedValueParser as _};
use clap::{ArgGroup, Args};
use etcd_log::{KeyPath, NodeId, UserName};

use super::trust_args::TrustArgs;
use super::values::{parse_key, parse_limit, parse_name, with_client_port};
use crate::tools::log::{
    self, Action, Condition, DiffQuery, Following, Fork, HistoryQuery, Import, LogPath,
    OutputStyle, Remote, Selection, ToolError,
};
use crate::util::point_in_time::PointInTime;
use crate::util::task;

/// The location of a log.
#[derive(Debug, Args)]
pub(super) struct LogArg {
    /// Log to read: the directory of a stopped machine or
    /// a copy of it, an archive/ directory, or an
    /// exported log
    #[arg(short = 'd', long = "data-dir", value_name = "DIR|FILE", verbatim_doc_comment)]
    #[arg(default_value = "default.etcd")]
    path: PathBuf,
    /// Accept an exported log that has no end marker
    #[arg(long)]
    without_end: bool,
}

impl LogArg {
    /// Returns the location of the log.
    pub(super) fn path(self) -> LogPath {
        LogPath { path: self.path, without_end: self.without_end }
    }
}

/// A part of a log.
#[derive(Debug, Args)]
pub(super) struct SpanArgs {
    /// Start at this point in time: an index, a time (RFC
    /// 3339), or a duration before the end of the log (in
    /// a running cluster: before now)
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true)]
    #[arg(verbatim_doc_comment)]
    pub(super) from: Option<PointInTime>,
    /// End at this point in time
    #[arg(long, alias = "until", value_name = "WHEN", allow_hyphen_values = true)]
    pub(super) to: Option<PointInTime>,
}

/// The location of a log, or the URLs of running machines.
#[derive(Debug, Args)]
pub(super) struct WhereArgs {
    #[command(flatten)]
    log: LogArg,
    /// Read from a running cluster instead, by the client
    /// ports of its machines: http://HOST:PORT
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'u', long, value_name = "URL,...", value_delimiter = ',',
          value_parser = StringValueParser::new().map(with_client_port),
          conflicts_with_all = ["path", "without_end"])]
    pub(super) url: Vec<String>,
    #[command(flatten)]
    trust: TrustArgs,
}

impl WhereArgs {
    /// Returns the running machines.
    fn remote(self) -> Result<Remote, ToolError> {
        Ok(Remote { urls: self.url, trust: self.trust.open()? })
    }
}

/// Filters for commands and events.
#[derive(Debug, Args)]
pub(super) struct FilterArgs {
    /// Show only this key, and keys below it
    #[arg(long, value_name = "KEY", value_parser = parse_key)]
    key: Option<KeyPath>,
    /// Show only these: set, create, testAndSet, delete,
    /// deleteDir, deleteTree, testAndDelete, refresh,
    /// restore, expire, sync, join, leave, upgrade, user,
    /// role, token, auth, quota, txn, compact, lease,
    /// extendLeases, alarm, skip
    #[arg(long, value_name = "ACTION,...", value_delimiter = ',', verbatim_doc_comment)]
    pub(super) action: Vec<Action>,
    /// Show only commands of this user
    #[arg(long, value_name = "USER")]
    by: Option<UserName>,
}

/// What to show.
#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    #[command(flatten)]
    pub(super) place: WhereArgs,
    #[command(flatten)]
    span: SpanArgs,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
    /// Show only commands that this machine proposed as
    /// leader; takes its name or its id
    #[arg(long, value_name = "NAME|ID", conflicts_with = "url", verbatim_doc_comment)]
    machine: Option<String>,
    /// Like --machine, but only by id
    #[arg(long, value_name = "ID", hide = true, conflicts_with_all = ["machine", "url"])]
    leader: Option<NodeId>,
    /// Continue with new events; requires --url
    #[arg(short = 'f', long, conflicts_with = "to", verbatim_doc_comment)]
    pub(super) follow: bool,
    /// Print lines of JSON instead of text
    #[arg(long)]
    json: bool,
}

impl ShowArgs {
    pub(super) fn run(self, style: OutputStyle, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { place, span, filter, machine, leader, follow, json } = self;
        let (SpanArgs { from, to }, FilterArgs { key, action: actions, by }) = (span, filter);
        let selection = Selection { from, to, key, actions, by, machine, leader, json, style };
        if place.url.is_empty() {
            let done = log::show(&place.log.path(), &selection, out);
            // A machine reports events, not commands.
            let is_of_events = selection.machine.is_none()
                && selection.leader.is_none()
                && selection.actions.iter().all(|action| action.is_of_events());
            return if is_of_events {
                or_ask(done, async |machine| machine.show(&selection, Following::No, out).await)
            } else {
                done
            };
        }
        let following = if follow { Following::BehindPast } else { Following::No };
        wait(place.remote()?.show(&selection, following, out))
    }
}

/// What to show of what happens.
#[derive(Debug, Args)]
pub(super) struct TailArgs {
    /// Ask machines of a cluster, by their client
    /// ports: http://HOST:PORT
    #[arg(short = 'u', long, value_name = "URL,...", value_delimiter = ',',
          value_parser = StringValueParser::new().map(with_client_port), required = true)]
    #[arg(verbatim_doc_comment)]
    url: Vec<String>,
    #[command(flatten)]
    trust: TrustArgs,
    #[command(flatten)]
    pub(super) filter: FilterArgs,
    /// Print lines of JSON instead of text
    #[arg(long)]
    json: bool,
}

impl TailArgs {
    /// Returns the running machines, and the selection of events.
    pub(super) fn selection(self, style: OutputStyle) -> Result<(Remote, Selection), ToolError> {
        let FilterArgs { key, action: actions, by } = self.filter;
        let selection =
            Selection { key, actions, by, json: self.json, style, ..Selection::default() };
        Ok((Remote { urls: self.url, trust: self.trust.open()? }, selection))
    }
}

/// Which history to tell.
#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    /// Key to show
    #[arg(value_name = "KEY", value_parser = parse_key)]
    key: KeyPath,
    #[command(flatten)]
    place: WhereArgs,
    /// Include changes below the key
    #[arg(short = 'r', long)]
    recursive: bool,
    #[command(flatten)]
    span: SpanArgs,
    /// Show the newest change first
    #[arg(long)]
    reverse: bool,
    /// Show at most this many changes
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    limit: Option<usize>,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
}

impl HistoryArgs {
    pub(super) fn run(self, style: OutputStyle, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { key, place, recursive, span, reverse, limit, json } = self;
        let SpanArgs { from, to } = span;
        let query = HistoryQuery { key, recursive, from, to, reverse, limit, json, style };
        if place.url.is_empty() {
            let done = log::history(&place.log.path(), &query, out);
            return or_ask(done, async |machine| machine.history(&query, out).await);
        }
        wait(place.remote()?.history(&query, out))
    }
}

/// What to compare.
#[derive(Debug, Args)]
pub(super) struct DiffArgs {
    /// First point in time: an index, a time (RFC 3339),
    /// or a duration before the end (with --url: before
    /// now)
    #[arg(verbatim_doc_comment)]
    #[arg(value_name = "A", allow_hyphen_values = true)]
    from: PointInTime,
    /// Second point in time [default: the end]
    #[arg(value_name = "B", allow_hyphen_values = true)]
    to: Option<PointInTime>,
    #[command(flatten)]
    place: WhereArgs,
    /// Compare only this key, and keys
    /// below it
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "KEY", value_parser = parse_key)]
    key: Option<KeyPath>,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
}

impl DiffArgs {
    pub(super) fn run(self, style: OutputStyle, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { from, to, place, key, json } = self;
        let key = key.unwrap_or_else(KeyPath::top);
        let query = DiffQuery { from, to, key, json, style };
        if place.url.is_empty() {
            let done = log::diff(&place.log.path(), &query, out);
            return or_ask(done, async |machine| machine.diff(&query, out).await);
        }
        wait(place.remote()?.diff(&query, out))
    }
}

/// What to look for.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("what").required(true).args(["logs", "key", "exists", "count"])))]
pub(super) struct BisectArgs {
    /// Two logs: find the first command that differs
    #[arg(value_name = "LOG", num_args = 2, conflicts_with = "path")]
    logs: Vec<PathBuf>,
    #[command(flatten)]
    log: LogArg,
    /// Find the first command after which this key holds
    /// --value
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "KEY", value_parser = parse_key, requires = "value")]
    key: Option<KeyPath>,
    /// Value to find
    #[arg(long, value_name = "VALUE", requires = "key")]
    value: Option<String>,
    /// Find the first command after which this key exists
    #[arg(long, value_name = "KEY", value_parser = parse_key)]
    exists: Option<KeyPath>,
    /// Find the first command after which this directory
    /// holds more keys than --over
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "DIR", value_parser = parse_key, requires = "over")]
    count: Option<KeyPath>,
    /// Number of keys to exceed
    #[arg(long, value_name = "N", requires = "count")]
    over: Option<usize>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl BisectArgs {
    pub(super) fn run(self, style: OutputStyle, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { logs, log, key, value, exists, count, over, json } = self;
        if let [left, right] = &logs[..] {
            let at = |path: &PathBuf| LogPath { path: path.clone(), without_end: log.without_end };
            return log::first_difference([&at(left), &at(right)], (json, style), out);
        }
        let condition = match (key.zip(value), exists, count.zip(over)) {
            (Some((key, value)), ..) => Condition::Holds { key, value },
            (_, Some(key), _) => Condition::Exists(key),
            (_, _, Some((directory, count))) => Condition::Over { directory, count },
            _ => unreachable!("clap requires one of them"),
        };
        log::bisect(&log.path(), &condition, (json, style), out)
    }
}

/// Up to when to replay, and what for.
#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    log: LogArg,
    /// Stop at this point in time: an index, a time (RFC
    /// 3339), or a duration before the end (-10m)
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, verbatim_doc_comment)]
    to: Option<PointInTime>,
    /// Print the keys as lines of JSON, as the API lists
    /// them
    #[arg(verbatim_doc_comment)]
    #[arg(long)]
    json: bool,
    /// Serve the state on this port of localhost, for
    /// curl (0: any free port)
    #[arg(long, value_name = "PORT", conflicts_with = "json", verbatim_doc_comment)]
    serve: Option<u16>,
}

impl ReplayArgs {
    pub(super) fn run(self, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let state = log::replay(&self.log.path(), self.to)?;
        match self.serve {
            Some(port) => wait(log::serve(state, port, out)),
            None if self.json => log::write_lines(&state, out),
            None => log::print(&state, out),
        }
    }
}

/// What to import.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Exported log; - reads the standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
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
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    to: Option<PointInTime>,
}

impl ImportArgs {
    pub(super) fn run(self, out: &mut dyn io::Write) -> Result<(), ToolError> {
        let Self { file, data_dir, name, without_end, to } = self;
        log::import(&Import { file, name, without_end, to }, &data_dir, out)
    }
}

/// What to fork.
#[derive(Debug, Args)]
pub(super) struct ForkArgs {
    /// Log to read: the directory of a stopped machine or
    /// a copy of it, an archive/ directory, or an
    /// exported log
    #[arg(verbatim_doc_comment)]
    #[arg(value_name = "LOG", default_value = "default.etcd")]
    log: PathBuf,
    /// Fork at this point in time: an index, a time (RFC
    /// 3339), or a duration before the end (-10m)
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, verbatim_doc_comment)]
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
}

impl ForkArgs {
    pub(super) fn fork(self) -> Fork {
        let Self { log, at, into, name, without_end } = self;
        let from = LogPath { path: log, without_end };
        Fork { from, at, into, name, is_outdated: false }
    }
}

/// If a running machine uses the directory of a log, asks that machine, through its admin socket.
fn or_ask(
    done: Result<(), ToolError>,
    ask: impl AsyncFnOnce(Remote) -> Result<(), ToolError>,
) -> Result<(), ToolError> {
    match done {
        Err(ToolError::InUse(dir)) => wait(ask(Remote::in_directory(&dir))),
        done => done,
    }
}

/// Runs a request to completion.
pub(super) fn wait(asked: impl Future<Output = Result<(), ToolError>>) -> Result<(), ToolError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    task::block_on(&runtime.map_err(ToolError::Start)?, asked)
}
