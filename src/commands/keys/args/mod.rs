//! The arguments of the commands for keys: `etcd get`, `set`, `delete` and `list`.

pub(crate) mod history;
pub(crate) mod lock;
pub(crate) mod register;
pub(crate) mod undo;
mod undo_selection;
pub(crate) mod watch;
pub(crate) mod write_args;

use std::error::Error;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal as _, Read as _, Write};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use anstream::{AutoStream, ColorChoice};
use clap::error::ErrorKind;
use clap::{Args, Subcommand};
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::task;
use rustix::fs::{FileType, fstat};

use super::{Condition, Format, KeyError, ListQuery, Reading, Report};
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::{ExactArg, PrefixArg};
use crate::flags::secrets_arg::SecretsArg;
use crate::flags::stale_arg::StaleArg;
use crate::flags::values::parse_ttl;
use crate::flags::when::{WhenParser, revision};
use crate::keys;
use crate::log::OutputStyle;
use crate::shared::output::is_closed_pipe;
use crate::shared::warn_of_clock_gap;
use history::{DiffArgs, HistoryArgs};
use lock::LockArgs;
use register::RegisterArgs;
use undo::UndoArgs;
use watch::WatchArgs;

/// The maximum number of bytes that are read as a value: one more than a request can have, so that
/// the machine refuses the rest.
const MAX_BYTES: u64 = (1 << 20) + 1;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Print the value of a key, or the keys in a directory
    #[command(after_help = "\
Print a value, also one of ten minutes ago, and store one in a file:
  etcd get /app/port
  etcd get /app/port --at -10m
  etcd get /app/logo --raw > logo.png

Print all keys with a prefix, each followed by its value:
  etcd get session: --prefix

Exit status: 4 if the key does not exist, 6 if no machine responds.")]
    Get(GetArgs),
    /// Set a key to a value
    #[command(after_help = "\
Set a value, the content of a file, or the output of a command:
  etcd set /app/port 80
  etcd set /app/config --file config.json
  date | etcd set /app/started --ttl 10m

Let a key expire ten minutes from now, and keep its value:
  etcd set /app/started --refresh --ttl 10m

An empty input is refused; for an empty value, write \"\" after the key.

Exit status: 4 if a key to refresh does not exist or the key needs --exact, 5 if
a condition fails, 6 if no machine responds.")]
    #[command(visible_alias = "put")]
    Set(SetArgs),
    /// Delete a key, or a directory with all keys below it
    #[command(after_help = "\
Delete a key, a directory, and all keys with a prefix:
  etcd delete /app/port
  etcd delete /app --recursive
  etcd del session: --prefix

Exit status: 4 if the key does not exist, 5 if a condition fails, 6 if no
machine responds.")]
    #[command(visible_alias = "rm", alias = "del")]
    Delete(DeleteArgs),
    /// List the keys in a directory
    #[command(after_help = "\
List all keys below /app with their values:
  etcd list /app --recursive --values

Exit status: 4 if the directory does not exist, 6 if no machine responds.")]
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Print each change of a key as it happens, or run a command
    #[command(after_help = watch::HELP)]
    Watch(WatchArgs),
    /// Print the past changes of a key, and of the keys below it
    #[command(after_help = "\
Print the last two changes below /app:
  etcd history /app --reverse --limit 2

Exit status: 4 if the key has no history, 6 if no machine responds.")]
    History(HistoryArgs),
    /// Compare a key, and the keys below it, at two points in time
    #[command(after_help = "\
Print what has changed below /app in the last hour:
  etcd diff /app --from -1h")]
    Diff(DiffArgs),
    /// Undo changes safely: show a plan, ask, and apply it
    #[command(after_help = undo::HELP)]
    Undo(Box<UndoArgs>),
    /// Run a command while holding a lock
    #[command(after_help = lock::HELP)]
    Lock(LockArgs),
    /// Keep a key alive while a command runs
    #[command(after_help = register::HELP)]
    Register(RegisterArgs),
}

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// Key to read
    #[arg(value_name = "KEY")]
    key: String,
    #[command(flatten)]
    how: PrefixArg,
    /// Read the key at this point in time: an index,
    /// yesterday, "2026-12-26 02:00", or -1h30m
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser, verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// Read the key at this revision of etcd v3
    #[arg(long, value_name = "N", conflicts_with = "at")]
    rev: Option<u64>,
    /// Print only the bytes of the value, without a
    /// newline
    #[arg(long, conflicts_with_all = ["json", "prefix"], verbatim_doc_comment)]
    raw: bool,
    /// Print the response of the machine, as JSON
    #[arg(long)]
    json: bool,
    /// Indent JSON, and print Kubernetes objects as YAML
    #[arg(long, conflicts_with_all = ["raw", "json"])]
    decode: bool,
    #[command(flatten)]
    secrets: SecretsArg,
    #[command(flatten)]
    stale: StaleArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Key to set
    #[arg(value_name = "KEY")]
    key: String,
    #[command(flatten)]
    exact: ExactArg,
    /// Value [default: the standard input]
    #[arg(value_name = "VALUE", allow_negative_numbers = true, conflicts_with = "file")]
    value: Option<OsString>,
    /// Read the value from this file
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Let the key expire after this time: seconds,
    /// or a duration like 10m
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, verbatim_doc_comment)]
    ttl: Option<u64>,
    /// Keep the value, and only extend the TTL
    #[arg(long, requires = "ttl", conflicts_with_all = ["value", "file", "if_absent"])]
    refresh: bool,
    /// Set the key only if it has this value
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true, conflicts_with = "if_absent")]
    if_value: Option<String>,
    /// Set the key only if it does not exist
    #[arg(long)]
    if_absent: bool,
    /// Print the response of the machine, as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// Key to delete
    #[arg(value_name = "KEY")]
    key: String,
    #[command(flatten)]
    how: PrefixArg,
    /// Delete a directory and all keys below it
    #[arg(short = 'r', long)]
    recursive: bool,
    /// Delete the key only if it has this value
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["recursive", "prefix"])]
    if_value: Option<String>,
    /// Print the response of the machine, as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Directory to list [default: all keys]
    #[arg(value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    how: PrefixArg,
    /// List all keys below the directory
    #[arg(short = 'r', long)]
    recursive: bool,
    /// Print a tab and the value after each key
    #[arg(short = 'v', long, conflicts_with = "json")]
    values: bool,
    /// List the keys at this point in time: an index,
    /// yesterday, "2026-12-26 02:00", or -1h30m
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser, verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// List the keys at this revision of etcd v3
    #[arg(long, value_name = "N", conflicts_with = "at")]
    rev: Option<u64>,
    /// Print keys and values as lines of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    stale: StaleArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl KeyCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Get(args) => args.run(),
            Self::Set(args) => args.run(),
            Self::Delete(args) => args.run(),
            Self::List(args) => args.run(),
            Self::Watch(args) => args.run(),
            Self::History(args) => args.run(),
            Self::Diff(args) => args.run(),
            Self::Undo(args) => args.run(),
            Self::Lock(args) => args.run(),
            Self::Register(args) => args.run(),
        }
    }
}

impl GetArgs {
    fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, how, at, rev, raw, json, decode, secrets, stale, cluster } = self;
        let format = match (raw, json) {
            (true, _) => Format::Raw,
            (_, true) => Format::Json,
            _ if decode => Format::Decoded(secrets.choice()),
            _ if io::stdout().is_terminal() => Format::Terminal,
            _ => Format::Line,
        };
        let name = how.name(Some(&key))?;
        let at = at.or(revision(rev));
        stale.run(cluster.machines()?, |client| {
            run(async |out| {
                warn_of_clock_gap(client, &[at]).await;
                let scope = keys::scope_to_read(client, &name, Reading::State(at)).await?;
                if how.prefix {
                    keys::get_all(client, &scope, at, format, out).await
                } else {
                    keys::get(client, scope.key(), at, format, out).await
                }
            })
        })
    }
}

impl SetArgs {
    fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, exact, value, file, ttl, refresh, if_value, if_absent, json, cluster } =
            self;
        let name = exact.name(Some(&key))?;
        if let Some(ttl) = ttl.filter(|_| refresh) {
            let mut client = cluster.machines()?;
            return run(async |out| {
                keys::check_write(&mut client, &name, None).await?;
                let how = (ttl, if_value.as_deref());
                keys::refresh(&mut client, name.key(), how, (report(json), out)).await
            });
        }
        let value = match value {
            Some(value) => value.into_vec(),
            None => read_value(file.as_deref())?,
        };
        let condition = match if_value {
            Some(value) => Condition::Value(value),
            None if if_absent => Condition::Absent,
            None => Condition::None,
        };
        let mut client = cluster.machines()?;
        run(async |out| {
            keys::check_write(&mut client, &name, None).await?;
            let how = (ttl, &condition);
            keys::set(&mut client, name.key(), value, how, (report(json), out)).await
        })
    }
}

/// Reads a value from a file or from the standard input.
fn read_value(file: Option<&Path>) -> Result<Vec<u8>, Box<dyn Error>> {
    // Without a pipe or a file, as in a service or a cron job, the value is probably an unset variable.
    let is_missing = file.is_none() && is_stdin_a_device();
    let file = file.filter(|path| *path != Path::new("-"));
    if is_missing || (file.is_none() && io::stdin().is_terminal()) {
        return Err(no_value(
            "write it after the key (\"\" for an empty one), name a --file, or pipe it to this command",
        ));
    }
    let mut value = Vec::new();
    let read = match file {
        Some(path) => {
            File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut value))
        }
        None => io::stdin().lock().take(MAX_BYTES).read_to_end(&mut value),
    };
    let from = file.map_or("the standard input".to_owned(), |path| path.display().to_string());
    read.map_err(|source| KeyError::Value { from: from.clone(), source })?;

    // A command that fails before a pipe leaves it empty. Only a file that is named may be empty.
    if value.is_empty() && file.is_none_or(is_pipe) {
        return Err(no_value(&format!(
            "{from} is empty; for an empty value, write \"\" after the key"
        )));
    }
    Ok(value)
}

/// Returns whether a path names a pipe, as `<(COMMAND)` and `/dev/stdin` do.
fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo())
}

fn no_value(why: &str) -> Box<dyn Error> {
    clap::Error::raw(ErrorKind::MissingRequiredArgument, format!("no value: {why}\n")).into()
}

/// Returns whether the standard input is a device, such as `/dev/null`. So is a closed one.
fn is_stdin_a_device() -> bool {
    let kind = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    kind == Ok(FileType::CharacterDevice)
}

impl DeleteArgs {
    fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, how, recursive, if_value, json, cluster } = self;
        let (name, mut client) = (how.name_to_delete(&key)?, cluster.machines()?);
        run(async |out| {
            if name.scope().is_prefix() {
                return keys::delete_prefix(&mut client, name.key(), (report(json), out)).await;
            }
            keys::check_write(&mut client, &name, None).await?;
            let (previous, report) = (if_value.as_deref(), (report(json), out));
            keys::delete(&mut client, name.key(), recursive, previous, report).await
        })
    }
}

impl ListArgs {
    fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, how, recursive, values, at, rev, json, stale, cluster } = self;
        let name = how.name(key.as_deref())?;
        let (recursive, at) = (recursive || how.prefix, at.or(revision(rev)));
        stale.run(cluster.machines()?, |client| {
            run(async |out| {
                warn_of_clock_gap(client, &[at]).await;
                let scope = keys::scope_to_read(client, &name, Reading::State(at)).await?;
                keys::list(client, &ListQuery { scope, recursive, values, json, at }, out).await
            })
        })
    }
}

/// Returns what to print after a change: for scripts, nothing.
fn report(json: bool) -> Report {
    if json {
        Report::Json
    } else if io::stdout().is_terminal() {
        Report::Text
    } else {
        Report::Nothing
    }
}

/// Returns the style of text on the standard output.
pub(crate) fn style() -> OutputStyle {
    OutputStyle::new(AutoStream::choice(&io::stdout()) != ColorChoice::Never)
}

/// Runs a command to completion, and writes its output as it comes.
pub(crate) fn run(
    command: impl AsyncFnOnce(&mut dyn Write) -> Result<(), KeyError>,
) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut out = BufWriter::new(io::stdout().lock());
    let done = task::block_on(&runtime, command(&mut out));
    let flushed = out.flush();
    match done.and_then(|()| Ok(flushed?)) {
        Err(KeyError::Output(error)) if is_closed_pipe(&error) => Ok(()),
        done => Ok(done?),
    }
}
