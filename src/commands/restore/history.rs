//! Fetching a state, with as much of its history as is intact and fits.
//!
//! ```text
//! ── left out ── base ── replayed ──┤ checkpoint │── parts ── base ── parts ──┤ the point
//!                                   floor
//! ```
//!
//! Files are fetched in the order of the log, so an erasure that runs meanwhile leaves a valid copy. After damage,
//! the copy begins again at the next base. The result is replayed from its newest checkpoint, as a start would.
//!
//! A backup without checkpoints, as one from `etcd backup make`, is replayed from its beginning. That takes longer,
//! but no more space.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::if_found;
use etcd_base::util::point_in_time::{Bound, Fixed};
use etcd_log::{Entry, Index, IoError, Payload, RaftIndex, sync_dir};
use etcd_projections::State;
use etcd_storage::backup::{BackupError, Base, LocalPart, PartWriter, Parts, Run};
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};

use super::choice::Earlier;
use super::later_erasures::LaterErasures;
use super::room::Room;
use crate::backup::{Found, Replay, is_damage};
use crate::log::{LogPath, ToolError, newest_state};

/// What was fetched.
pub(super) enum Contents {
    /// Sealed files and checkpoints in a directory, which lead to this state.
    Log(State),
    /// A state without history.
    State(Checkpoint),
}

/// The history that the series has, or has had, and the new machine lacks.
pub(super) struct LeftOut {
    pub(super) upto: Index,
    /// The damage that is the cause; `None` if that is the room.
    pub(super) damage: Option<String>,
}

/// The last entry that is needed.
struct Cut {
    entry: RaftIndex,
    /// What is needed of it; `None` for all.
    payload: Option<Payload>,
}

/// A fetch in progress.
pub(super) struct Fetch<'f> {
    found: &'f Found,
    earlier: Option<&'f Earlier>,
    run: Run,
    /// The last command that is needed.
    last: Index,
    /// `None` for all of the run.
    cut: Option<Cut>,
    later_erasures: Option<LaterErasures<'f>>,
    /// The directory with the following two.
    dir: &'f Path,
    archive: PathBuf,
    checkpoints: PathBuf,
    /// The last command that the current attempt has copied.
    copied: Index,
}

impl<'f> Fetch<'f> {
    /// Fetches an earlier state, or else the newest, into a directory.
    pub(super) fn run(
        found: &'f Found,
        earlier: Option<&'f Earlier>,
        room: Room,
        dir: &'f Path,
    ) -> Result<(Contents, Option<LeftOut>), ToolError> {
        let mut last = found.listing.last();
        let mut cut = None;
        let mut later_erasures = None;
        if let Some(earlier) = earlier {
            let replay = earlier.reach(found)?;
            last = replay.walk.position().index;
            later_erasures = LaterErasures::of(found, earlier, last)?;
            cut = replay.applied.map(|id| Cut { entry: id.index, payload: replay.payload });
        }
        let mut runs = found.listing.runs();
        let oldest = found.expected_reach.or_else(|| found.listing.reach());
        // A part that was joined meanwhile may reach beyond the listing.
        runs.retain(|run| run.before <= last);
        let run = runs.pop().expect("a run has led to that command");
        let mut fetch = Self {
            found,
            earlier,
            run,
            last,
            cut,
            later_erasures,
            dir,
            archive: dir.join("archive"),
            checkpoints: dir.join("checkpoints"),
            copied: Index(0),
        };

        let left_out = fetch.copy_what_is_usable(room)?;
        let contents =
            if left_out.upto < last { fetch.copied_log()? } else { fetch.state_alone()? };
        Ok((contents, Some(left_out).filter(|it| it.upto > oldest.unwrap_or_default())))
    }

    fn copied_log(&self) -> Result<Contents, ToolError> {
        if let Some(erasures) = &self.later_erasures {
            erasures.clean(self.dir, self.last)?;
        }
        Ok(Contents::Log(newest_state(&LogPath::new(self.dir))?))
    }

    fn state_alone(&self) -> Result<Contents, ToolError> {
        self.clear()?;
        let mut state = self.replay()?.into_checkpoint();
        if let Some(erasures) = &self.later_erasures {
            state = erasures.clean_state(state)?;
        }
        Ok(Contents::State(state))
    }

    /// Replays the series up to the state that is needed.
    fn replay(&self) -> Result<Replay, ToolError> {
        match self.earlier {
            Some(earlier) => earlier.reach(self.found),
            None => Replay::to_end(self.found),
        }
    }

    /// Returns the command after which the history fits.
    fn floor(&self, room: Room) -> Result<Index, ToolError> {
        let floor_with = |checkpoint_bytes| room.floor(&self.run, self.last, checkpoint_bytes);
        // The data is at least as large as its last base, and has grown at most by the log since.
        let base = self.run.bases.iter().rfind(|base| base.index <= self.last);
        let least = base.map_or(0, |base| base.file.bytes);
        let most = least + self.run.log_bytes(base.map_or(Index(0), |it| it.index), self.last);
        if floor_with(least) == floor_with(most) {
            return Ok(floor_with(most));
        }
        Ok(floor_with(self.replay()?.walk.state().quotas().total().clamp(least, most)))
    }

    /// Copies the longest history that it can, which may be none.
    fn copy_what_is_usable(&mut self, room: Room) -> Result<LeftOut, ToolError> {
        let floor = self.floor(room)?;
        let mut damage = Some("files are missing".to_owned());
        if self.run.reach().is_some_and(|reach| reach < floor) {
            match self.copy_after_floor(floor) {
                Err(error) if is_damage(&error) => damage = Some(ErrorChain(&error).to_string()),
                copied => return copied.map(|upto| LeftOut { upto, damage: None }),
            }
        }

        let run = self.run.clone();
        for start in run.starts() {
            let upto = start.map_or(Index(0), |base| base.index);
            if upto < floor.max(self.copied) || upto >= self.last {
                continue;
            }
            match self.copy_after_start(start) {
                Err(error) if error.is_fault_of_file() => {
                    damage = Some(ErrorChain(&error).to_string());
                }
                copied => return Ok(copied.map(|()| LeftOut { upto, damage })?),
            }
        }
        Ok(LeftOut { upto: self.last, damage })
    }

    /// Writes a checkpoint where the history begins to fit, and copies what follows. Returns its last command.
    fn copy_after_floor(&mut self, floor: Index) -> Result<Index, ToolError> {
        if floor >= self.last {
            return Ok(self.last);
        }
        let started = Replay::before(&self.found.series, &self.run, Some(Fixed::Index(floor)))?;
        let Some(mut replay) = started else { return Ok(self.last) };
        replay.go(Some(Bound::Index(floor)))?;
        self.clear()?;
        let store = CheckpointStore::new(self.checkpoints.clone(), 1);
        let file = store.write(&replay.into_checkpoint())?;
        self.copy_after(file.index, file.raft_index.next())?;
        Ok(file.index)
    }

    fn copy_after_start(&mut self, start: Option<&Base>) -> Result<(), BackupError> {
        self.clear()?;
        let Some(base) = start else { return self.copy_after(Index(0), RaftIndex(0)) };
        self.found.series.keep_base_in(base, &self.checkpoints)?;
        self.copy_after(base.index, base.next)
    }

    /// Copies the log after a state with the command `first`, which the entry `next` follows, and the bases in it.
    fn copy_after(&mut self, first: Index, next: RaftIndex) -> Result<(), BackupError> {
        let series = &self.found.series;
        let mut bases = self.bases_after(first).into_iter().peekable();
        let mut parts = Parts::after(series, &self.run, first, next);
        // The part that is being written, if only some entries of those that were fetched are needed.
        let mut open: Option<PartWriter> = None;
        self.copied = first;
        loop {
            let end_of_part =
                self.run.parts_after(self.copied).first().map_or(self.last, |it| it.last);
            while let Some(base) = bases.next_if(|base| base.index < end_of_part) {
                match series.keep_base_in(&base, &self.checkpoints) {
                    Err(error) if error.is_fault_of_file() => {
                        tracing::warn!("skipping a checkpoint: {error}");
                    }
                    kept => kept?,
                }
            }

            let Some((part, from)) = parts.next_part()? else { break };
            let last = part.file.last();
            let is_cut = self.cut.is_some() && last >= self.last;
            if open.is_none() && from == part.file.entries().start && !is_cut {
                part.verify()?;
                part.keep_in(&self.archive)?;
                self.copied = last;
                continue;
            }
            let writer = match &mut open {
                Some(writer) => writer,
                None => open.insert(PartWriter::create(&series.drafts, self.copied)?),
            };
            if self.push_entries(writer, part, from)? {
                break;
            }
            // A file needs a command, so the entries between the last command and the cut join this one.
            if let Some(writer) = open.take_if(|_| last > self.copied && !is_cut) {
                writer.finish()?.keep_in(&self.archive)?;
                self.copied = last;
            }
        }
        if let Some(writer) = open {
            writer.finish()?.keep_in(&self.archive)?;
        }
        sync_dir(&self.archive)?;
        Ok(sync_dir(&self.checkpoints)?)
    }

    /// Appends the entries of a part from one on. Returns whether it has reached the cut.
    fn push_entries(
        &self,
        writer: &mut PartWriter,
        part: LocalPart,
        from: RaftIndex,
    ) -> Result<bool, BackupError> {
        for entry in part.into_entries(from) {
            let entry = entry?;
            if let Some(cut) = self.cut.as_ref().filter(|cut| cut.entry == entry.id.index) {
                let payload = cut.payload.as_ref().unwrap_or(&entry.payload).clone();
                writer.push(&Entry { id: entry.id, payload })?;
                return Ok(true);
            }
            writer.push(&entry)?;
        }
        Ok(false)
    }

    /// Returns the bases that the new machine gets besides its first one.
    fn bases_after(&self, first: Index) -> Vec<Base> {
        let is_within = |base: &&Base| first < base.index && base.index < self.last;
        self.run.bases.iter().filter(is_within).cloned().collect()
    }

    /// Removes what an earlier attempt has copied.
    fn clear(&self) -> Result<(), IoError> {
        if_found(fs::remove_dir_all(self.dir)).map_err(IoError::at("remove", self.dir))?;
        for dir in [&self.archive, &self.checkpoints] {
            fs::create_dir_all(dir).map_err(IoError::at("create", dir))?;
        }
        Ok(())
    }
}
