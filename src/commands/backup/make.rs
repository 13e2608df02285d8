//! `etcd backup make`: a backup on demand.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use etcd_follow::{Method, Request};
use etcd_storage::backup::{BackupSource, BackupStatus, BackupTask, BackupUrl, Drafts, Recipient};
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::{DataDir, identity_of};

use super::BackupCommandError;
use crate::accounts::ask_for;
use crate::log::{Opened, ToolError};
use crate::shared::client::admin_client;
use crate::shared::starting;

/// Backs up the log of a machine, running or stopped.
///
/// # Errors
///
/// If there is no machine, its log cannot be read, or the destination fails.
pub(crate) async fn back_up(
    dir: &Path,
    to: &BackupUrl,
    recipient: Option<Recipient>,
    out: &mut impl Write,
) -> Result<(), BackupCommandError> {
    let begun = std::time::Instant::now();
    let identity = loop {
        match identity_of(dir)? {
            Some(identity) => break identity,
            None => starting::pause(dir, begun).await?,
        }
    };
    let to = to.absolute()?;
    let status = match Opened::open(dir) {
        Ok(opened) => {
            if let (None, Some(file)) = (&recipient, Recipient::file_in(dir)) {
                tracing::warn!(
                    "this backup is not encrypted, unlike those of the running machine; give --recipient the key in {}",
                    file.display()
                );
            }
            // The data directory comes first: a container may have no other place to write to.
            let folder = dir.join(DataDir::DRAFTS);
            let is_writable = tempfile::tempfile_in(dir).is_ok();
            let drafts = if is_writable { Drafts::Within(folder.clone()) } else { Drafts::Unnamed };
            let source = BackupSource {
                cluster: identity.cluster,
                replaces: Vec::new(),
                node: identity.node,
                dir: dir.to_owned(),
                log: opened.log.clone(),
                checkpoints: CheckpointStore::new(dir.join("checkpoints"), 1),
                end: Some(opened.settled.end),
            };
            let task = BackupTask::new(source, drafts, recipient, None);
            let status = task.run_once(&to, Duration::MAX);
            // This command may run as root: left here, the directory would be unusable for the
            // machine's own user.
            let _removed = fs::remove_dir(&folder);
            status?
        }
        Err(ToolError::InUse(_)) => ask_for_backup(dir, &to, recipient).await?,
        Err(error) => return Err(error.into()),
    };
    Ok(writeln!(
        out,
        "backed up all commands up to {} to {}",
        status.index,
        to.below(&status.folder)
    )?)
}

/// Asks a running machine to back up, until everything is copied. Each request is limited in time.
async fn ask_for_backup(
    dir: &Path,
    to: &BackupUrl,
    recipient: Option<Recipient>,
) -> Result<BackupStatus, BackupCommandError> {
    let mut client = admin_client(dir);
    let request =
        Request::new(Method::POST, "/v1/backup").form("to", to).form_some("recipient", recipient);
    loop {
        let body = ask_for(&mut client, request.clone()).await?;
        let status: BackupStatus = serde_json::from_slice(&body)?;
        if status.is_all {
            return Ok(status);
        }
    }
}
