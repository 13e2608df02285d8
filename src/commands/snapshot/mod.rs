//! `etcd snapshot`: writes the state at a point in time as a file that `etcdutl snapshot restore` accepts.
//!
//! ```text
//! running machine ─▶ GET /v1/state ─┐
//! directory       ─▶ replay ────────┼─▶ state ─┬─▶ file
//! backups ─▶ fetch ─▶ replay ───────┘          │
//!                  its accounts, others, or none
//! ```
//!
//! * If the end of a log is damaged, it is not known whether authentication is enabled now. It then counts as
//!   enabled.
//! * The etcd of a mirror may have TLS or a Unix socket, and no users. `--accounts-from` then takes any snapshot, and
//!   warns if that lacks authentication. A running mirror with `--mirror-user` refuses such a snapshot.
//! * A point after the last command in the stopped directory or the backup of a mirror is refused, like one in a gap.
//!   Without `--at`, a mirror that is stopped or does not follow gives its last state, with a warning.
#![expect(clippy::result_large_err, reason = "a command fails at most once")]

pub(crate) mod args;

use std::error::Error;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request};
use etcd_log::{Batch, Command, DurableFile, Index, IoError, MirrorStep, Revision};
use etcd_machine::past::StateHeader;
use etcd_projections::{CheckpointItem, Position, State};
use etcd_storage::backup::{BackupUrl, Identities};
use etcd_storage::etcd_files::snapshot::{SnapshotSettings, SnapshotWriter};

use super::certificates::shell_word;
use super::log::{LogPath, StateAt, ToolError, state_at};
use super::restore::{RestoreError, state_in_backups};
use crate::shared::client::SERVER_TIMEOUT_SECONDS;
use crate::shared::clock_gap::warn_of_clock_gap;
use crate::shared::new_cluster::warn_of_erased;

/// How long a machine may replay its log before it responds.
const REPLAY_TIMEOUT: Duration = Duration::from_hours(1);

/// The arguments of a snapshot.
pub(crate) struct Snapshot<'c> {
    pub from: SnapshotSource<'c>,
    /// The point in time; `None` for the newest.
    pub at: Option<PointInTime>,
    pub(crate) accounts: AccountChoice,
    /// The new file.
    pub file: PathBuf,
}

/// What has the history.
pub(crate) enum SnapshotSource<'c> {
    Machine(&'c mut Client),
    Log(LogPath),
    Backups(BackupUrl, Identities),
}

/// The accounts that a snapshot gets.
pub(crate) enum AccountChoice {
    /// Those of the point in time. A mirror has none of its source.
    OfThatTime,
    /// Those in another snapshot.
    OfSnapshot(PathBuf),
    Without,
}

/// The reason why no snapshot is written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("{} exists; remove it, or name another file", .0.display())]
    Exists(PathBuf),
    #[error(
        "these keys {} credentials now, but the snapshot would lack authentication; add --accounts-from with a snapshot that has it, or --without-accounts to let any client read and write",
        if *is_certain { "need" } else { "may need" }
    )]
    WouldBeOpen { is_certain: bool },
    #[error("cannot read the state that the machine has sent")]
    Response(#[source] Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Tool(#[from] ToolError),
    #[error(transparent)]
    Backups(#[from] RestoreError),
    #[error(transparent)]
    File(#[from] IoError),
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

impl Snapshot<'_> {
    /// Writes the file, and reports how to restore it. After an error, there is no new file.
    pub(crate) async fn run(self, out: &mut impl Write) -> Result<(), SnapshotError> {
        let Self { from, at, accounts, file } = self;
        if file.symlink_metadata().is_ok() {
            return Err(SnapshotError::Exists(file));
        }
        let chosen = accounts.read()?;
        let StateAt { mut state, time, later_facts, knows_end } = match from {
            SnapshotSource::Machine(client) => state_of_machine(client, at).await?,
            SnapshotSource::Log(log) => state_at(&log, at)?,
            SnapshotSource::Backups(url, keys) => state_in_backups(url, &keys, at, out)?,
        };
        if let Some(at) = at.filter(|_| state.position().index == Index(0)) {
            return Err(ToolError::BeforeAll(at).into());
        }
        let position = state.position();
        if !later_facts.lifetimes.is_empty() {
            let learnt = Command::Mirror(MirrorStep::Lifetimes(later_facts.lifetimes));
            state.commit(&Batch::new(position.time, vec![learnt]));
        }
        let tree = state.tree();
        let settings = match chosen {
            Some(chosen) => chosen,
            None if later_facts.is_mirror => SnapshotSettings::none(),
            None => SnapshotSettings::of(tree, state.access(), state.quotas()),
        };
        let may_be_open =
            (knows_end && !later_facts.is_protected) || matches!(accounts, AccountChoice::Without);
        let has_authentication = settings.has_authentication();
        if !may_be_open && !has_authentication {
            let may_lack_users = later_facts.is_mirror && !later_facts.has_password;
            if !(may_lack_users && matches!(accounts, AccountChoice::OfSnapshot(_))) {
                return Err(SnapshotError::WouldBeOpen { is_certain: knows_end });
            }
            tracing::warn!(
                "authentication is disabled in those accounts, so the restored etcd is open unless it requires client certificates or has a private socket; if the source has users, take the accounts from a newer snapshot"
            );
        }
        if let (None, Some(since)) = (at, later_facts.behind_since) {
            tracing::warn!("the mirror is not current: changes after {since} may be missing");
        }
        warn_of_erased(tree);
        let writer =
            SnapshotWriter::new(tree, settings, time).map_err(IoError::at("write", &file))?;
        let new = DurableFile::at(&file).with_mode(0o600).only_new();
        new.write(|draft| writer.write(&mut BufWriter::new(draft)))?;
        let (file, revision, keys) = (&file, tree.revision(), writer.key_count());
        Ok(Written { file, position, revision, keys, has_authentication }
            .report(later_facts.revision, out)?)
    }
}

impl AccountChoice {
    /// Returns the settings of the snapshot; `None` if they depend on the state.
    fn read(&self) -> Result<Option<SnapshotSettings>, IoError> {
        match self {
            Self::OfThatTime => Ok(None),
            Self::Without => Ok(Some(SnapshotSettings::none())),
            Self::OfSnapshot(path) => {
                let file = File::open(path).map(BufReader::new);
                let read = file.and_then(SnapshotSettings::accounts_in);
                read.map(Some).map_err(IoError::at("read the accounts in", path))
            }
        }
    }
}

async fn state_of_machine(
    client: &mut Client,
    at: Option<PointInTime>,
) -> Result<StateAt, SnapshotError> {
    warn_of_clock_gap(client, &[at]).await;
    let request = Request::new(Method::GET, "/v1/state").query_some("at", at);
    let request = request.query("timeout", SERVER_TIMEOUT_SECONDS).streamed();
    let request = request.timeout(REPLAY_TIMEOUT).retry_for(Duration::ZERO);
    let response = client.send(request).await.map_err(ToolError::from)?;
    let mut lines = response.check().map_err(ToolError::from)?.into_lines();
    let first = lines.next().await.map_err(ToolError::from)?.unwrap_or_default();
    let StateHeader { state, time, later_facts } =
        serde_json::from_slice(&first).map_err(invalid)?;
    let mut items = Vec::<CheckpointItem>::new();
    while let Some(line) = lines.next().await.map_err(ToolError::from)? {
        items.push(serde_json::from_slice(&line).map_err(invalid)?);
    }
    // This fails if items are missing.
    let state = State::from_checkpoint(&state, items, 1).map_err(invalid)?;
    Ok(StateAt { state, time, later_facts, knows_end: true })
}

fn invalid(error: impl Error + Send + Sync + 'static) -> SnapshotError {
    SnapshotError::Response(Box::new(error))
}

/// Returns a round number that raises a revision far above the newest one, which an earlier restore may have raised.
fn bump(revision: Revision, newest: Revision) -> u64 {
    const BILLION: u64 = 1_000_000_000;
    (newest.0.saturating_sub(revision.0) + BILLION / 2).next_multiple_of(BILLION)
}

/// What a new file has.
struct Written<'w> {
    file: &'w Path,
    position: Position,
    revision: Revision,
    keys: usize,
    has_authentication: bool,
}

impl Written<'_> {
    fn report(&self, newest: Revision, out: &mut impl Write) -> io::Result<()> {
        let Self { position: Position { index, time, .. }, revision, keys, .. } = *self;
        let file = Printable(shell_word(&self.file.to_string_lossy()));
        let noun = if keys == 1 { "key" } else { "keys" };
        let authentication = if self.has_authentication { "enabled" } else { "disabled" };
        writeln!(out, "wrote {file}: {revision}, {keys} {noun}, authentication {authentication}")?;
        writeln!(out, "this is the state after index {index}, at {time}")?;
        writeln!(
            out,
            "restore it on each member, with that member's flags: by etcd restore, or for etcd 3 with a revision above any that clients have seen:"
        )?;
        let bump = bump(revision, newest);
        writeln!(
            out,
            "  etcdutl snapshot restore {file} --data-dir DIR --bump-revision {bump} --mark-compacted"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bump_passes_the_revisions_of_an_earlier_restore() {
        let bumps = [73, 5000, 2_000_000_137].map(|newest| bump(Revision(73), Revision(newest)));
        assert_eq!(bumps, [1_000_000_000, 1_000_000_000, 3_000_000_000]);
    }
}
