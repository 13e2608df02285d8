//! The cache of decoded blocks: readers of the same events decode each block once.
//!
//! A block that is being decoded is in the cache already, so other readers wait for it. The least
//! recently used blocks are evicted when the cache is full, and all once nothing reads them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, OnceLock};

use super::decoded::DecodedBlock;
use crate::memory::{Memory, Pool};
use crate::util::lock::lock;

/// The approximate limit on a large machine, in bytes.
const MAX_BYTES: usize = 32 << 20;

/// Whether a read goes through the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caching {
    Use,
    /// For background work, which reads each block once.
    Bypass,
}

/// The id of a file, and the offset of a block in it.
pub(super) type BlockId = (u64, u64);

/// A block once it is decoded; `None` if it cannot be read.
type Slot = Arc<OnceLock<Option<Arc<DecodedBlock>>>>;

/// The decoded blocks.
#[derive(Debug, Default)]
pub(super) struct BlockCache {
    shared: Mutex<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    blocks: HashMap<BlockId, Cached>,
    /// The blocks by their last use.
    by_use: BTreeMap<u64, BlockId>,
    /// The number of uses so far.
    uses: u64,
    /// That number at the last call of `evict_unused`.
    swept: u64,
    bytes: usize,
    memory: Option<Memory>,
    #[cfg(test)]
    misses: usize,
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
        lock(&self.shared).memory = Some(memory.clone());
    }

    /// Returns whether a block is cached, or being decoded.
    pub(super) fn contains(&self, id: BlockId) -> bool {
        lock(&self.shared).blocks.contains_key(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.shared).blocks.is_empty()
    }

    /// Returns a block, and decodes it if it is not cached.
    pub(super) fn get(
        &self,
        id: BlockId,
        decode: impl FnOnce() -> Option<Arc<DecodedBlock>>,
    ) -> Option<Arc<DecodedBlock>> {
        let slot = lock(&self.shared).touch(id);
        let fill = || {
            let block = decode();
            let bytes = block.as_ref().map(|block| block.size());
            lock(&self.shared).filled(id, bytes);
            block
        };
        slot.get_or_init(fill).clone()
    }

    /// Evicts the blocks that were not used since the last call.
    pub(super) fn evict_unused(&self) {
        let mut shared = lock(&self.shared);
        let swept = shared.swept;
        shared.swept = shared.uses;
        while let Some((_, id)) = shared.by_use.first_key_value().filter(|it| *it.0 <= swept) {
            let id = *id;
            shared.evict(id);
        }
    }

    /// Returns the number of blocks that were decoded for the cache.
    #[cfg(test)]
    pub(super) fn misses(&self) -> usize {
        lock(&self.shared).misses
    }
}

impl Shared {
    fn touch(&mut self, id: BlockId) -> Slot {
        self.uses += 1;
        let cached = self.blocks.entry(id).or_default();
        self.by_use.remove(&std::mem::replace(&mut cached.used, self.uses));
        self.by_use.insert(self.uses, id);
        Arc::clone(&cached.slot)
    }

    /// Counts a decoded block of some size, or forgets one that cannot be read.
    fn filled(&mut self, id: BlockId, bytes: Option<usize>) {
        #[cfg(test)]
        {
            self.misses += 1;
        }
        let (Some(bytes), Some(cached)) = (bytes, self.blocks.get_mut(&id)) else {
            return self.evict(id);
        };
        let replaced = std::mem::replace(&mut cached.bytes, bytes);
        self.set_bytes(self.bytes + bytes - replaced);
        let max = self.memory.as_ref().map_or(MAX_BYTES, |memory| memory.share(Pool::Blocks));
        while let Some(oldest) = self.by_use.values().next().filter(|_| self.bytes > max) {
            self.evict(*oldest);
        }
    }

    fn evict(&mut self, id: BlockId) {
        if let Some(cached) = self.blocks.remove(&id) {
            self.by_use.remove(&cached.used);
            self.set_bytes(self.bytes - cached.bytes);
        }
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        if let Some(memory) = &self.memory {
            memory.measure(Pool::Blocks, bytes as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, KeyPath, LogTime};
    use etcd_projections::Position;

    use super::*;
    use crate::storage::events::encoding::encode;
    use crate::storage::events::fixtures::{history, stored};

    #[test]
    fn cache_is_limited_and_emptied_when_unused() {
        let (key, value) = (KeyPath::clean("/a").unwrap(), "v".repeat(1 << 20).into());
        let log = [Batch::new(LogTime(1), vec![Command::Set { key, value, ttl: None }])];
        let (mut raw, mut before) = (Vec::new(), Position::default());
        for record in stored(&history(&log)) {
            encode(&mut raw, std::mem::replace(&mut before, record.position), &record, None);
        }
        let block = Arc::new(DecodedBlock::new(raw, Position::default()).unwrap());
        let cache = BlockCache::default();
        let get = |offset| cache.get((0, offset), || Some(Arc::clone(&block))).unwrap();
        for offset in 0..100 {
            get(offset);
            get(0);
        }
        let cached: Vec<_> = (0..100).filter(|offset| cache.contains((0, *offset))).collect();
        assert_eq!(cached, [0].into_iter().chain(70..100).collect::<Vec<_>>());
        assert_eq!(cache.misses(), 100);
        cache.evict_unused();
        get(99);
        cache.evict_unused();
        assert!(cache.contains((0, 99)) && !cache.contains((0, 0)));
        cache.evict_unused();
        assert!(cache.is_empty());
    }
}
