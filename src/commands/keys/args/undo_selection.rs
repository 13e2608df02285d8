//! The arguments of `etcd undo` that select keys and changes, and say where they are.

use std::error::Error;

use clap::error::ErrorKind;
use clap::{ArgGroup, Args};
use etcd_base::util::key_pattern::KeyPattern;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::scope::Scope;
use etcd_follow::Client;
use etcd_log::{Index, UserName};
use etcd_machine::operations::{Hazard, KeySelection, TtlPolicy, Undo, UndoQuery, Undone};

use super::style;
use super::write_args::WriteArgs;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::ExactArg;
use crate::flags::secrets_arg::SecretsArg;
use crate::flags::when::WhenParser;
use crate::keys::{self, KeyError, WriteTo};
use crate::log::DiffQuery;
use crate::shared::{KeyName, warn_of_clock_gap};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("changes").args(["at", "command", "from"]).required(true))]
pub(crate) struct UndoSelectionArgs {
    /// Only print what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Undo everything after this point in time: an
    /// index, rev:376, "2026-12-26 02:00", or -1h30m
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser, verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// Undo one command, or several: 81, 81..85
    #[arg(long, value_name = "INDEX", value_parser = parse_commands)]
    command: Option<(Index, Index)>,
    /// Undo the commands from this point in time on
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    from: Option<PointInTime>,
    /// End at this point in time [default: now]
    #[arg(long, alias = "until", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(conflicts_with_all = ["at", "command"])]
    to: Option<PointInTime>,
    /// Undo only the commands of this user
    #[arg(long, value_name = "USER", conflicts_with = "at")]
    by: Option<UserName>,
    /// Give keys their lease back, or if it has
    /// ended, the time that they had left
    #[arg(long, verbatim_doc_comment)]
    leases: bool,
    /// Undo only if no key has changed after the
    /// command with this index
    #[arg(long, value_name = "INDEX", verbatim_doc_comment)]
    if_index: Option<u64>,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    secrets: SecretsArg,
    #[command(flatten)]
    cluster: ClusterArg,
    #[command(flatten)]
    write: Box<WriteArgs>,
}

/// The keys to undo.
#[derive(Debug, Args)]
struct SelectionArgs {
    /// Keys or directories to undo
    /// [default with --command or --by: all keys]
    #[arg(value_name = "KEY", verbatim_doc_comment)]
    keys: Vec<String>,
    /// Undo the keys that match: * is any text in
    /// one part, ** any parts. Can be repeated
    #[arg(long = "match", value_name = "PATTERN", verbatim_doc_comment)]
    patterns: Vec<KeyPattern>,
    /// Undo all keys, also those outside /
    #[arg(long, conflicts_with_all = ["keys", "patterns"])]
    all: bool,
    /// Only bring back keys that are deleted
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    exact: ExactArg,
}

impl SelectionArgs {
    /// Returns the names of the subtrees. `implies_all` is whether none means all keys.
    fn names(&self, implies_all: bool) -> Result<Vec<KeyName>, clap::Error> {
        if !self.keys.is_empty() || !self.patterns.is_empty() {
            return self.keys.iter().map(|key| self.exact.name_to_change(Some(key))).collect();
        }
        if self.all || implies_all {
            return Ok(vec![KeyName::all()]);
        }
        let why = "no keys to undo: add <KEY|--all> or --match <PATTERN>\n";
        Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, why))
    }
}

/// What the arguments mean.
pub(crate) struct Prepared {
    pub names: Vec<KeyName>,
    pub query: UndoQuery,
    pub shown: DiffQuery,
    pub client: Client,
    pub(super) write_to: Option<WriteTo>,
}

impl UndoSelectionArgs {
    /// Reads passwords, or asks for them. `lost` takes the place of a point in time.
    pub(super) fn prepare(self, lost: Option<Undone>) -> Result<Prepared, Box<dyn Error>> {
        let Self { selection, at, command, by, leases, json, .. } = self;
        let names = selection.names(command.is_some() || by.is_some() || lost.is_some())?;
        let (first_command, last_command) = command.unzip();
        let from = at
            .or(self.from)
            .or(first_command.map(PointInTime::Index))
            .unwrap_or(PointInTime::Ago(0));
        let to = self.to.or(last_command.map(PointInTime::Index));
        let undone = lost.or(at.map(Undone::After)).unwrap_or(Undone::Commands { from, to, by });
        let subtrees = names.iter().map(|name| name.key().clone()).collect();
        let mut undo = Undo::default();
        if leases {
            undo.included.insert(Hazard::Lease);
        }
        let query = UndoQuery {
            keys: KeySelection { subtrees, patterns: selection.patterns, skipped: Vec::new() },
            undone,
            only_deleted: selection.deleted,
            if_index: self.if_index.map(Index),
            ttl: TtlPolicy::default(),
            undo,
        };
        let shown = DiffQuery {
            from,
            to,
            scope: Scope::Subtree(query.keys.scope()),
            json,
            style: self.secrets.apply(style()),
        };
        let client = self.cluster.machines()?;
        Ok(Prepared { names, query, shown, client, write_to: self.write.destination()? })
    }
}

/// Checks names and times that may not mean what the user thinks.
pub(super) async fn check_names(
    client: &mut Client,
    names: &[KeyName],
    query: &UndoQuery,
) -> Result<(), KeyError> {
    let [from, to] = query.undone.points();
    warn_of_clock_gap(client, &[from, to]).await;
    for name in names {
        keys::check_write(client, name, from).await?;
    }
    Ok(())
}

/// Parses an index, or the first and the last of several.
fn parse_commands(text: &str) -> Result<(Index, Index), &'static str> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first > last => Err("the first command is after the last"),
        (Ok(first @ 1..), Ok(last)) => Ok((Index(first), Index(last))),
        _ => Err("expected the index of a command (81), or of the first and the last (81..85)"),
    }
}
