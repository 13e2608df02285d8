//! The plan: the share of each pool, which follows from the memory and the cores of the machine. Sizes are in bytes.

const MIB: u64 = 1 << 20;

/// A smaller machine has the pools of this size, except for its data.
pub(super) const MIN_MEMORY: u64 = 256 * MIB;

/// What a worker takes besides its cache of the allocator: mostly its stack.
const WORKER_BYTES: u64 = 3 * MIB;

/// About what that cache takes with one block of each size.
const CACHE_ROW_BYTES: u64 = 32 << 10;

/// What a thread takes while it hashes a password. Half of it stays unused, but `ulimit` counts all.
const HASHER_BYTES: u64 = 42 * MIB;

/// The memory that one change takes until its event is in a file, besides its key and its values.
pub const CHANGE_BYTES: u64 = 512;

/// How many copies of a large command a machine has at once: in messages, the log, the state, its files and
/// their caches. With values of 50 MiB, eleven were measured.
pub const COMMAND_COPIES: u64 = 12;

/// Returns the memory that one write may take on a machine that has room for so much data. It is lent by the
/// copies of that data. No request within the default limits takes more than the minimum.
pub fn room_for_write(capacity: u64) -> u64 {
    capacity.max(128 * MIB)
}

/// Returns how many small blocks of each size a thread keeps for itself, on a machine with this memory. What a batch
/// frees beyond them passes through the lock of the allocator.
pub fn cached_blocks(total: u64) -> u64 {
    (total / (16 * MIB)).clamp(128, 1024)
}

/// A use of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// Code, threads, the hashing of passwords, connections, and the cache of the log.
    Program,
    /// The keys and values: the footprint.
    Data,
    /// Earlier or other versions of them, which checkpoints, readers, replays and staged reverts hold.
    Copies,
    /// Large reads, and reads of the past.
    Reads,
    /// Commands that wait to be proposed.
    Writes,
    /// Results that are kept for retries.
    Retries,
    /// The watch ring.
    Ring,
    /// Events that are not in a file yet.
    PendingEvents,
    /// Decoded blocks of events.
    Blocks,
    /// Bodies of requests.
    Requests,
    /// The data of HTTP/2 requests that wait for those. That of HTTP/1 stays with the system.
    WaitingRequests,
    /// Encoded responses that are not sent yet.
    Responses,
    /// Watches of etcd v3.
    Watches,
    /// Events that were read for watches.
    WatchEvents,
    /// Those of them that are too large for any number of watches.
    LargeEvents,
    /// Recent commits, for the responses to writes and for streams of commits.
    Commits,
}

impl Pool {
    /// All pools, with their names in metrics.
    pub const ALL: [(Self, &str); 16] = [
        (Self::Program, "program"),
        (Self::Data, "data"),
        (Self::Copies, "copies"),
        (Self::Reads, "reads"),
        (Self::Writes, "writes"),
        (Self::Retries, "retries"),
        (Self::Ring, "ring"),
        (Self::PendingEvents, "pending_events"),
        (Self::Blocks, "blocks"),
        (Self::Requests, "requests"),
        (Self::WaitingRequests, "waiting_requests"),
        (Self::Responses, "responses"),
        (Self::Watches, "watches"),
        (Self::WatchEvents, "watch_events"),
        (Self::LargeEvents, "large_events"),
        (Self::Commits, "commits"),
    ];
}

/// How the memory of a machine is divided.
#[derive(Clone, Copy, Debug)]
pub struct MemoryPlan {
    total: u64,
    shares: [u64; Pool::ALL.len()],
    workers: usize,
    hashers: usize,
}

impl MemoryPlan {
    /// The share of [`Pool::Writes`], which the queue of the proposer divides.
    pub const WRITE_BYTES: usize = 40 << 20;

    /// Divides the memory of a machine with one or two cores.
    pub fn of(total: u64) -> Self {
        let memory = total.max(MIN_MEMORY);
        // Twenty of these are an eighth of the memory, or what a small machine has left.
        let unit = (memory / 8).max(80 * MIB) / 20;
        let mut shares = Pool::ALL.map(|(pool, _)| match pool {
            Pool::Program => 40 * MIB,
            Pool::Data => (total.saturating_sub(192 * MIB) / 2).max(total / 8),
            Pool::Copies | Pool::LargeEvents => 0,
            Pool::Reads => 3 * unit,
            Pool::Writes => Self::WRITE_BYTES as u64,
            Pool::Retries => etcd_projections::Requests::MAX_BYTES as u64,
            Pool::Ring => (3 * unit).min(etcd_projections::WatchRing::MAX_BYTES as u64),
            Pool::PendingEvents => (4 * unit).min(64 * MIB),
            Pool::Blocks => (3 * unit).min(32 * MIB),
            Pool::Requests => 2 * unit,
            Pool::WaitingRequests | Pool::Watches => unit,
            Pool::Responses | Pool::WatchEvents | Pool::Commits => unit.min(64 * MIB),
        });
        shares[Pool::Copies as usize] = memory - shares.iter().sum::<u64>();
        Self { total, shares, workers: 1, hashers: 1 }
    }

    /// Divides the memory of a machine with any number of cores. Further threads of each kind get at most a 32nd
    /// of it, at the cost of [`Pool::Copies`]. So the data limit does not depend on the cores. `workers` replaces their default number.
    pub(crate) fn with_cores(total: u64, cores: usize, workers: Option<usize>) -> Self {
        let mut plan = Self::of(total);
        let mut add_threads = |wanted: usize, bytes_of_each: u64| {
            let fitting = usize::try_from(total / 32 / bytes_of_each).unwrap_or(usize::MAX);
            let further = wanted.saturating_sub(1).min(fitting);
            plan.shares[Pool::Program as usize] += further as u64 * bytes_of_each;
            plan.shares[Pool::Copies as usize] -= further as u64 * bytes_of_each;
            1 + further
        };
        let worker_bytes = WORKER_BYTES + cached_blocks(total) * CACHE_ROW_BYTES;
        plan.workers = add_threads(workers.unwrap_or(cores.div_ceil(2)), worker_bytes);
        plan.hashers = add_threads(cores / 2, HASHER_BYTES);
        plan
    }

    /// Returns how many threads serve requests: by default one for two cores. The rest is for the writer of the log, the
    /// network stack of the kernel, and replays. With a worker for each core, requests move between cores, which costs
    /// a fifth of the write throughput on two cores.
    pub fn workers(&self) -> usize {
        self.workers
    }

    /// Returns how many threads hash passwords. At least half of the cores remain for other work.
    pub fn hashers(&self) -> usize {
        self.hashers
    }

    /// Returns the memory of the machine.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns how many threads may block. Each has a stack of 2 MiB, which `ulimit` counts in full, and a busy
    /// machine would start hundreds. A response that waits for its client has a thread of its own, which its hold counts.
    pub fn blocking_threads(&self) -> usize {
        usize::try_from(self.total / (16 * MIB)).unwrap_or(usize::MAX).clamp(48, 512)
    }

    /// Returns how many of them may read old events for watches.
    pub fn event_readers(&self) -> usize {
        (self.blocking_threads() / 6).min(32)
    }

    /// Returns what a pool has for itself.
    pub fn share(&self, pool: Pool) -> u64 {
        self.shares[pool as usize]
    }

    /// Returns the most that a pool gets with what it borrows. Only readers can be ended, so the others must
    /// leave some memory for data that is written later.
    pub(super) fn max(&self, pool: Pool) -> u64 {
        let memory = self.total.max(MIN_MEMORY);
        match pool {
            Pool::Reads => u64::MAX,
            Pool::Requests => memory / 4,
            Pool::WaitingRequests | Pool::Watches => memory / 8,
            Pool::Responses => (memory / 16).clamp(64 * MIB, 1024 * MIB),
            // Reading a large event takes several times its size, which no pool counts.
            Pool::LargeEvents => (memory / 8).min(256 * MIB),
            Pool::WatchEvents | Pool::Commits => 256 * MIB,
            _ => self.share(pool),
        }
    }
}
