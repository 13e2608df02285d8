//! The arguments of `etcd watch`.

use std::error::Error;
use std::ffi::OsString;

use clap::Args;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::scope::Scope;
use etcd_follow::{Client, ClientError};

use super::{run, style};
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::PrefixArg;
use crate::flags::when::{WhenParser, revision};
use crate::keys::{self, CommandStatus, KeyError, Reading};
use crate::log::{Following, Selection, remote};
use crate::shared::{KeyName, warn_of_clock_gap};

/// Examples, and the environment of the command.
pub(crate) const HELP: &str = "\
Print every change below /app, and reload a server whenever its configuration
changes, unless that is deleted, empty or invalid:
  etcd watch /app
  etcd watch /app/nginx.conf --sync '
    cd /etc/nginx && etcd get /app/nginx.conf --raw > new.conf &&
    test -s new.conf && nginx -t -c \"$PWD/new.conf\" &&
    mv new.conf nginx.conf && nginx -s reload'

With --sync, the command reads the keys itself. It runs at once, even without a
key, and once for each burst of changes. If it fails, it runs again after 1 s;
the pause doubles up to 30 s. It gets the address and the files of this
connection in the variables ETCD_CLI_*, but no password: use --password-file.

With --exec, the command gets each value at its standard input, at once and
after each change. If a key is deleted or expires, the input is empty.
ETCD_WATCH_KEY, ETCD_WATCH_VALUE, ETCD_WATCH_INDEX and ETCD_WATCH_ACTION (GET,
SET, DELETE or EXPIRE) describe the change. After several changes, it runs with
the last value of each key. A failed run is not repeated.

A command never runs twice at a time. If a machine fails, the watch continues
with another one, or waits.";

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Key to watch, with all keys below it
    /// [default: all keys]
    #[arg(value_name = "KEY", verbatim_doc_comment)]
    key: Option<String>,
    #[command(flatten)]
    how: PrefixArg,
    /// Begin with the changes since this point in time:
    /// an index, a date and time, or -1h30m
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment, conflicts_with = "exec")]
    from: Option<PointInTime>,
    /// Begin with this revision of etcd v3, which may
    /// be in the future
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "exec"], verbatim_doc_comment)]
    rev: Option<u64>,
    /// Print lines of JSON, as the API does
    #[arg(long, conflicts_with = "exec")]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
    /// Run this command with each value; a single word
    /// is run by the shell. Must be the last flag
    #[arg(long, value_name = "COMMAND", num_args = 1.., allow_hyphen_values = true)]
    #[arg(verbatim_doc_comment)]
    exec: Vec<OsString>,
    /// Run this command at once, after changes, and
    /// after it fails; a single word is run by the
    /// shell. Must be the last flag
    #[arg(long, value_name = "COMMAND", num_args = 1.., allow_hyphen_values = true)]
    #[arg(verbatim_doc_comment, conflicts_with_all = ["from", "rev", "json", "exec"])]
    sync: Vec<OsString>,
}

impl WatchArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, how, from, rev, json, cluster, exec, sync } = self;
        let name = how.name(key.as_deref())?;
        let (mut client, store) = cluster.machines_for_parent()?;
        if exec.is_empty() && sync.is_empty() {
            let from = from.or(revision(rev));
            let following = from.map_or(Following::FromNow, |_| Following::AfterPast);
            return run(async |out| {
                warn_of_clock_gap(&mut client, &[from]).await;
                let scope = scope_to_watch(&mut client, &name, from).await?;
                remote::check(&mut client, &scope).await?;
                if let Some(first) = revision(rev) {
                    keys::wait_until_reached(&mut client, &scope, first).await;
                }
                let selection = Selection {
                    from,
                    scope: Some(scope),
                    json,
                    style: style(),
                    ..Selection::default()
                };
                Ok(remote::show(&mut client, &selection, following, out).await?)
            });
        }
        let mut status = 0;
        run(async |_| {
            let scope = scope_to_watch(&mut client, &name, None).await?;
            status = if sync.is_empty() {
                keys::exec(&mut client, &scope, &with_shell(exec), &store).await?
            } else {
                keys::sync(&mut client, &scope, &with_shell(sync), &store).await?
            };
            Ok(())
        })?;
        CommandStatus::check(status)
    }
}

/// Returns the words of a command. A single word is a script for the shell.
fn with_shell(mut words: Vec<OsString>) -> Vec<OsString> {
    if words.len() == 1 {
        words.splice(..0, ["sh".into(), "-c".into()]);
    }
    words
}

/// Returns the keys that a name means. A watch can begin without a leader, so then it is the path.
async fn scope_to_watch(
    client: &mut Client,
    name: &KeyName,
    from: Option<PointInTime>,
) -> Result<Scope, KeyError> {
    match keys::scope_to_read(client, name, Reading::Changes(from)).await {
        Err(ClientError::Refused { status, .. }) if status.is_server_error() => {
            Ok(name.scope().clone())
        }
        scope => Ok(scope?),
    }
}
