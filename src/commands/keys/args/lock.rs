//! The arguments of `etcd lock`.

use std::error::Error;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use etcd_log::KeyPath;

use super::run;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::values::{parse_key, parse_timeout, parse_ttl};
use crate::keys::{self, CommandStatus, Lock};

/// Examples, the environment of the command, and the exit statuses.
pub(crate) const HELP: &str = "\
Let only one computer at a time run a job, and skip it if another one does:
  etcd lock /locks/report -- ./report.sh
  etcd lock /locks/report --no-wait -- ./report.sh

The lock is a key that exists while the command runs. If it is lost, the command
gets the signal TERM, and later KILL. ETCD_LOCK_TOKEN is the fencing token: each
holder has a higher one than the holder before. etcdctl lock with the same name
waits for this lock, and is waited for.

Exit status: that of the command; 5 if another client holds the lock, 6 if no
machine responds, 7 if the lock was lost.";

#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    /// Key of the lock
    #[arg(value_name = "KEY", value_parser = parse_name)]
    key: (KeyPath, String),
    /// Let the lock expire this long after its holder
    /// has failed: 30, 30s or 1m
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "15s")]
    #[arg(verbatim_doc_comment)]
    ttl: u64,
    /// Wait at most this long for the lock: 5, 5s or
    /// 500ms [default: for ever]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, verbatim_doc_comment)]
    timeout: Option<Duration>,
    /// Fail at once if another client holds the lock
    #[arg(long, conflicts_with = "timeout")]
    no_wait: bool,
    #[command(flatten)]
    cluster: ClusterArg,
    /// Command to run, with its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

/// Parses the key of a lock, and keeps the text too.
fn parse_name(text: &str) -> Result<(KeyPath, String), String> {
    Ok((parse_key(text)?, text.to_owned()))
}

impl LockArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key: (key, name), ttl, timeout, no_wait, cluster, command } = self;
        let wait = if no_wait { Some(Duration::ZERO) } else { timeout };
        let (mut client, store) = cluster.machines_for_parent()?;
        let lock = Lock { key, name, ttl, wait, command, store };
        let mut status = 0;
        run(async |_| {
            status = keys::lock(&mut client, &lock).await?;
            Ok(())
        })?;
        CommandStatus::check(status)
    }
}
