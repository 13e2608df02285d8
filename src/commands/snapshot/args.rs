//! The arguments of `etcd snapshot`.

use std::error::Error;
use std::ffi::OsStr;
use std::path::PathBuf;

use clap::Args;
use clap::error::ErrorKind;
use etcd_base::util::point_in_time::PointInTime;
use etcd_storage::backup::BackupUrl;
use etcd_storage::directory::lock::is_in_use;

use super::{AccountChoice, Snapshot, SnapshotSource};
use crate::backup::args::IdentityArg;
use crate::etcdctl::foreign_commands;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::stale_arg::StaleArg;
use crate::flags::store::{Access, Store};
use crate::flags::when::WhenParser;
use crate::log::LogPath;
use crate::shared::output::wait;

#[derive(Debug, Args)]
#[command(after_help = "\
Save the keys as they were at two o'clock, from a running machine:
  etcd snapshot --at 02:00 before.db

The same from a data directory or an exported log, and from a backup:
  etcd snapshot --at 02:00 node1 before.db
  etcd snapshot --at 02:00 --backup /mnt/backups before.db")]
#[command(override_usage = "etcd snapshot [OPTIONS] [LOG] <FILE>")]
pub(crate) struct SnapshotArgs {
    /// New file for the snapshot
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The file of a command line for etcdctl
    #[arg(hide = true)]
    surplus: Option<String>,
    /// Point in time: an index, rev:376,
    /// 02:00, or -1h30m [default: the newest]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser, verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// Read these backups, not a machine
    #[arg(long, value_name = "PATH|URL", conflicts_with_all = ["url", "dir"])]
    backup: Option<BackupUrl>,
    /// Copy the users and roles of this
    /// snapshot; a mirror does not know them
    #[arg(long, value_name = "SNAPSHOT", verbatim_doc_comment)]
    accounts_from: Option<PathBuf>,
    /// Omit users, roles and settings: any
    /// client can then read and write
    #[arg(long, conflicts_with = "accounts_from", verbatim_doc_comment)]
    without_accounts: bool,
    /// Accept an exported log without an end
    #[arg(long)]
    without_end: bool,
    #[command(flatten)]
    identity: IdentityArg,
    #[command(flatten)]
    stale: StaleArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl SnapshotArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self {
            file,
            surplus,
            at,
            backup,
            accounts_from,
            without_accounts,
            without_end,
            identity,
            stale,
            cluster,
        } = self;
        // Flags may have come between the two words.
        foreign_commands::refuse(&[OsStr::new("snapshot"), file.as_os_str()])?;
        if surplus.is_some() {
            return Err(
                usage("expected one FILE, which may follow a log; or name what to read with -u, -d or --backup").into()
            );
        }
        let accounts = match accounts_from {
            Some(path) => AccountChoice::OfSnapshot(path),
            None if without_accounts => AccountChoice::Without,
            None => AccountChoice::OfThatTime,
        };
        let write = |from: SnapshotSource<'_>| {
            wait(async |out| Snapshot { from, at, accounts, file }.run(out).await)
        };
        if let Some(url) = backup {
            return write(SnapshotSource::Backups(url, identity.read()?));
        }
        match cluster.choose(Access::Client)? {
            (Store::Directory(dir), _) if !is_in_use(&dir) => {
                write(SnapshotSource::Log(LogPath::new(dir).without_end(without_end)))
            }
            (store, trust) => {
                stale.run(store.client(trust)?, |client| write(SnapshotSource::Machine(client)))
            }
        }
    }
}

fn usage(text: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::InvalidValue, format!("{text}\n"))
}
