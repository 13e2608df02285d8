//! `etcd backup make`: a backup on demand, with every write that was acknowledged before it.
//!
//! | machine | how it knows that it has them |
//! |---|---|
//! | running | its leader confirms that, as for a linearizable read |
//! | stopped, and the only voter | no write is acknowledged before it is in this log |
//! | stopped, with other voters | it cannot: they may have gone on, or committed its last entries |

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use etcd_follow::{Method, Request, StatusCode};
use etcd_storage::backup::{
    BackupError, BackupSource, BackupStatus, BackupTask, BackupUrl, Drafts, Recipient,
};
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::{DataDir, Identity, identity_of};
use etcd_storage::directory::marker::replaced_clusters;

use super::BackupCommandError;
use super::erase::clean_made;
use crate::accounts::AccountError;
use crate::log::{Opened, ToolError};
use crate::shared::client::{admin_client, ask};
use crate::shared::starting;

/// A backup to make.
#[derive(Debug)]
pub(crate) struct Make {
    /// The data directory of the machine.
    pub dir: PathBuf,
    /// The destination.
    pub to: BackupUrl,
    /// The public key, in place of the machine's own.
    pub recipient: Option<Recipient>,
    /// Whether the backup may lack acknowledged writes.
    pub is_stale: bool,
}

impl Make {
    /// Backs up the log of the machine, running or stopped.
    ///
    /// # Errors
    ///
    /// If there is no machine, it may lack writes, its log cannot be read, or the destination fails.
    pub(crate) async fn run(&self, out: &mut impl Write) -> Result<(), BackupCommandError> {
        let begun = Instant::now();
        let identity = loop {
            match identity_of(&self.dir)? {
                Some(identity) => break identity,
                None => starting::pause(&self.dir, begun).await?,
            }
        };

        let to = self.to.absolute()?;
        let status = match Opened::open(&self.dir) {
            Ok(opened) => self.copy_stopped(&opened, &identity, &to)?,
            Err(ToolError::InUse(_)) => self.ask_running(&to).await?,
            Err(error) => return Err(error.into()),
        };

        let last = status.index;
        let series = to.join(&status.folder);
        if self.is_stale {
            let doubt = "the cluster may have later ones";
            writeln!(out, "backed up the commands up to {last} to {series}; {doubt}")?;
        } else {
            writeln!(out, "backed up all commands up to {last} to {series}")?;
        }
        if status.needs_cleaning { clean_made(&series, out) } else { Ok(()) }
    }

    /// Copies the log of a stopped machine.
    fn copy_stopped(
        &self,
        opened: &Opened,
        identity: &Identity,
        to: &BackupUrl,
    ) -> Result<BackupStatus, BackupCommandError> {
        let dir = self.dir.as_path();
        let end = if opened.is_only_voter(identity.node)? {
            opened.log.end(opened.log.state().last)
        } else if self.is_stale {
            opened.settled.end
        } else {
            return Err(BackupCommandError::StoppedMember(dir.to_owned()));
        };
        let recipient = match &self.recipient {
            Some(given) => Some(given.clone()),
            None => Recipient::recorded(dir).map_err(BackupError::from)?,
        };

        // The data directory comes first: a container may have no other place to write to.
        let folder = dir.join(DataDir::DRAFTS);
        let is_writable = tempfile::tempfile_in(dir).is_ok();
        let drafts = if is_writable { Drafts::Within(folder.clone()) } else { Drafts::Unnamed };
        let source = BackupSource {
            cluster: identity.cluster,
            replaces: replaced_clusters(dir),
            node: identity.node,
            dir: dir.to_owned(),
            log: opened.log.clone(),
            checkpoints: CheckpointStore::new(dir.join("checkpoints"), 1),
            end: Some(end),
        };
        let task = BackupTask::new(source, drafts, recipient, None);
        let status = task.run_once(to, Duration::MAX);
        // This command may run as root: left here, the directory would be unusable for the
        // machine's own user.
        let _removed = fs::remove_dir(&folder);
        Ok(status?)
    }

    /// Asks a running machine to back up, until everything is copied. Each request is limited in time.
    async fn ask_running(&self, to: &BackupUrl) -> Result<BackupStatus, BackupCommandError> {
        let mut client = admin_client(&self.dir);
        let request = Request::new(Method::POST, "/v1/backup")
            .form("to", to)
            .form_some("recipient", self.recipient.as_ref())
            .form_some("stale", self.is_stale.then_some(true));
        let mut needs_cleaning = false;
        loop {
            let response = ask(&mut client, request.clone()).await.map_err(AccountError::from)?;
            let status: BackupStatus = match response.status {
                StatusCode::OK => serde_json::from_slice(&response.body)?,
                StatusCode::SERVICE_UNAVAILABLE if !self.is_stale => {
                    return Err(BackupCommandError::Unconfirmed(response.message()));
                }
                _ => return Err(AccountError::Refused(response.message()).into()),
            };
            needs_cleaning |= status.needs_cleaning;
            if status.is_all {
                return Ok(BackupStatus { needs_cleaning, ..status });
            }
        }
    }
}
