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

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{
    ClusterId, Entry, Index, LogError, LogId, LogStorage as _, Machine, Membership, Payload,
    RaftIndex, Term, Vote, Wal, WalOptions, Write,
};
use etcd_projections::State;

use super::new_cluster::Founding;
use super::previous_tls::PreviousTls;
use crate::state::replay::{Replay, ReplayError};
use crate::storage::checkpoint::CheckpointStore;
use crate::storage::data_dir::{DataDir, DataDirError, Identity};
use crate::storage::recovery::{RecoveryError, start_state};
use crate::util::printable::Printable;

/// The reason why recovery fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The directory contains no data of a machine.
    #[error("{} holds no data of a machine", .0.display())]
    Empty(std::path::PathBuf),
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// There is no valid state to start from.
    #[error(transparent)]
    Start(#[from] RecoveryError),
    /// The log contradicts itself.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// A system call failed.
    #[error("cannot {action}")]
    System {
        /// The action that failed, as a verb.
        action: &'static str,
        /// The error.
        source: io::Error,
    },
    /// The recovery succeeded, but the output cannot be written.
    #[error("cannot write the output")]
    Output(#[source] io::Error),
}

/// The contents of the survivor's log.
pub(super) struct SurvivingLog {
    pub(super) state: State,
    /// The last command that is known to be committed.
    certain: Index,
    /// The number of commands after it.
    uncertain: usize,
    last: Option<LogId>,
    vote: Option<Vote>,
}

/// Turns the machine in a directory into a cluster of one, and reports what it keeps.
///
/// # Errors
///
/// If the directory cannot be used; the command can then be repeated. If the output cannot be
/// written, the recovery has succeeded nevertheless.
pub fn run(dir: &Path, out: &mut impl io::Write) -> Result<(), RecoverError> {
    if !dir.exists() {
        return Err(RecoverError::Empty(dir.to_owned()));
    }
    let data_dir = DataDir::open(dir)?;
    let Some(identity) = data_dir.identity()? else {
        data_dir.remove_created();
        return Err(RecoverError::Empty(dir.to_owned()));
    };
    let wal = open(&data_dir, &identity)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(system("start threads"))?;
    let survived = runtime.block_on(replay(&data_dir, &wal))?;
    let tls = PreviousTls::of(survived.state.machines().iter());
    tls.keep_in(&data_dir)?;
    let cluster = ClusterId::random();
    let founding = Founding::Replacement { reached: survived.state.position().index };
    // Write the identity before the log. After a crash in between, the machine has a new cluster ID
    // and no other members, and can be recovered again. In the other order, it would continue under
    // the old ID.
    let (joined, removed) = (false, false);
    let identity = Identity { cluster, joined, removed, ..identity };
    data_dir.update_identity(&identity.clone().requiring(founding.format(&survived.state)))?;
    append(&wal, &survived, &identity, founding)?;
    wal.close()?;
    data_dir.restore_ownership();
    report(out, &survived, &identity, dir)
        .and_then(|()| tls.report(dir, out))
        .map_err(RecoverError::Output)
}

fn open(data_dir: &DataDir, identity: &Identity) -> Result<Wal, RecoverError> {
    let on_fatal = Arc::new(|error| crate::server::end_process(&error));
    let options = WalOptions {
        must_exist: true,
        ..WalOptions::new(data_dir.wal(), data_dir.archive(), identity.node, on_fatal)
    };
    Ok(Wal::open(&options)?.0)
}

/// Replays the whole log, including entries that may not be committed.
pub(super) async fn replay(data_dir: &DataDir, wal: &Wal) -> Result<SurvivingLog, RecoverError> {
    let store = CheckpointStore::new(data_dir.checkpoints(), 1);
    let log = wal.state();
    let (start, _) = start_state(data_dir, &store, wal, 1)?;
    let (mut certain, mut uncertain) = (start.state.position().index, 0);
    let next = start.applied.map_or(RaftIndex(0), |id| id.index.next());
    let reader = wal.reader();
    let entries = reader.iter(next..RaftIndex(u64::MAX));
    let mut replay =
        Replay::new(start.state.with_log_end(reader.last_command()), tokio_stream::iter(entries));
    while let Some(step) = replay.next().await? {
        if Some(step.entry.id) <= log.committed {
            certain = replay.state().position().index;
        } else if let Some(batch) = step.entry.batch() {
            uncertain += batch.commands.len();
        }
    }
    Ok(SurvivingLog {
        state: replay.into_state(),
        certain,
        uncertain,
        last: log.last,
        vote: log.vote,
    })
}

/// Appends the entries that make this machine the only member.
pub(super) fn append(
    wal: &Wal,
    survived: &SurvivingLog,
    identity: &Identity,
    founding: Founding,
) -> Result<(), RecoverError> {
    let node = identity.node;
    let term = survived.vote.map(|vote| vote.term).max(survived.last.map(|id| id.term));
    let term = term.unwrap_or(Term(0)).next();
    let next = survived.last.map_or(RaftIndex(0), |id| id.index.next());
    let machines = survived.state.machines();
    let me = machines.iter().find(|machine| machine.node == node);
    // A machine that never joined registers its address when it starts.
    let address = me.map_or("127.0.0.1:7001", Machine::peer_address);
    let membership =
        Membership { voters: vec![[node].into()], nodes: [(node, Arc::from(address))].into() };
    let batches = founding.batches(&survived.state, identity).into_iter().map(Payload::Batch);
    let payloads = [Payload::Membership(membership)].into_iter().chain(batches);
    let entry = |(payload, index)| {
        Arc::new(Entry { id: LogId { term, node, index: RaftIndex(index) }, payload })
    };
    let entries = payloads.zip(next.0..).map(entry).collect();
    if let Some(upto) = wal.state().missing {
        // The machines that had the missing entries are lost.
        wal.write_and_wait(Write::Forget { upto }, Duration::MAX)?;
        wal.write_and_wait(Write::Backfill { upto }, Duration::MAX)?;
    }
    wal.write_and_wait(Write::Vote(Vote { term, node, committed: false }), Duration::MAX)?;
    wal.write_and_wait(Write::Append(entries), Duration::MAX)?;
    Ok(())
}

fn report(
    out: &mut impl io::Write,
    survived: &SurvivingLog,
    identity: &Identity,
    dir: &Path,
) -> io::Result<()> {
    let SurvivingLog { state, certain, uncertain, .. } = survived;
    let (last, name, cluster) =
        (state.position().index, Printable(&identity.name), identity.cluster);
    writeln!(out, "all commands of machine {name} up to {certain} are known to be committed")?;
    match uncertain {
        0 => {}
        1 => writeln!(out, "kept 1 later command, which may not have been acknowledged")?,
        _ => writeln!(
            out,
            "kept {uncertain} later commands, up to {last}, which may not have been acknowledged"
        )?,
    }
    writeln!(
        out,
        "machine {name} is the first machine of new cluster {cluster}, which others can join"
    )?;
    writeln!(out, "start it with its previous flags: etcd -d {}", Printable(dir.display()))
}

fn system(action: &'static str) -> impl FnOnce(io::Error) -> RecoverError {
    move |source| RecoverError::System { action, source }
}
