//! The arguments of `etcd backup`.

use std::error::Error;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use etcd_base::util::text_file;
use etcd_log::{IoError, Retain};
use etcd_storage::backup::{BackupUrl, Identities, Recipient};

use super::{BackupCommandError, Make};
use crate::backup;
use crate::flags::store::DirArg;
use crate::flags::values::{parse_interval, parse_life, secret};
use crate::shared::output::{is_closed_pipe, wait};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Let a machine keep its backup up to date, or back it up once:
  etcd -d node1 --backup-to /mnt/backups
  etcd backup make /mnt/backups -d node1

Each machine has its own directory there, which all log commands can read:
  etcd log show -d /mnt/backups/CLUSTER/MACHINE")]
pub(crate) enum BackupCommand {
    /// Back up a machine, with every acknowledged write
    Make {
        /// Write the backup to this path, file:// URL or s3://
        /// URL
        #[arg(verbatim_doc_comment)]
        #[arg(value_name = "PATH|URL")]
        to: BackupUrl,
        #[command(flatten)]
        dir: DirArg,
        /// Encrypt the backup for this public key of age
        /// [default: the machine's --backup-recipient]
        #[arg(long, value_name = "KEY", value_parser = secret::<Recipient>())]
        #[arg(verbatim_doc_comment)]
        recipient: Option<Recipient>,
        /// Back up what the machine has, even if it may
        /// lack acknowledged writes: without a majority,
        /// or as a stopped member of a cluster
        #[arg(long, verbatim_doc_comment)]
        stale: bool,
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
pub(crate) struct IdentityArg {
    /// File with the private key of encrypted backups
    #[arg(short = 'i', long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

impl IdentityArg {
    pub(crate) fn read(self) -> Result<Identities, Box<dyn Error>> {
        let Some(path) = self.identity else { return Ok(Identities::default()) };
        let text =
            std::fs::read(&path).and_then(text_file::text).map_err(IoError::at("read", &path))?;
        let missing =
            || format!("{} has no private key of age: a line with AGE-SECRET-KEY-", path.display());
        Ok(Identities::parse(&text).ok_or_else(missing)?)
    }
}

impl BackupCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let mut out = io::stdout().lock();
        let done = match self {
            Self::Make { to, dir, recipient, stale } => {
                let make = Make { dir: dir.path()?, to, recipient, is_stale: stale };
                return wait(async |out| make.run(out).await);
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

/// Parses an age or a size. It refuses `6m` and `90`: a wrong guess at the unit would delete almost all history.
pub(crate) fn parse_backup_retain(text: &str) -> Result<Retain, &'static str> {
    let retain = match text.parse() {
        Ok(Retain::Bytes(_)) if !text.ends_with(['B', 'b', 'i', 'G', 'g', 'T', 't']) => None,
        Ok(retain) => Some(retain),
        Err(_) if text.contains(['m', 'M']) => None,
        Err(_) => parse_life(text).ok().map(|seconds| Retain::Age(Duration::from_secs(seconds))),
    };
    let nothing = [Retain::Age(Duration::ZERO), Retain::Bytes(0)];
    let retain = retain.filter(|retain| !nothing.contains(retain));
    retain.ok_or("expected an age like 90d, 12h or 2w, a size like 50GiB, or forever")
}

pub(crate) fn parse_check_interval(text: &str) -> Result<Duration, String> {
    parse_interval(text).or_else(|_| parse_life(text).map(Duration::from_secs))
}
