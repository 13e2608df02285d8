//! The arguments of `etcd watch`.

use std::error::Error;
use std::ffi::OsString;

use clap::Args;
use etcd_follow::{Client, ClientError};
use etcd_log::KeyPath;

use super::cluster_arg::ClusterArg;
use super::key_arg::ExactArg;
use super::keys::{run, style};
use crate::tools::KeyName;
use crate::tools::keys::{self, CommandStatus, KeyError, Reading};
use crate::tools::log::{Following, Selection, remote};
use crate::util::point_in_time::PointInTime;

/// Examples, and the environment of the command.
pub(super) const HELP: &str = "\
Print every change below /app, and reload a server whenever its configuration
changes, unless that is deleted, empty or invalid:
  etcd watch /app
  etcd watch /app/nginx.conf --exec '
    cd /etc/nginx && cat > new.conf && test -s new.conf &&
    nginx -t -c \"$PWD/new.conf\" && mv new.conf nginx.conf && nginx -s reload'

The command gets the value at its standard input, at once and after each change.
It also runs when the key is deleted or expires, with an empty input.
ETCD_WATCH_KEY, ETCD_WATCH_VALUE, ETCD_WATCH_INDEX and ETCD_WATCH_ACTION (GET,
SET, DELETE or EXPIRE) describe the change. It never runs twice at a time: after
several changes, it runs with the last value of each key. If a machine fails,
the watch continues with another one, or waits.";

#[derive(Debug, Args)]
pub(super) struct WatchArgs {
    /// Key to watch, with all keys below it
    /// [default: all keys]
    #[arg(value_name = "KEY", verbatim_doc_comment)]
    key: Option<String>,
    #[command(flatten)]
    exact: ExactArg,
    /// Begin with the changes since this point in time:
    /// an index, a date and time, or -1h30m
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true)]
    #[arg(verbatim_doc_comment, conflicts_with = "exec")]
    from: Option<PointInTime>,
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
}

impl WatchArgs {
    pub(super) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, exact, from, json, cluster, mut exec } = self;
        let (name, mut client) = (exact.name(key.as_deref())?, cluster.machines()?);
        if exec.is_empty() {
            let following = from.map_or(Following::FromNow, |_| Following::AfterPast);
            return run(async |out| {
                let key = key_to_watch(&mut client, &name, from).await?;
                remote::check(&mut client, &key).await?;
                let selection = Selection {
                    from,
                    key: Some(key),
                    json,
                    style: style(),
                    ..Selection::default()
                };
                Ok(remote::show(&mut client, &selection, following, out).await?)
            });
        }
        if exec.len() == 1 {
            exec.splice(..0, ["sh".into(), "-c".into()]);
        }
        let mut status = 0;
        run(async |_| {
            let key = key_to_watch(&mut client, &name, None).await?;
            status = keys::exec(&mut client, &key, &exec).await?;
            Ok(())
        })?;
        CommandStatus::check(status)
    }
}

/// Returns the key that a name means. A watch can begin without a leader, so then it is the path.
async fn key_to_watch(
    client: &mut Client,
    name: &KeyName,
    from: Option<PointInTime>,
) -> Result<KeyPath, KeyError> {
    match keys::key_to_read(client, name, Reading::Changes(from)).await {
        Err(ClientError::Refused { status, .. }) if status.is_server_error() => {
            Ok(name.key().clone())
        }
        key => Ok(key?),
    }
}
