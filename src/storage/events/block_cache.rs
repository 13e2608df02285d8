//! The cache of decoded blocks: readers of the same events decode each block once.
//!
//! A block that is being decoded is in the cache already, so other readers wait for it. The least
//! recently used blocks are evicted when the cache is full, and all once nothing reads them.
//!
//! Reading one old key visits three blocks, and takes a value from only one. The cache keeps the outlines of
//! the others, so their values displace nothing. Outlines save as much work in far less memory, so they are
//! not evicted while they take less than a quarter of the cache.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, OnceLock};

use etcd_base::memory::{Memory, Pool};
use etcd_base::util::lock::lock;

use super::decoded::DecodedBlock;

/// The approximate limit on a large machine, in bytes.
const MAX_BYTES: usize = 32 << 20;

/// What the cache keeps of a block that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Caching {
    Whole,
    /// For searches: the values that the block sets may be [left empty](DecodedBlock::into_outline).
    Outline,
    /// For background work, which reads each block once.
    Bypass,
}

/// The id of a file, and the offset of a block in it.
pub(super) type BlockId = (u64, u64);

/// A block, and what is kept of it.
type EntryId = (BlockId, Caching);

/// A block once it is decoded; `None` if it cannot be read.
type Slot = Arc<OnceLock<Option<Arc<DecodedBlock>>>>;

/// The decoded blocks.
#[derive(Debug, Default)]
pub(super) struct BlockCache {
    state: Mutex<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    blocks: HashMap<EntryId, Cached>,
    whole: Kept,
    outlines: Kept,
    /// The number of uses so far.
    uses: u64,
    /// That number at the last call of `evict_unused`.
    swept: u64,
    memory: Option<Memory>,
    #[cfg(any(test, feature = "test-kits"))]
    misses: usize,
}

/// The entries of one kind.
#[derive(Debug, Default)]
struct Kept {
    /// By their last use.
    by_use: BTreeMap<u64, EntryId>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Cached {
    slot: Slot,
    used: u64,
    bytes: usize,
}

impl BlockCache {
    /// Keeps to its pool, and counts there.
    pub(super) fn use_memory(&self, memory: &Memory) {
        lock(&self.state).memory = Some(memory.clone());
    }

    /// Returns whether a block is cached, or being decoded.
    pub(super) fn contains(&self, id: BlockId, caching: Caching) -> bool {
        lock(&self.state).find(id, caching).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.state).blocks.is_empty()
    }

    /// Returns a block, and decodes it if it is not cached.
    pub(super) fn get(
        &self,
        id: BlockId,
        caching: Caching,
        decode: impl Fn() -> Option<DecodedBlock>,
    ) -> Option<Arc<DecodedBlock>> {
        let (entry, slot) = {
            let mut state = lock(&self.state);
            // In this order, since an outline is completed without the lock.
            let pending = state.pending_outline(id);
            let entry = state.find(id, caching).or(pending).unwrap_or((id, caching));
            (entry, state.touch(entry))
        };
        let fill = || {
            let is_outline = entry.1 == Caching::Outline;
            let block =
                decode().map(|it| Arc::new(if is_outline { it.into_outline() } else { it }));
            let bytes = block.as_ref().map(|block| block.size());
            lock(&self.state).filled(entry, bytes);
            block
        };
        let block = slot.get_or_init(fill).clone()?;
        if caching == Caching::Whole && !block.is_whole() {
            return self.get(id, caching, decode);
        }
        Some(block)
    }

    /// Evicts the blocks that were not used since the last call.
    pub(super) fn evict_unused(&self) {
        let mut state = lock(&self.state);
        let swept = state.swept;
        state.swept = state.uses;
        while let Some((_, id)) = state.oldest(true).filter(|(used, _)| *used <= swept) {
            state.evict(id);
        }
        state.measure();
    }

    /// Returns the number of blocks that were decoded for the cache.
    #[cfg(any(test, feature = "test-kits"))]
    pub(super) fn misses(&self) -> usize {
        lock(&self.state).misses
    }
}

impl CacheState {
    /// Returns the entry that serves a reader. A whole block serves all, as does an outline that lacks nothing.
    fn find(&self, id: BlockId, caching: Caching) -> Option<EntryId> {
        let is_whole =
            |cached: &Cached| matches!(cached.slot.get(), Some(Some(it)) if it.is_whole());
        let serves = |kept| {
            let cached = self.blocks.get(&(id, kept));
            cached.is_some_and(|it| kept == caching || kept == Caching::Whole || is_whole(it))
        };
        [Caching::Outline, Caching::Whole].into_iter().find(|it| serves(*it)).map(|it| (id, it))
    }

    /// Returns an outline that is being decoded. It may turn out to lack nothing.
    fn pending_outline(&self, id: BlockId) -> Option<EntryId> {
        let entry = (id, Caching::Outline);
        self.blocks.get(&entry)?.slot.get().is_none().then_some(entry)
    }

    fn kept(&mut self, (_, caching): EntryId) -> &mut Kept {
        if caching == Caching::Outline { &mut self.outlines } else { &mut self.whole }
    }

    fn bytes(&self) -> usize {
        self.whole.bytes + self.outlines.bytes
    }

    /// Returns the entry that was not used for longest, with its last use.
    fn oldest(&self, may_be_outline: bool) -> Option<(u64, EntryId)> {
        let outline = self.outlines.by_use.first_key_value().filter(|_| may_be_outline);
        let firsts = outline.into_iter().chain(self.whole.by_use.first_key_value());
        firsts.map(|(used, id)| (*used, *id)).min_by_key(|(used, _)| *used)
    }

    fn touch(&mut self, id: EntryId) -> Slot {
        self.uses += 1;
        let (now, cached) = (self.uses, self.blocks.entry(id).or_default());
        let (before, slot) = (std::mem::replace(&mut cached.used, now), Arc::clone(&cached.slot));
        let by_use = &mut self.kept(id).by_use;
        by_use.remove(&before);
        by_use.insert(now, id);
        slot
    }

    /// Counts a decoded block of some size, or forgets one that cannot be read.
    fn filled(&mut self, id: EntryId, bytes: Option<usize>) {
        #[cfg(any(test, feature = "test-kits"))]
        {
            self.misses += 1;
        }
        if let (Some(bytes), Some(cached)) = (bytes, self.blocks.get_mut(&id)) {
            let replaced = std::mem::replace(&mut cached.bytes, bytes);
            let kept = self.kept(id);
            kept.bytes = kept.bytes + bytes - replaced;
        } else {
            self.evict(id);
        }
        let max = self.memory.as_ref().map_or(MAX_BYTES, |memory| memory.share(Pool::Blocks));
        while self.bytes() > max
            && let Some((_, oldest)) = self.oldest(self.outlines.bytes > max / 4)
        {
            self.evict(oldest);
        }
        self.measure();
    }

    fn evict(&mut self, id: EntryId) {
        if let Some(cached) = self.blocks.remove(&id) {
            let kept = self.kept(id);
            kept.by_use.remove(&cached.used);
            kept.bytes -= cached.bytes;
        }
    }

    fn measure(&self) {
        if let Some(memory) = &self.memory {
            memory.measure(Pool::Blocks, self.bytes() as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use etcd_log::{Batch, Command, KeyPath, LogTime};
    use etcd_projections::Position;

    use super::*;
    use crate::events::encoding::encode;
    use crate::events::fixtures::{history, stored};

    /// Returns a block that sets a value of this size.
    fn decode(bytes: usize) -> Option<DecodedBlock> {
        let (key, value) = (KeyPath::clean("/a").unwrap(), "v".repeat(bytes).into());
        let log = [Batch::new(LogTime(1), vec![Command::Set { key, value, ttl: None }])];
        let (mut raw, mut before) = (Vec::new(), Position::default());
        for record in stored(&history(&log)) {
            encode(&mut raw, std::mem::replace(&mut before, record.position), &record, None);
        }
        DecodedBlock::new(raw, Position::default()).ok()
    }

    /// Reads such a block. Returns the size of the value that it gets.
    fn read(cache: &BlockCache, offset: u64, caching: Caching, bytes: usize) -> usize {
        let block = cache.get((0, offset), caching, || decode(bytes)).unwrap();
        let at = block.heads().len() - 1;
        assert_eq!(block.key(at), b"/a");
        block.entry(at).value().unwrap().len()
    }

    #[test]
    fn cache_is_limited_and_emptied_when_unused() {
        let cache = BlockCache::default();
        let get = |offset| read(&cache, offset, Caching::Whole, 1 << 20);
        let contains = |offset| cache.contains((0, offset), Caching::Whole);
        for offset in 0..100 {
            get(offset);
            get(0);
        }
        let cached: Vec<_> = (0..100).filter(|offset| contains(*offset)).collect();
        assert_eq!(cached, [0].into_iter().chain(70..100).collect::<Vec<_>>());
        assert_eq!(cache.misses(), 100);
        cache.evict_unused();
        get(99);
        cache.evict_unused();
        assert!(contains(99) && !contains(0));
        cache.evict_unused();
        assert!(cache.is_empty());
    }

    #[test]
    fn searches_displace_no_values() {
        let cache = BlockCache::default();
        read(&cache, 0, Caching::Whole, 1 << 20);
        for offset in (1..100).chain(1..100) {
            assert_eq!(read(&cache, offset, Caching::Outline, 1 << 20), 0);
        }
        assert_eq!(read(&cache, 0, Caching::Outline, 1 << 20), 1 << 20);
        assert_eq!(cache.misses(), 100);
    }

    #[test]
    fn values_displace_outlines_only_beyond_their_share() {
        let cache = BlockCache::default();
        for offset in 0..100 {
            read(&cache, offset, Caching::Outline, 1 << 20);
            read(&cache, 100 + offset, Caching::Whole, 1 << 20);
        }
        assert!((0..100).all(|offset| cache.contains((0, offset), Caching::Outline)));
        lock(&cache.state).outlines.bytes += MAX_BYTES / 4;
        read(&cache, 200, Caching::Whole, 1 << 20);
        assert!(!cache.contains((0, 0), Caching::Outline));
    }

    #[test]
    fn outline_serves_a_reader_of_values_only_if_it_has_them() {
        for (bytes, misses) in [(100, 1), (100_000, 2)] {
            let cache = BlockCache::default();
            read(&cache, 0, Caching::Outline, bytes);
            assert_eq!((read(&cache, 0, Caching::Whole, bytes), cache.misses()), (bytes, misses));
        }
    }

    #[test]
    fn reader_of_values_waits_for_an_outline_that_may_have_them() {
        for (bytes, misses) in [(100, 1), (100_000, 2)] {
            let cache = BlockCache::default();
            thread::scope(|scope| {
                cache.get((0, 0), Caching::Outline, || {
                    scope.spawn(|| assert_eq!(read(&cache, 0, Caching::Whole, bytes), bytes));
                    while lock(&cache.state).uses < 2 {
                        thread::yield_now();
                    }
                    decode(bytes)
                });
            });
            assert_eq!(cache.misses(), misses);
        }
    }
}
