//! The arguments of `etcd backup` and `etcd restore`.

use std::error::Error;
use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Args, Subcommand};
use etcd_log::IoError;

use super::etcd_settings::{Members, parse_members};
use super::output::{is_closed_pipe, wait};
use super::serve::DEFAULT_NAME;
use super::values::{parse_name, secret};
use crate::backup::{BackupUrl, Identities, Recipient};
use crate::tools::backup::{self, BackupCommandError};
use crate::tools::restore::{self, Restore};
use crate::tools::take_over::SnapshotRestore;
use crate::util::point_in_time::PointInTime;
use crate::util::text_file;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Let a machine keep its backup up to date, or back it up once:
  etcd -d node1 --backup-to /mnt/backups
  etcd backup make /mnt/backups -d node1

Each machine has its own directory there, which all log commands can read:
  etcd log show -d /mnt/backups/CLUSTER/MACHINE")]
pub(super) enum BackupCommand {
    /// Back up a machine, whether it runs or not
    Make {
        /// Write the backup to this path, file:// URL or s3://
        /// URL
        #[arg(verbatim_doc_comment)]
        #[arg(value_name = "PATH|URL")]
        to: BackupUrl,
        /// Data directory of the machine
        #[arg(short = 'd', long, value_name = "DIR", default_value = "default.etcd")]
        data_dir: PathBuf,
        /// Encrypt the backup for this public key of age
        #[arg(long, value_name = "KEY", value_parser = secret::<Recipient>())]
        recipient: Option<Recipient>,
    },
    /// List backups
    List {
        /// Path or URL of the backups
        #[arg(value_name = "PATH|URL")]
        from: BackupUrl,
    },
    /// Check every byte of the backups, and replay them
    Verify {
        /// Path or URL of the backups
        #[arg(value_name = "PATH|URL")]
        from: BackupUrl,
        #[command(flatten)]
        identity: IdentityArg,
    },
    /// Remove the values that the cluster has erased from backups
    Erase {
        /// Path or URL of the backups
        #[arg(value_name = "PATH|URL")]
        from: BackupUrl,
        #[command(flatten)]
        identity: IdentityArg,
    },
    /// Create a key pair for encrypted backups, and print its public key
    Keygen {
        /// New file for the private key
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(super) struct IdentityArg {
    /// File with the private key of encrypted backups
    #[arg(short = 'i', long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

impl IdentityArg {
    fn read(self) -> Result<Identities, Box<dyn Error>> {
        let Some(path) = self.identity else { return Ok(Identities::default()) };
        let text =
            std::fs::read(&path).and_then(text_file::text).map_err(IoError::at("read", &path))?;
        let missing =
            || format!("{} has no private key of age: a line with AGE-SECRET-KEY-", path.display());
        Ok(Identities::parse(&text).ok_or_else(missing)?)
    }
}

/// What to restore.
#[derive(Debug, Args)]
#[command(after_help = "\
After the loss of all machines, restore one, and let new ones join it:
  etcd restore /mnt/backups -d node1 && etcd -d node1
  etcd -d node2 -c 4002 -s 7002 -C 127.0.0.1:7001

Replace etcd, on each of its members:
  etcd restore snapshot.db -d /var/lib/etcd --name a \\
    --initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380

To restore earlier values of keys while the cluster runs, use etcd revert.")]
pub(super) struct RestoreArgs {
    /// Path or URL of the backups, or a snapshot of etcd
    #[arg(value_name = "PATH|URL")]
    from: BackupUrl,
    /// Restore the state at this point in time: an index, a
    /// date and time, or a duration before the end (-1h30m)
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// Data directory of the new machine (new or empty)
    #[arg(short = 'd', long = "data-dir", value_name = "DIR")]
    into: PathBuf,
    /// Name of the new machine [default: that of the machine
    /// in the backup]
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'n', long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    #[command(flatten)]
    identity: IdentityArg,
    /// Members of the new cluster
    #[arg(long, value_name = "NAME=URL,...", value_parser = parse_members, requires = "name")]
    #[arg(help_heading = "Snapshot of etcd")]
    initial_cluster: Option<Members>,
    /// Accept a snapshot without a hash
    #[arg(long, help_heading = "Snapshot of etcd")]
    skip_hash_check: bool,
}

impl BackupCommand {
    pub(super) fn run(self) -> Result<(), Box<dyn Error>> {
        let mut out = io::stdout().lock();
        let done = match self {
            Self::Make { to, data_dir, recipient } => {
                return wait(async |out| backup::back_up(&data_dir, &to, recipient, out).await);
            }
            Self::List { from } => backup::list(&from, &mut out),
            Self::Verify { from, identity } => {
                backup::verify_all(&from, &identity.read()?, &mut out)
            }
            Self::Erase { from, identity } => backup::erase_all(&from, &identity.read()?, &mut out),
            Self::Keygen { file } => {
                writeln!(out, "{}", Identities::generate(&file)?).map_err(Into::into)
            }
        };
        match done.and_then(|()| Ok(out.flush()?)) {
            Err(BackupCommandError::Output(error)) if is_closed_pipe(&error) => Ok(()),
            done => Ok(done?),
        }
    }
}

impl RestoreArgs {
    pub(super) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { from, at, into, name, identity, initial_cluster, skip_hash_check: without_hash } =
            self;
        let is_for_snapshot = initial_cluster.is_some() || without_hash;
        match from {
            BackupUrl::Folder(file) if file.is_file() || is_for_snapshot => {
                if at.is_some() {
                    let text = "--at is for backups; a snapshot has no times\n";
                    return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text).into());
                }
                let name = name.unwrap_or_else(|| DEFAULT_NAME.to_owned());
                let members = initial_cluster.map(|it| it.0).unwrap_or_default();
                let what = SnapshotRestore { file, without_hash, into, name, members };
                wait(async |out| what.run(out))
            }
            from => {
                let what = Restore { from, at, into, name, identities: identity.read()? };
                wait(async |out| restore::restore(&what, out).await)
            }
        }
    }
}
