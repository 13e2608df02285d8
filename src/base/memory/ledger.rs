//! The account of the memory: what each pool uses, and the reservations that wait. Sizes are in bytes.

use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use etcd_projections::State;
use tokio::sync::Notify;

use super::hold::Holders;
use super::limit::{cores, limit};
use super::plan::{MemoryPlan, Pool};
use crate::util::lock::lock;

/// What a replay takes for a key.
const REPLAYED_KEY_BYTES: u64 = 256;

/// What it takes for the values that it keeps in memory.
pub const REPLAYED_VALUE_BYTES: u64 = 12 << 20;

/// The memory of a machine. Clones share it.
#[derive(Clone, Debug)]
pub struct Memory(pub(super) Arc<Ledger>);

#[derive(Debug)]
pub(super) struct Ledger {
    plan: MemoryPlan,
    accounts: [Account; Pool::ALL.len()],
    /// The size of the staged changes of reverts, which count as copies.
    staged: AtomicU64,
    /// Held while a reservation is admitted.
    admission: Mutex<()>,
    /// The number of reservations that wait, and their signal.
    waiting: AtomicUsize,
    freed: Notify,
    pub(super) holders: Holders,
}

#[derive(Debug, Default)]
struct Account {
    used: AtomicU64,
    waiting: AtomicUsize,
    /// Held by the reservation that has waited longest.
    turn: tokio::sync::Mutex<()>,
}

/// Memory of a pool, which is in use until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    memory: Memory,
    pool: Pool,
    bytes: u64,
}

/// Counts a reservation as waiting.
struct Waiting<'l>(&'l AtomicUsize);

impl Memory {
    /// Returns the memory of this process, which wants so many workers, or the default number.
    pub fn with_workers(workers: Option<usize>) -> Self {
        Self::with_plan(MemoryPlan::with_cores(limit(), cores(), workers))
    }

    /// Returns the memory of a machine that has so much.
    pub fn of(total: u64) -> Self {
        Self::with_plan(MemoryPlan::of(total))
    }

    fn with_plan(plan: MemoryPlan) -> Self {
        Self(Arc::new(Ledger {
            plan,
            accounts: Default::default(),
            staged: AtomicU64::default(),
            admission: Mutex::default(),
            waiting: AtomicUsize::default(),
            freed: Notify::new(),
            holders: Holders::default(),
        }))
    }

    /// Returns how it is divided.
    pub fn plan(&self) -> &MemoryPlan {
        &self.0.plan
    }

    /// Returns the share of a pool, as a limit for a buffer.
    pub fn share(&self, pool: Pool) -> usize {
        usize::try_from(self.plan().share(pool)).unwrap_or(usize::MAX)
    }

    /// Returns what a pool uses.
    pub fn used(&self, pool: Pool) -> u64 {
        self.account(pool).used.load(SeqCst)
    }

    /// Returns whether more is in use than there is.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.spare() < 0
    }

    /// Returns how much more a pool can get at the moment.
    pub fn room(&self, pool: Pool) -> u64 {
        let (plan, used) = (self.plan(), self.used(pool));
        let own = plan.share(pool).saturating_sub(used);
        (own + self.spare().max(0).cast_unsigned()).min(plan.max(pool).saturating_sub(used))
    }

    /// Returns whether a reservation in a pool waits.
    pub fn is_awaited(&self, pool: Pool) -> bool {
        self.account(pool).waiting.load(SeqCst) > 0
    }

    /// Returns whether one waits, or would have to.
    pub fn is_exhausted(&self, pool: Pool) -> bool {
        self.is_awaited(pool) || self.room(pool) == 0
    }

    /// Returns the most that a read can get, if it is alone.
    pub fn max_read(&self) -> u64 {
        self.plan().share(Pool::Reads) + self.lendable()
    }

    /// The same, once the data has reached its limit.
    pub fn max_read_of_full_store(&self) -> usize {
        self.share(Pool::Reads).saturating_add(self.share(Pool::Copies))
    }

    /// Reserves memory whether it fits or not: for what exists already, or cannot wait.
    pub fn take(&self, pool: Pool, bytes: usize) -> Reservation {
        let mut reservation = Reservation { memory: self.clone(), pool, bytes: 0 };
        reservation.set(bytes as u64);
        reservation
    }

    /// Reserves memory if it fits. An empty pool takes a request or a response of any size, and none needs more
    /// than a quarter of its pool to be free: it would wait for all others.
    pub fn try_reserve(&self, pool: Pool, bytes: usize) -> Option<Reservation> {
        let _admission = lock(&self.0.admission);
        let is_alone = pool != Pool::Reads && self.used(pool) == 0;
        let needed = (bytes as u64).min(self.plan().max(pool) / 4);
        (is_alone || self.fits(pool, needed)).then(|| self.take(pool, bytes))
    }

    /// Waits for memory. What fits at once passes the reservations that wait; these get theirs in turn.
    pub async fn reserve(&self, pool: Pool, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(pool, bytes) {
            return reservation;
        }
        let _turn = self.account(pool).turn.lock().await;
        let _waiting = [&self.0.waiting, &self.account(pool).waiting].map(Waiting::begin);
        loop {
            let mut freed = pin!(self.0.freed.notified());
            freed.as_mut().enable();
            if let Some(reservation) = self.try_reserve(pool, bytes) {
                return reservation;
            }
            freed.await;
        }
    }

    /// Returns what a replay beside a state takes.
    pub fn of_replay(&self, state: &State) -> usize {
        let keys = state.tree().len() as u64 * REPLAYED_KEY_BYTES;
        let bytes = (keys.min(state.footprint()) + REPLAYED_VALUE_BYTES).min(self.max_read());
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Notes the sizes of the current state.
    pub fn note_state(&self, state: &State) {
        self.measure(Pool::Data, state.footprint());
        self.measure(Pool::Ring, state.ring().size() as u64);
        self.measure(Pool::Retries, state.requests().size() as u64);
        let staged = state.staged().total_bytes();
        self.change(Pool::Copies, self.0.staged.swap(staged, SeqCst), staged);
    }

    /// Notes the use of a pool that has a limit of its own, and no reservations.
    pub fn measure(&self, pool: Pool, bytes: u64) {
        if self.account(pool).used.swap(bytes, SeqCst) > bytes {
            self.wake();
        }
    }

    /// Returns whether nothing is left, or reads wait for memory.
    pub fn is_short(&self) -> bool {
        self.is_overdrawn() || self.is_exhausted(Pool::Reads)
    }

    /// Returns what can still be borrowed; less than nothing if too much was taken.
    pub(super) fn spare(&self) -> i64 {
        let borrowed = Pool::ALL.iter().map(|&(pool, _)| match pool {
            Pool::Data => 0,
            Pool::Copies => self.used(pool),
            _ => self.used(pool).saturating_sub(self.plan().share(pool)),
        });
        self.lendable().cast_signed() - borrowed.sum::<u64>().cast_signed()
    }

    /// Data beyond its share takes nothing from this: the operator has raised the limit, and was warned.
    fn lendable(&self) -> u64 {
        let plan = self.plan();
        plan.share(Pool::Copies) + plan.share(Pool::Data).saturating_sub(self.used(Pool::Data))
    }

    fn fits(&self, pool: Pool, bytes: u64) -> bool {
        self.used(pool) + bytes <= self.plan().share(pool) || bytes <= self.room(pool)
    }

    fn change(&self, pool: Pool, from: u64, to: u64) {
        if to > from {
            self.account(pool).used.fetch_add(to - from, SeqCst);
        } else if to < from {
            self.account(pool).used.fetch_sub(from - to, SeqCst);
            self.wake();
        }
    }

    fn wake(&self) {
        if self.0.waiting.load(SeqCst) > 0 {
            self.0.freed.notify_waiters();
        }
    }

    fn account(&self, pool: Pool) -> &Account {
        &self.0.accounts[pool as usize]
    }
}

/// The memory of this process.
impl Default for Memory {
    fn default() -> Self {
        Self::with_workers(None)
    }
}

impl Reservation {
    /// Returns its size.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Changes its size, whether that fits or not.
    pub fn set(&mut self, bytes: u64) {
        self.memory.change(self.pool, std::mem::replace(&mut self.bytes, bytes), bytes);
    }

    /// Enlarges it, if that fits.
    pub(super) fn try_add(&mut self, bytes: u64) -> bool {
        let memory = self.memory.clone();
        let _admission = lock(&memory.0.admission);
        let fits = memory.fits(self.pool, bytes);
        if fits {
            self.set(self.bytes + bytes);
        }
        fits
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl<'l> Waiting<'l> {
    fn begin(count: &'l AtomicUsize) -> Self {
        count.fetch_add(1, SeqCst);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}
