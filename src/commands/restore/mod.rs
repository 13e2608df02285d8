//! `etcd restore`: creates a machine from a backup, when all others are lost.
//!
//! ```text
//! series ─▶ compared ─▶ a state and its history │ membership: this machine │ skip │ sync of a new cluster
//! ```
//!
//! The cluster gets a new ID, so that lost machines that come back are not taken for members.

pub(crate) mod args;
mod choice;
mod error;
mod history;
mod later_erasures;
mod room;
pub(crate) mod take_over;

use std::cell::Cell;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::{Fixed, PointInTime};
use etcd_base::util::printable::Printable;
use etcd_log::IoError;
use etcd_projections::{Machines, Position, State};
use etcd_storage::backup::{BackupError, BackupUrl, Drafts, Identities, Series};
use etcd_storage::directory::data_dir::{DataDir, Identity};
use etcd_storage::directory::marker;
use etcd_storage::directory::release::Release;

use super::backup::{Found, Replay, is_damage};
use super::log::{MirrorGaps, StateAt};
use crate::recover::previous_tls::PreviousTls;
use crate::shared::new_cluster::{LogWriter, NewCluster, NewMachine, report_founder};

use choice::{Backups, Earlier};
pub use error::RestoreError;
use history::{Contents, Fetch, LeftOut};
use later_erasures::LaterErasures;
pub use room::Room;

/// The directory among the drafts for what was fetched.
const FETCHED: &str = "fetched";

/// The arguments of a restore.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The places with backups.
    pub from: Vec<BackupUrl>,
    /// The state to restore.
    pub target: Target,
    /// The room for its history; `None` for that on the volume.
    pub room: Option<Room>,
    /// The data directory of the new machine: it must be empty or not exist.
    pub into: PathBuf,
    /// The name of the new machine. The default is the name of the original one.
    pub name: Option<String>,
    /// The private keys of encrypted backups.
    pub identities: Identities,
    /// The release that must be able to read the new log, if it can read the backup.
    pub compatible_with: Option<Release>,
    /// Whether the new cluster may be open, although the end of the backups needs credentials.
    pub allows_open: bool,
}

/// A state in the backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// That after the last command in any of them.
    Newest,
    /// The last one that is intact.
    LastIntact,
    /// That at a point in time.
    At(PointInTime),
}

/// A machine that was restored.
struct RestoredMachine {
    identity: Identity,
    /// The end of the history that it has.
    position: Position,
    left_out: Option<LeftOut>,
    room: Room,
    tls: PreviousTls,
}

/// Creates a machine from a backup, as the only member of a new cluster.
///
/// # Errors
///
/// If no backup has the state intact, or if the directory is in use or not empty. The directory is then
/// left unchanged.
pub fn restore(restore: &Restore, out: &mut impl Write) -> Result<(), RestoreError> {
    let drafts = restore.into.join(DataDir::DRAFTS);
    let backups =
        Backups::find(&restore.from, &restore.identities, &Drafts::Within(drafts.clone()))?;
    let mut machine = NewMachine::for_restore(&restore.into, "restored")?;
    fs::create_dir_all(&drafts).map_err(IoError::at("create", &drafts))?;
    let room = restore.room.unwrap_or_else(|| Room::of(&drafts));

    let backups = backups.compare()?;
    let earlier = match restore.target {
        Target::Newest => None,
        Target::LastIntact => backups.last_intact()?,
        Target::At(point) => Some(backups.earlier(point)?),
    };
    let earlier = earlier.map(Earlier::without_keys);
    let fetched = fetch(&backups, earlier.as_ref(), room, &drafts.join(FETCHED), out);
    let (found, (contents, left_out)) = match fetched {
        Err(RestoreError::Tool(error)) if restore.target == Target::Newest && is_damage(&error) => {
            return Err(RestoreError::PartlyIntact(ErrorChain(&error).to_string()));
        }
        fetched => fetched?,
    };

    let (log, state) = begin_log(&machine, contents)?;
    if !restore.allows_open
        && let Some(earlier) = &earlier
    {
        earlier.check_not_opened(&state)?;
    }
    // A restore of an earlier time must keep the TLS that was enabled after it.
    let machines = earlier.as_ref().map_or(state.machines(), |earlier| &earlier.machines);
    let tls = PreviousTls::of(machines.iter());
    tls.keep_in(&machine.dir)?;
    let own_name = || [machines, state.machines()].into_iter().find_map(|it| name_of(it, found));
    if let Some(name) = restore.name.as_deref().or_else(own_name) {
        machine.identity.name = name.into();
    }

    let cluster = NewCluster::Replacement {
        reached: backups.newest,
        compatible_with: restore.compatible_with,
    };
    log.close(cluster.batches(&state, &machine.identity))?;
    if let Some(lost) = found.cluster.parse().ok().or(state.cluster()) {
        marker::record_replaced(machine.dir.path(), lost)?;
    }
    marker::record_unstarted(machine.dir.path())?;
    let identity = machine.finish_after(&state, cluster)?;
    let restored = RestoredMachine { identity, position: state.position(), left_out, room, tls };
    Ok(report(&restored, &restore.into, out)?)
}

/// Fetches a state from the best series. One whose history is damaged gives way to one that may have more.
fn fetch<'b>(
    backups: &'b Backups,
    earlier: Option<&Earlier>,
    room: Room,
    into: &Path,
    out: &mut impl Write,
) -> Result<(&'b Found, (Contents, Option<LeftOut>)), RestoreError> {
    let has_given_way = Cell::new(false);
    let best =
        backups.read_best(earlier, out, |found| match Fetch::run(found, earlier, room, into)? {
            (_, Some(LeftOut { upto, damage: Some(why) }))
                if backups.has_longer(earlier, found, upto) =>
            {
                has_given_way.set(true);
                Err(BackupError::Damaged(why).into())
            }
            fetched => Ok(fetched),
        });
    if best.is_err() && has_given_way.get() {
        return backups.read_best(earlier, out, |found| Fetch::run(found, earlier, room, into));
    }
    best
}

/// Makes what was fetched the log of a machine. Returns it with its last state.
fn begin_log(machine: &NewMachine, contents: Contents) -> Result<(LogWriter, State), RestoreError> {
    let dir = &machine.dir;
    match contents {
        Contents::State(base) => {
            Ok((LogWriter::begin_after(dir, machine.identity.node, &base)?, base.state))
        }
        Contents::Log(state) => {
            for (from, to) in [("archive", dir.archive()), ("checkpoints", dir.checkpoints())] {
                fs::rename(dir.drafts().join(FETCHED).join(from), &to)
                    .map_err(IoError::at("create", &to))?;
            }
            let mut log = LogWriter::open(dir, machine.identity.node)?;
            log.begin(None)?;
            Ok((log, state))
        }
    }
}

/// Returns the state at a point in time, from the backup that a restore would use.
pub(super) fn state_in_backups(
    from: BackupUrl,
    identities: &Identities,
    at: Option<PointInTime>,
    out: &mut impl Write,
) -> Result<StateAt, RestoreError> {
    let backups = Backups::find(&[from], identities, &Drafts::Unnamed)?.compare()?;
    let Some(at) = at else {
        let (_, replay) = backups.read_best(None, out, Replay::to_end)?;
        let state = replay.walk.into_state();
        let later = MirrorGaps::at_end(state.clone());
        later.check("at", None, state.position())?;
        return Ok(StateAt::new(state, None, &later, true)?);
    };
    let earlier = backups.earlier(at)?;
    let (found, replay) = backups.read_best(Some(&earlier), out, |found| earlier.reach(found))?;
    let mut then = replay.into_checkpoint();
    if let Some(erasures) = LaterErasures::of(found, &earlier, then.state.position().index)? {
        then = erasures.clean_state(then)?;
    }
    let time = if let Fixed::Time(time) = earlier.point { Some(time) } else { None };
    Ok(StateAt::new(then.state, time, &earlier.later, earlier.knows_end)?)
}

/// Returns the name of the machine that the backup was made of.
fn name_of<'m>(machines: &'m Machines, found: &Found) -> Option<&'m str> {
    let Series { node, .. } = Series::parse(&found.machine)?;
    machines.iter().find(|machine| machine.node == node).map(|machine| &*machine.name)
}

fn report(restored: &RestoredMachine, into: &Path, out: &mut impl Write) -> io::Result<()> {
    let RestoredMachine { identity, position, left_out, room, tls } = restored;
    let Position { index, time, .. } = position;
    writeln!(out, "restored up to index {index}, at {time}; later writes are not included")?;
    if let Some(LeftOut { upto, damage }) = left_out {
        let why = damage.as_deref().unwrap_or(room.reason());
        writeln!(out, "left out the history before index {upto}: {why}")?;
    }
    report_founder(identity, out)?;
    writeln!(
        out,
        "start it like the previous machine, by its service or with all its flags, with the directory {}",
        Printable(into.display())
    )?;
    tls.report(into, out)
}
