//! The arguments of the subcommands of `etcd log` that search a log: show, tail, history, diff and bisect.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use clap::builder::{StringValueParser, TypedValueParser as _};
use clap::error::ErrorKind;
use clap::{ArgGroup, Args};
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_base::util::task;
use etcd_follow::{Client, ClientError};
use etcd_log::{KeyPath, UserName};
use etcd_machine::command_text::Action;
use etcd_storage::directory::lock::is_in_use;

use super::log_arg::{LOG_HELP, LogFlag};
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::ExactArg;
use crate::flags::secrets_arg::SecretsArg;
use crate::flags::store::{Access, Store, StoreError};
use crate::flags::trust_args::TrustArgs;
use crate::flags::values::{parse_limit, with_client_port};
use crate::flags::when::WhenParser;
use crate::keys::{self, Reading};
use crate::log::{
    self, Condition, DiffQuery, Following, HistoryQuery, LogPath, OutputStyle, Selection,
    ToolError, remote,
};
use crate::shared::{KeyName, admin_client, warn_of_clock_gap, warn_of_unknown_key};

/// A part of a log.
#[derive(Debug, Args)]
pub(crate) struct SpanArgs {
    /// Start at this point in time: an index, a date and
    /// time, or a duration before the end of the log (in
    /// a running cluster: before now)
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment)]
    pub from: Option<PointInTime>,
    /// End at this point in time; --at means the same
    #[arg(long, aliases = ["until", "at"], value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    pub to: Option<PointInTime>,
}

/// The location of a log, or the URLs of running machines.
#[derive(Debug, Args)]
pub(crate) struct WhereArgs {
    #[command(flatten)]
    pub log: LogFlag,
    /// Read from a running cluster instead, by the client
    /// ports of its machines: http://HOST:PORT
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'u', long, value_name = "URL,...", value_delimiter = ',',
          value_parser = StringValueParser::new().map(with_client_port),
          conflicts_with_all = ["path", "without_end"])]
    pub url: Vec<String>,
    #[command(flatten)]
    trust: TrustArgs,
}

/// What a tool reads.
pub(super) enum Source {
    /// The files of a log.
    Log(LogPath),
    /// A cluster, at its client ports.
    Cluster(Box<Client>),
}

impl WhereArgs {
    /// Returns the log that an argument names, or else the store.
    pub(super) fn source(
        self,
        argument: Option<PathBuf>,
        access: Access,
    ) -> Result<Source, StoreError> {
        let Self { log, url, trust } = self;
        match Store::choose(url, argument.or_else(|| log.path.clone()), &trust, access)? {
            Store::Directory(path) => Ok(Source::Log(log.log_at(path))),
            store @ Store::Addresses(_) => Ok(Source::Cluster(Box::new(store.client(trust)?))),
        }
    }
}

/// Filters for commands and events.
#[derive(Debug, Args)]
pub(crate) struct FilterArgs {
    /// Show only this key, and keys below it
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    exact: ExactArg,
    /// Show only these: set, create, testAndSet, delete,
    /// deleteDir, deleteTree, testAndDelete, refresh,
    /// restore, expire, sync, join, leave, upgrade, user,
    /// role, token, auth, quota, txn, compact, lease,
    /// extendLeases, shiftLeases, alarm, skip, member,
    /// takeOver, erase, retain, refused, mirror
    #[arg(long, value_name = "ACTION,...", value_delimiter = ',', verbatim_doc_comment)]
    pub action: Vec<Action>,
    /// Show only commands of this user
    #[arg(long, value_name = "USER")]
    by: Option<UserName>,
}

/// What to show.
#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    #[arg(value_name = "LOG", help = LOG_HELP, conflicts_with_all = ["path", "url"])]
    log: Option<PathBuf>,
    #[command(flatten)]
    pub place: WhereArgs,
    #[command(flatten)]
    span: SpanArgs,
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Show only commands that this machine proposed as
    /// leader; takes its name or its id
    #[arg(long, value_name = "NAME|ID", conflicts_with = "url", verbatim_doc_comment)]
    machine: Option<String>,
    /// Continue with new events; requires --url
    #[arg(short = 'f', long, conflicts_with = "to", verbatim_doc_comment)]
    pub(crate) follow: bool,
    /// Print lines of JSON instead of text
    #[arg(long)]
    json: bool,
}

impl FilterArgs {
    /// Returns the name of the key, and the selection without it.
    fn selection(self) -> Result<(KeyName, Selection), clap::Error> {
        let Self { key, exact, action: actions, by } = self;
        Ok((exact.name(key.as_deref())?, Selection { actions, by, ..Selection::default() }))
    }
}

impl ShowArgs {
    pub(crate) fn run(
        self,
        style: OutputStyle,
        out: &mut dyn io::Write,
    ) -> Result<(), Box<dyn Error>> {
        let Self { log, place, span, filter, machine, follow, json } = self;
        let SpanArgs { from, to } = span;
        let (name, selection) = filter.selection()?;
        let selection = Selection { from, to, machine, json, style, ..selection };
        let with = |key: KeyPath| Selection {
            scope: (!key.is_top()).then_some(Scope::Subtree(key)),
            ..selection.clone()
        };
        let following = if follow { Following::AfterPast } else { Following::No };
        // A cluster shows only events, so it is asked only if it is named.
        let log = match place.source(log, Access::Files)? {
            Source::Log(log) => log,
            Source::Cluster(mut client) => {
                return Ok(wait(async {
                    let key = key_to_read(&mut client, &name, [from, to]).await?;
                    remote::show(&mut client, &with(key), following, out).await
                })?);
            }
        };
        Ok(log::show(&log, &with(log::key_to_read(&log, &name)?), out)?)
    }
}

/// What to show of what happens.
#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    /// Print lines of JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl TailArgs {
    pub(crate) fn run(
        self,
        style: OutputStyle,
        out: &mut dyn io::Write,
    ) -> Result<(), Box<dyn Error>> {
        let (name, selection) = self.filter.selection()?;
        let mut client = self.cluster.machines()?;
        Ok(wait(async {
            // If no machine responds yet, this command waits for one.
            let scope = match keys::key_to_read(&mut client, &name, Reading::Changes(None)).await {
                Ok(key) => Scope::Subtree(key),
                Err(error @ ClientError::OtherEtcd { .. }) => return Err(ToolError::from(error)),
                Err(_) => name.scope().clone(),
            };
            let selection = Selection { scope: Some(scope), json: self.json, style, ..selection };
            remote::show(&mut client, &selection, Following::FromNow, out).await
        })?)
    }
}

/// Which history to tell.
#[derive(Debug, Args)]
#[command(override_usage = "etcd log history [OPTIONS] [LOG] [KEY]")]
pub(crate) struct HistoryArgs {
    /// Key to show [default: all keys]
    #[arg(value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    exact: ExactArg,
    #[command(flatten)]
    place: WhereArgs,
    /// Include changes below the key
    #[arg(short = 'r', long)]
    recursive: bool,
    #[command(flatten)]
    span: SpanArgs,
    /// Show only changes of this user
    #[arg(long, value_name = "USER")]
    by: Option<UserName>,
    /// Show the newest change first
    #[arg(long)]
    reverse: bool,
    /// Show at most this many changes
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    limit: Option<usize>,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    secrets: SecretsArg,
}

impl HistoryArgs {
    pub(crate) fn run(
        self,
        style: OutputStyle,
        out: &mut dyn io::Write,
    ) -> Result<(), Box<dyn Error>> {
        let Self { key, exact, place, recursive, span, by, reverse, limit, json, secrets } = self;
        let warn = |unknown: &KeyPath| {
            warn_of_unknown_key(unknown);
            if let Some(path) = key
                .as_ref()
                .filter(|key| LogPath::new(key).seems_to_exist() || Path::new(key).is_file())
            {
                tracing::warn!(
                    "{path:?} was taken for a key; to read it as a log, put -d before it"
                );
            }
        };
        let (name, SpanArgs { from, to }) = (exact.name(key.as_deref())?, span);
        let (scope, recursive) = (name.scope().clone(), recursive || key.is_none());
        let style = secrets.apply(style);
        let query = HistoryQuery {
            scope,
            recursive,
            patterns: Vec::new(),
            detail: false,
            from,
            to,
            by,
            reverse,
            limit,
            json,
            style,
        };
        let ask = async |mut client: Client, out: &mut dyn io::Write| {
            let key = key_to_read(&mut client, &name, [from, to]).await?;
            let query = HistoryQuery { scope: Scope::Subtree(key), ..query.clone() };
            if remote::history(&mut client, &query, out).await? {
                return Ok(());
            }
            if !recursive && remote::history(&mut client, &below(&query), &mut io::sink()).await? {
                warn_of_changes_below(query.scope.key());
            } else if keys::never_existed(&mut client, query.scope.key()).await? {
                warn(query.scope.key());
            }
            Ok(())
        };
        let log = match place.source(None, Access::Owner)? {
            Source::Log(log) => log,
            Source::Cluster(client) => return Ok(wait(ask(*client, out))?),
        };
        if let Some(machine) = running_machine(&log) {
            return Ok(wait(ask(machine, out))?);
        }
        let query = HistoryQuery { scope: Scope::Subtree(log::key_to_read(&log, &name)?), ..query };
        if log::history(&log, &query, out)? {
            return Ok(());
        }
        if !recursive && log::history(&log, &below(&query), &mut io::sink())? {
            warn_of_changes_below(query.scope.key());
        } else if log::never_existed(&log, query.scope.key())? {
            warn(query.scope.key());
        }
        Ok(())
    }
}

/// Returns the query for the first change that `--recursive` would show.
fn below(query: &HistoryQuery) -> HistoryQuery {
    HistoryQuery { recursive: true, reverse: false, limit: Some(1), ..query.clone() }
}

/// Logs why the history of a directory is empty.
fn warn_of_changes_below(key: &KeyPath) {
    tracing::warn!(
        "only keys below {} have changes; to show them, add --recursive",
        Printable(key)
    );
}

/// What to compare.
#[derive(Debug, Args)]
#[command(override_usage = "etcd log diff [OPTIONS] [LOG] <A> [B]")]
pub(crate) struct DiffArgs {
    /// First point in time: an index, a date and time,
    /// or a duration before the end (with --url: before
    /// now)
    #[arg(verbatim_doc_comment)]
    #[arg(value_name = "A", allow_hyphen_values = true, value_parser = WhenParser, required_unless_present = "from")]
    first: Option<PointInTime>,
    /// Second point in time [default: the end]
    #[arg(value_name = "B", allow_hyphen_values = true, value_parser = WhenParser)]
    second: Option<PointInTime>,
    /// The same as A
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(conflicts_with = "first")]
    from: Option<PointInTime>,
    /// The same as B
    #[arg(long, alias = "until", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(conflicts_with = "second")]
    to: Option<PointInTime>,
    #[command(flatten)]
    place: WhereArgs,
    /// Compare only this key, and keys
    /// below it
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    exact: ExactArg,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    secrets: SecretsArg,
}

impl DiffArgs {
    pub(crate) fn run(
        self,
        style: OutputStyle,
        out: &mut dyn io::Write,
    ) -> Result<(), Box<dyn Error>> {
        let Self { first, second, from, to, place, key, exact, json, secrets } = self;
        let from = first.or(from).expect("clap requires one of them");
        let to = second.or(to);
        let name = exact.name(key.as_deref())?;
        let style = secrets.apply(style);
        let query = |key| DiffQuery { from, to, scope: Scope::Subtree(key), json, style };
        let ask = async |mut client: Client, out: &mut dyn io::Write| {
            let key = key_to_read(&mut client, &name, [Some(from), to]).await?;
            remote::diff(&mut client, &query(key), out).await.map(drop)
        };
        let log = match place.source(None, Access::Owner)? {
            Source::Log(log) => log,
            Source::Cluster(client) => return Ok(wait(ask(*client, out))?),
        };
        if let Some(machine) = running_machine(&log) {
            return Ok(wait(ask(machine, out))?);
        }
        Ok(log::diff(&log, &query(log::key_to_read(&log, &name)?), out)?)
    }
}

/// What to look for.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("condition").args(["key", "exists", "count"])))]
pub(crate) struct BisectArgs {
    #[arg(value_name = "LOG", help = LOG_HELP, conflicts_with = "path")]
    named: Option<PathBuf>,
    /// Second log: find the first command that differs
    #[arg(value_name = "OTHER", conflicts_with = "condition")]
    other: Option<PathBuf>,
    #[command(flatten)]
    log: LogFlag,
    /// Find the first command after which this key holds
    /// --value
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "KEY", requires = "value")]
    key: Option<String>,
    /// Value to find
    #[arg(long, value_name = "VALUE", requires = "key")]
    value: Option<String>,
    /// Find the first command after which this key exists
    #[arg(long, value_name = "KEY")]
    exists: Option<String>,
    /// Find the first command after which this directory
    /// holds more keys than --over
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "DIR", requires = "over")]
    count: Option<String>,
    /// Number of keys to exceed
    #[arg(long, value_name = "N", requires = "count")]
    over: Option<usize>,
    #[command(flatten)]
    exact: ExactArg,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl BisectArgs {
    pub(crate) fn run(
        self,
        style: OutputStyle,
        out: &mut dyn io::Write,
    ) -> Result<(), Box<dyn Error>> {
        let Self { named, other, log: flag, key, value, exists, count, over, exact, json } = self;
        let log = flag.path_of(named)?;
        if let Some(other) = other {
            let other = flag.log_at(other);
            return Ok(log::first_difference([&log, &other], (json, style), out)?);
        }
        let found = |key: String| -> Result<_, Box<dyn Error>> {
            Ok(log::key_to_read(&log, &exact.name(Some(&key))?)?)
        };
        let condition = match (key.zip(value), exists, count.zip(over)) {
            (Some((key, value)), ..) => Condition::Holds { key: found(key)?, value },
            (_, Some(key), _) => Condition::Exists(found(key)?),
            (_, _, Some((key, count))) => Condition::Over { directory: found(key)?, count },
            _ => {
                let why = "nothing to find: add --key with --value, --exists, --count with --over, or a second log\n";
                return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, why).into());
            }
        };
        Ok(log::bisect(&log, &condition, (json, style), out)?)
    }
}

/// Returns the key that a name means in the history of a running cluster.
async fn key_to_read(
    client: &mut Client,
    name: &KeyName,
    [from, to]: [Option<PointInTime>; 2],
) -> Result<KeyPath, ToolError> {
    warn_of_clock_gap(client, &[from, to]).await;
    Ok(keys::key_to_read(client, name, Reading::Changes(from)).await?)
}

/// Returns the admin socket of the machine that runs in the directory of a log. It answers from its
/// event store, which is faster than a replay.
pub(super) fn running_machine(log: &LogPath) -> Option<Client> {
    is_in_use(&log.path).then(|| admin_client(&log.path))
}

/// Runs a request to completion.
pub(crate) fn wait(asked: impl Future<Output = Result<(), ToolError>>) -> Result<(), ToolError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    task::block_on(&runtime.map_err(ToolError::Start)?, asked)
}
