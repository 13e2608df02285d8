//! Reading blocks through the cache, and completing their records with the previous values that other
//! blocks hold. A block that cannot be read is logged and becomes a gap.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_log::{KeyPath, Value};
use etcd_projections::Position;

use super::block::BlockPlace;
use super::block_cache::Caching;
use super::decoded::DecodedBlock;
use super::file::{EventFile, FileFault};
use super::large_events::MIN_LARGE_BYTES;
use super::record::{Interest, Record};
use super::store::EventStore;
use super::value_ref::ValueRef;

/// A decoded block, and where it is from.
pub(super) struct OpenBlock {
    pub(super) file: EventFile,
    pub(super) place: BlockPlace,
    pub(super) decoded: Arc<DecodedBlock>,
}

impl EventStore {
    /// Decodes a block; `None` if it is damaged. Large blocks are decoded one at a time.
    pub(super) fn open_block(
        &self,
        file: &EventFile,
        place: &BlockPlace,
        caching: Caching,
    ) -> Option<OpenBlock> {
        let _turn =
            self.is_large_and_uncached(file, place, caching).then(|| lock(&self.large.decoding));
        let decode = || self.or_discard(file, place, file.decode(place));
        let decoded = match caching {
            Caching::Whole | Caching::Outline => {
                if self.cache.is_empty() {
                    self.note_upkeep();
                }
                self.cache.get((file.id(), place.offset), caching, decode)
            }
            Caching::Bypass => decode().map(Arc::new),
        };
        Some(OpenBlock { file: file.clone(), place: *place, decoded: decoded? })
    }

    fn is_large_and_uncached(
        &self,
        file: &EventFile,
        place: &BlockPlace,
        caching: Caching,
    ) -> bool {
        let is_cached =
            caching != Caching::Bypass && self.cache.contains((file.id(), place.offset), caching);
        !is_cached && file.raw_length(place).is_ok_and(|length| length >= MIN_LARGE_BYTES)
    }

    /// Decodes a block through the cache. If it is large, its reader first waits for a turn.
    fn open_in_turn<'t>(
        &self,
        file: &EventFile,
        place: &BlockPlace,
        turn: &'t Mutex<()>,
    ) -> Option<(Option<MutexGuard<'t, ()>>, OpenBlock)> {
        let early = self.is_large_and_uncached(file, place, Caching::Whole).then(|| lock(turn));
        let block = self.open_block(file, place, Caching::Whole)?;
        let late = || (block.decoded.size() >= MIN_LARGE_BYTES).then(|| lock(turn));
        Some((early.or_else(late), block))
    }

    /// Reads the records of interest between two positions from a block, each with the position before
    /// it; `None` if the block is damaged. The body is not read if the filter excludes their keys.
    pub(super) fn read(
        &self,
        file: &EventFile,
        place: &BlockPlace,
        interest: &Interest,
        between: Range<Position>,
    ) -> Option<Vec<(Position, Record)>> {
        if let Some(directory) = interest.directory()
            && !self.may_hold(file, place, directory, Caching::Whole)?
        {
            return Some(Vec::new());
        }
        let (_turn, block) = self.open_in_turn(file, place, &self.large.reading)?;
        let is_between = |at: &usize| {
            let position = block.decoded.heads()[*at].position;
            between.start < position && position <= between.end
        };
        let selected = block.decoded.select(interest).into_iter().filter(is_between);
        let needs_previous = !matches!(interest, Interest::Range { needs_previous: false, .. });
        let record = |at| self.record(&block, at, needs_previous).map(|it| self.large.share(it));
        selected.map(|at| Some((block.decoded.before(at), record(at)?))).collect()
    }

    /// Returns a record of a block; `None` if it is damaged, or its previous value is lost. Unless that
    /// is needed, it may be left empty.
    pub(super) fn record(
        &self,
        block: &OpenBlock,
        at: usize,
        needs_previous: bool,
    ) -> Option<Record> {
        let OpenBlock { file, place, decoded } = block;
        let entry = decoded.entry(at);
        let mut previous = (!needs_previous).then(|| "".into());
        if let Some(reference) = entry.previous().filter(|_| needs_previous) {
            // The second attempt finds a value that retention has moved meanwhile.
            previous = self.value(&reference).or_else(|| self.value(&reference));
            if previous.is_none() {
                let what = format!("the value of revision {} is lost", reference.revision.0);
                if self.discard_damaged(file, place, &file.damaged(place.offset, what)) {
                    self.files().stop_referring_to(reference.revision);
                }
                return None;
            }
        }
        let malformed = |_| file.damaged(place.offset, format!("cannot read record {at}"));
        self.or_discard(file, place, entry.record(previous).map_err(malformed))
    }

    /// Finds a value in the record that has set it; `None` if that is not stored.
    pub(super) fn value(&self, reference: &ValueRef) -> Option<Value> {
        let blocks = self.files().with_revision(reference.revision);
        blocks.iter().find_map(|(file, place)| {
            self.may_hold(file, place, &reference.key, Caching::Whole)
                .filter(|may_hold| *may_hold)?;
            let (_turn, OpenBlock { decoded, .. }) =
                self.open_in_turn(file, place, &self.large.referring)?;
            let heads = decoded.heads().iter().enumerate();
            let mut changes = heads.filter(|(at, head)| {
                head.revision == reference.revision && decoded.key(*at) == reference.key.as_bytes()
            });
            changes.find_map(|(at, _)| decoded.entry(at).value().filter(|it| reference.is_to(it)))
        })
    }

    /// Returns whether a block may have events at or below a key; `None` if it is damaged. One that its reader
    /// finds in the cache is searched faster than its filter is read.
    pub(super) fn may_hold(
        &self,
        file: &EventFile,
        place: &BlockPlace,
        key: &KeyPath,
        caching: Caching,
    ) -> Option<bool> {
        if self.cache.contains((file.id(), place.offset), caching) {
            return Some(true);
        }
        self.or_discard(file, place, file.may_hold(place, key))
    }

    fn or_discard<T>(
        &self,
        file: &EventFile,
        place: &BlockPlace,
        read: Result<T, FileFault>,
    ) -> Option<T> {
        read.map_err(|error| self.discard_damaged(file, place, &error)).ok()
    }

    /// Discards a block and the later ones in its file, which leaves a gap. Returns `false` if it was
    /// discarded already.
    pub(super) fn discard_damaged(
        &self,
        file: &EventFile,
        block: &BlockPlace,
        why: &FileFault,
    ) -> bool {
        let Some(cut) = self.files().cut(file, block) else { return false };
        tracing::warn!(
            "discarding damaged events, they will be restored from the log: {}",
            ErrorChain(why)
        );
        self.remove_dropped_runs();
        self.repair([cut]);
        true
    }
}
