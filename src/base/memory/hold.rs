//! Holds: the memory of one reader. Sizes are in bytes.
//!
//! A reader *reserves* what it allocates. It also *pins* memory without allocating any: its keys are shared with
//! the current state at first, but each value that is overwritten then stays in memory for the reader alone.
//! Applying never waits for a reader, so the readers that hold most are ended when the memory runs out.
//!
//! A reader that must not wait has an *allowance*: up to that size, it gets memory even if there is none, and is not
//! ended.

use std::sync::{Arc, Mutex, Weak};

use etcd_log::Revision;
use etcd_projections::{Commit, KeyChange, KeyTree};
use tokio::sync::watch;

use super::ledger::{Memory, Reservation};
use super::plan::Pool;
use crate::util::lock::lock;

/// What a change copies of a shared tree at most, and what a tree takes for each key.
const COPIED_NODE_BYTES: u64 = 1024;
const TREE_BYTES_PER_KEY: u64 = 128;

/// The size by which a reservation grows at least.
const STEP_BYTES: u64 = 256 << 10;

/// Ending a reader that holds less would gain nothing.
const MIN_ENDED_BYTES: u64 = Hold::BASE_BYTES as u64 + (1 << 20);

/// The memory of a reader, which is in use until all clones are dropped. The default counts nothing, and never ends.
#[derive(Clone, Debug, Default)]
pub struct Hold(Option<Arc<Holder>>);

/// A reader needs more memory than there is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// What it needs in all, so far.
    pub needed: u64,
    /// The most that it may wait for: usually what it could get if it were alone.
    pub max: u64,
}

/// The holds of a machine.
#[derive(Debug, Default)]
pub(super) struct Holders(Mutex<Vec<Weak<Holder>>>);

#[derive(Debug)]
struct Holder {
    memory: Memory,
    /// Values up to this revision are its own.
    revision: Revision,
    /// Whether it has to end; `None` if it cannot.
    end: Option<watch::Sender<bool>>,
    allowance: Option<u64>,
    held: Mutex<Held>,
}

#[derive(Debug)]
struct Held {
    reserved: Reservation,
    /// How much of that is in use.
    used: u64,
    pinned: Reservation,
    values: Pinned,
    nodes: Pinned,
}

/// A size that grows up to a limit.
#[derive(Clone, Copy, Debug)]
struct Pinned {
    bytes: u64,
    max: u64,
}

impl Holder {
    fn is_allowed(&self, bytes: u64) -> bool {
        self.allowance.is_some_and(|allowance| bytes <= allowance)
    }
}

impl Held {
    fn pin(&mut self, values: u64, nodes: u64) {
        for (pinned, bytes) in [(&mut self.values, values), (&mut self.nodes, nodes)] {
            pinned.bytes = pinned.bytes.saturating_add(bytes).min(pinned.max);
        }
        self.pinned.set(self.values.bytes + self.nodes.bytes);
    }
}

impl Memory {
    /// Registers a reader of some keys, with what it has reserved.
    pub fn hold(&self, keys: &KeyTree, reserved: Reservation) -> Hold {
        self.register(keys, reserved, Some(watch::Sender::default()), None)
    }

    /// Registers a reader of some keys that has an allowance.
    pub fn hold_with_allowance(&self, keys: &KeyTree, allowance: u64) -> Hold {
        let reserved = self.take(Pool::Reads, Hold::BASE_BYTES);
        self.register(keys, reserved, Some(watch::Sender::default()), Some(allowance))
    }

    /// Registers keys that a checkpoint is written from. That cannot be ended.
    pub fn hold_for_checkpoint(&self, keys: &KeyTree) -> Hold {
        self.register(keys, self.take(Pool::Reads, 0), None, None)
    }

    fn register(
        &self,
        keys: &KeyTree,
        reserved: Reservation,
        end: Option<watch::Sender<bool>>,
        allowance: Option<u64>,
    ) -> Hold {
        let nodes = keys.len() as u64 * TREE_BYTES_PER_KEY;
        let held = Held {
            used: reserved.bytes().min(Hold::BASE_BYTES as u64),
            reserved,
            pinned: self.take(Pool::Copies, 0),
            values: Pinned { bytes: 0, max: self.used(Pool::Data).saturating_sub(nodes) },
            nodes: Pinned { bytes: 0, max: nodes },
        };
        let (memory, revision) = (self.clone(), keys.revision());
        let holder = Arc::new(Holder { memory, revision, end, allowance, held: held.into() });
        let mut all = lock(&self.0.holders.0);
        all.retain(|holder| holder.strong_count() > 0);
        all.push(Arc::downgrade(&holder));
        Hold(Some(holder))
    }

    /// Counts what the readers pin after these commits, and ends some if that is too much.
    pub fn note_commits<'c>(&self, commits: &(impl Iterator<Item = &'c Commit> + Clone)) {
        self.pin(|revision| {
            let changes = commits.clone().flat_map(|commit| &commit.changes);
            let is_own = |change: &&KeyChange| change.revisions().replaced.modified <= revision;
            let replaced = changes.filter(is_own).filter_map(|it| it.event().change.prev());
            let values: usize = replaced.map(etcd_log::Value::len).sum();
            let count: usize = commits.clone().map(|commit| commit.changes.len().max(1)).sum();
            (values as u64, count as u64 * COPIED_NODE_BYTES)
        });
    }

    /// As [`Self::note_commits`], for a state that has replaced the current one.
    pub fn note_other_state(&self) {
        self.pin(|_| (u64::MAX, u64::MAX));
    }

    /// Adds the values and the nodes that a reader of a revision pins.
    fn pin(&self, pinned: impl Fn(Revision) -> (u64, u64)) {
        let holders = self.holders();
        for holder in &holders {
            let (values, nodes) = pinned(holder.revision);
            lock(&holder.held).pin(values, nodes);
        }
        self.make_room(&holders);
    }

    fn holders(&self) -> Vec<Arc<Holder>> {
        let mut all = lock(&self.0.holders.0);
        if all.is_empty() {
            return Vec::new();
        }
        all.retain(|holder| holder.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    /// Ends the readers that hold most, until the rest fits.
    fn make_room(&self, holders: &[Arc<Holder>]) {
        if holders.is_empty() || !self.is_overdrawn() {
            return;
        }
        let sizes = holders.iter().filter_map(|holder| {
            let (end, held) = (holder.end.as_ref()?, lock(&holder.held));
            let bytes = held.reserved.bytes() + held.pinned.bytes();
            (!holder.is_allowed(bytes)).then(|| (*end.borrow(), bytes, end))
        });
        let mut sizes: Vec<_> = sizes.filter(|(_, bytes, _)| *bytes >= MIN_ENDED_BYTES).collect();
        // Those that are ending already come first.
        sizes.sort_by_key(|(is_ending, bytes, _)| std::cmp::Reverse((*is_ending, *bytes)));
        let mut spare = self.spare();
        for (is_ending, bytes, end) in sizes {
            if spare < 0 && !is_ending {
                tracing::info!("ending a response that holds {} MiB: no memory left", bytes >> 20);
                end.send_replace(true);
            }
            spare += bytes.cast_signed();
        }
    }
}

impl Hold {
    /// What each large read has for its buffers, and for the values that it reads ahead.
    pub const BASE_BYTES: usize = 3 << 20;

    /// Reserves memory that the reader is about to use.
    ///
    /// # Errors
    ///
    /// If it does not fit. The reader then has to drop what it holds before it waits: others may wait for that.
    pub fn add(&self, bytes: usize) -> Result<(), Shortage> {
        let Some(holder) = &self.0 else { return Ok(()) };
        let mut held = lock(&holder.held);
        let needed = held.used + bytes as u64;
        let missing = needed.saturating_sub(held.reserved.bytes());
        let reserved = &mut held.reserved;
        if missing > 0 && !reserved.try_add(missing.max(STEP_BYTES)) && !reserved.try_add(missing) {
            if !holder.is_allowed(needed) {
                let max = holder.allowance.unwrap_or_else(|| holder.memory.max_read());
                return Err(Shortage { needed, max });
            }
            reserved.set(needed);
        }
        held.used = needed;
        Ok(())
    }

    /// Counts memory that the reader uses already. This may end it, or other readers.
    pub fn take(&self, bytes: usize) {
        let Some(holder) = &self.0 else { return };
        {
            let mut held = lock(&holder.held);
            held.used += bytes as u64;
            let reserved = held.reserved.bytes().max(held.used);
            held.reserved.set(reserved);
        }
        holder.memory.make_room(&holder.memory.holders());
    }

    /// Returns memory that the reader no longer uses, and any that it has reserved in advance.
    pub fn release(&self, bytes: usize) {
        let Some(holder) = &self.0 else { return };
        let mut held = lock(&holder.held);
        let used = held.used.saturating_sub(bytes as u64);
        held.used = used;
        held.reserved.set(used);
    }

    /// Notes that the reader no longer uses some memory. It stays reserved.
    pub fn forget(&self, bytes: usize) {
        if let Some(holder) = &self.0 {
            let mut held = lock(&holder.held);
            held.used = held.used.saturating_sub(bytes as u64);
        }
    }

    /// Returns the shortage of another reader that must not drop this one.
    pub fn beside(&self, shortage: Shortage) -> Shortage {
        let used = self.0.as_ref().map_or(0, |holder| lock(&holder.held).used);
        Shortage { max: shortage.max.saturating_sub(used), ..shortage }
    }

    /// Takes over the values that another reader pins, and what it has added to its base.
    pub fn absorb(&self, other: &Self) {
        let (Some(own), Some(holder)) = (&self.0, &other.0) else { return };
        let (used, values) = {
            let held = lock(&holder.held);
            (held.used, held.values)
        };
        other.release(usize::MAX);
        other.keep_only(0);
        {
            let mut held = lock(&own.held);
            held.values.max += values.max;
            held.pin(values.bytes, 0);
        }
        self.take(usize::try_from(used).unwrap_or(usize::MAX).saturating_sub(Self::BASE_BYTES));
    }

    /// Notes that the reader has dropped its keys, except for values of this size.
    pub fn keep_only(&self, value_bytes: usize) {
        let Some(holder) = &self.0 else { return };
        self.release(0);
        let mut held = lock(&holder.held);
        held.values.max = held.values.max.min(value_bytes as u64);
        held.nodes.max = 0;
        held.pin(0, 0);
    }

    /// Reserves memory that only makes a reader faster: up to `max`, and a small part of what is free.
    pub fn extra(&self, max: usize) -> Option<Reservation> {
        let memory = &self.0.as_ref()?.memory;
        let part = usize::try_from(memory.room(Pool::Reads) / 8).unwrap_or(usize::MAX);
        memory.try_reserve(Pool::Reads, part.min(max))
    }

    /// Waits until the reader has to drop what it holds.
    pub async fn ended(&self) {
        match self.0.as_ref().and_then(|holder| holder.end.as_ref()) {
            Some(end) => drop(end.subscribe().wait_for(|is_ended| *is_ended).await),
            None => std::future::pending().await,
        }
    }

    /// Runs some work of the reader; `None` if the reader is ended first.
    pub async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.ended() => None,
            done = work => Some(done),
        }
    }
}
