//! `etcd recover`: turns a surviving machine into a new cluster of one, after a majority is
//! permanently lost.
//!
//! All entries in the survivor's log are kept. Up to the last one that it knows to be committed,
//! its history is certain. Later entries may never have been acknowledged. Entries that were
//! acknowledged but did not reach the survivor are lost.
//!
//! ```text
//! … committed │ maybe committed │ membership: this machine │ skip │ sync of a new cluster, leaves
//! ```
//!
//! The cluster gets a new ID, so that lost machines that come back are not taken for members.

pub(crate) mod args;
pub(crate) mod intact_part;
pub(crate) mod previous_tls;

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_log::{ClusterId, Index, LogStorage as _, RaftIndex, Wal};
use etcd_projections::State;
use etcd_storage::backup::commands_of;
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::{DataDir, Identity};
use etcd_storage::directory::marker::{self, Marker};
use etcd_storage::directory::recovery::{RecoveryError, start_state};
use etcd_storage::directory::release::Release;

use super::log::ToolError;
use crate::shared::new_cluster::{LogWriter, NewCluster, report_founder};
use previous_tls::PreviousTls;

/// The contents of the survivor's log.
pub(super) struct SurvivingLog {
    pub(super) state: State,
    /// The last command that is known to be committed.
    certain: Index,
    /// The number of commands after it.
    pub(super) uncertain: usize,
}

/// Turns the machine in a directory into a cluster of one, and reports what it keeps. With `only_intact_part`, a
/// damaged log is cut back first.
///
/// # Errors
///
/// If the directory cannot be used; the command can then be repeated. If the output cannot be
/// written, the recovery has succeeded nevertheless.
pub(crate) fn run(
    dir: &Path,
    only_intact_part: bool,
    compatible_with: Option<Release>,
    out: &mut impl io::Write,
) -> Result<(), ToolError> {
    if !dir.exists() {
        return Err(ToolError::NoMachine(dir.to_owned()));
    }
    let data_dir = DataDir::open(dir)?;
    let Some(identity) = data_dir.identity()? else {
        data_dir.remove_created();
        return Err(ToolError::NoMachine(dir.to_owned()));
    };
    let aside = if only_intact_part { intact_part::keep(&data_dir, identity.node)? } else { None };
    let survivor =
        Survivor::open(&data_dir, identity).map_err(|error| with_advice(&data_dir, error))?;
    let tls = PreviousTls::of(survivor.survived.state.machines().iter());
    tls.keep_in(&data_dir)?;
    let (survived, identity) = survivor.create_cluster(compatible_with)?;
    if let Some(aside) = aside {
        let aside = Printable(aside.display());
        writeln!(
            out,
            "cut the log back to its intact part; later writes are lost, even if they were acknowledged"
        )?;
        writeln!(
            out,
            "the damaged files are in {aside}, which no erasure reaches; delete it once you do not need them"
        )?;
    }
    report(out, &survived, &identity, dir)?;
    Ok(tls.report(dir, out)?)
}

/// Names the flag in an error that it gets past.
fn with_advice(data_dir: &DataDir, error: ToolError) -> ToolError {
    let has_intact_part = match &error {
        ToolError::Log(error) => intact_part::may_help(data_dir, error),
        ToolError::Recovery(error) => matches!(error, RecoveryError::Behind { .. }),
        _ => false,
    };
    if has_intact_part { ToolError::PartlyIntact(ErrorChain(&error).to_string()) } else { error }
}

/// A surviving machine whose log is open and replayed.
pub(super) struct Survivor<'d> {
    data_dir: &'d DataDir,
    identity: Identity,
    log: LogWriter,
    survived: SurvivingLog,
}

impl<'d> Survivor<'d> {
    pub(super) fn open(data_dir: &'d DataDir, identity: Identity) -> Result<Self, ToolError> {
        let log = LogWriter::open(data_dir, identity.node)?;
        let survived = replay(data_dir, &log.wal)?;
        Ok(Self { data_dir, identity, log, survived })
    }

    /// Makes it the only member of a new cluster. Returns what its log had, and its new identity.
    pub(super) fn create_cluster(
        self,
        compatible_with: Option<Release>,
    ) -> Result<(SurvivingLog, Identity), ToolError> {
        let Self { data_dir, identity, mut log, survived } = self;
        let (state, unfetched) = (&survived.state, unfetched(&log.wal));
        let cluster = NewCluster::Replacement { reached: state.position().index, compatible_with };
        marker::record_replaced(data_dir.path(), identity.cluster)?;
        // Write the identity before the log. After a crash in between, the machine has a new cluster ID
        // and no other members, and can be recovered again. In the other order, it would continue under
        // the old ID.
        let identity =
            Identity { cluster: ClusterId::random(), joined: false, removed: false, ..identity };
        data_dir.update_identity(&identity.clone().requiring(cluster.format(state)))?;
        log.begin(state.machines().iter().find(|machine| machine.node == identity.node))?;
        log.close(cluster.batches(state, &identity))?;
        Marker::Excluded.remove(data_dir.path())?;
        data_dir.restore_ownership();
        if let Some(commands) = unfetched {
            tracing::warn!(
                "this machine lacks the commands {} to {last}, which it was still fetching, so the history up to {last} is lost; current keys are complete, and a backup may have that history",
                commands.start(),
                last = commands.end()
            );
        }
        Ok((survived, identity))
    }
}

/// Returns the commands between the sealed files and a checkpoint that the machine has received.
fn unfetched(wal: &Wal) -> Option<RangeInclusive<Index>> {
    let state = wal.state();
    state.missing?;
    let newest = wal.files().into_iter().rev().find_map(|file| file.sealed);
    let sealed = newest.and_then(|path| Some(commands_of(path.file_name()?.to_str()?)?.1));
    Some(sealed.unwrap_or_default().next()..=state.oldest.1).filter(|gap| !gap.is_empty())
}

/// Replays the whole log, including entries that may not be committed.
fn replay(data_dir: &DataDir, wal: &Wal) -> Result<SurvivingLog, ToolError> {
    let store = CheckpointStore::new(data_dir.checkpoints(), 1);
    let committed = wal.state().committed;
    let (start, _) = start_state(data_dir, &store, wal, 1)?;
    let next = start.applied.map_or(RaftIndex(0), |id| id.index.next());
    let certain = start.state.position().index;
    let state = start.state.with_log_end(wal.reader().last_command());
    let mut log = SurvivingLog { state, certain, uncertain: 0 };
    for entry in wal.reader().iter(next..RaftIndex(u64::MAX)) {
        let entry = entry?;
        log.state.replay_entry(&entry)?;
        if Some(entry.id) <= committed {
            log.certain = log.state.position().index;
        } else if let Some(batch) = entry.batch() {
            log.uncertain += batch.commands.len();
        }
    }
    Ok(log)
}

fn report(
    out: &mut impl io::Write,
    survived: &SurvivingLog,
    identity: &Identity,
    dir: &Path,
) -> io::Result<()> {
    let SurvivingLog { state, certain, uncertain } = survived;
    let last = state.position().index;
    let name = Printable(&identity.name);
    writeln!(out, "all commands of machine {name} up to {certain} are known to be committed")?;
    match uncertain {
        0 => {}
        1 => writeln!(out, "kept 1 later command, which may not have been acknowledged")?,
        _ => writeln!(
            out,
            "kept {uncertain} later commands, up to {last}, which may not have been acknowledged"
        )?,
    }
    report_founder(identity, out)?;
    writeln!(
        out,
        "start it on {} as before, by its service or with all its flags",
        Printable(dir.display())
    )
}
