//! The queue behind a lock or an election. It consists of ordinary keys, the same that etcd's client
//! libraries write, so their clients and those of the services exclude each other.
//!
//! ```text
//! NAME/694d…   created at revision 7    holds the lock, or leads
//! NAME/1a2f…   created at revision 9    waits until the key before it is deleted
//!      └ the lease of the client, with which the key ends
//! ```

use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_base::util::task;
use etcd_base::v3_messages::LeaseGrantRequest;
use etcd_log::{
    Comparison, Condition, KeyPath, KeyRange, PutLease, Revision, Target, Txn, TxnStep, Value,
};
use etcd_machine::operations::{Client, Freshness, RangeWatch, TxnError, TxnReceipt};
use etcd_projections::{KeyRef, KeyTree};
use tokio::sync::oneshot;

use super::kv::key_of;
use super::lease::{self, lease_id};
use super::range::{ResponseLimits, range_of, signed};
use super::watch::count_watch;
use super::{DEFAULT_TIMEOUT, error};
use crate::api::transport::grpc::{Code, Failure};

/// The lifetime of the lease for a client that names none, in seconds, as in etcd.
const DEFAULT_TTL: i64 = 60;

/// The delay before the removal of a queue key is tried again.
const RETRY: Duration = Duration::from_millis(500);

const EXPIRED: Failure = Failure(Code::Unknown, "mutex: session is expired");

/// The queue of a name.
pub(super) struct WaitQueue<'c> {
    client: &'c Client,
    name: &'c [u8],
    pub(super) keys: KeyRange,
    /// The timeout of each read and write. Waiting has none.
    timeout: Duration,
}

/// The first place of a queue.
pub(super) struct QueueHead {
    pub(super) key: KeyPath,
    pub(super) lease: i64,
    pub(super) created: Revision,
    /// A revision at which it was the first.
    pub(super) revision: Revision,
}

impl<'c> WaitQueue<'c> {
    pub(super) fn of(
        client: &'c Client,
        name: &'c [u8],
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let keys = range_of(&[name, b"/"].concat(), &[name, b"0"].concat());
        Ok(Self { client, name, keys: keys.ok_or(error::INVALID_KEY)?, timeout })
    }

    /// Takes a place, or keeps the one that the lease has, and waits until it is the first. If the call
    /// ends while it waits, the place is removed. A key that exists is only written to give it another `value`.
    pub(super) async fn enter(
        &self,
        mut lease: i64,
        value: Option<&[u8]>,
    ) -> Result<QueueHead, Failure> {
        let Self { client, timeout, .. } = *self;
        let (_counted, is_shared) = (count_watch(client)?, lease != 0);
        if !is_shared {
            let request = LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 };
            lease = lease::grant(client, request, timeout).await?.message.id;
        }
        let key = key_of(&[self.name, format!("/{lease:x}").as_bytes()].concat())?;
        let put = put(&key, value.unwrap_or_default(), lease);
        let entry = only_if(&key, Target::Created(0), put.clone());
        let mut waiter = self.take_place(&key, entry.clone(), is_shared).await?;
        if let Some(value) = value.filter(|_| !waiter.has_created) {
            let outdated = |tree: &KeyTree| {
                tree.key_ref(&key).filter(|it| it.value.as_bytes() != value).as_ref().map(created)
            };
            if let (_, Some(created)) = self.read(outdated).await? {
                let correct = only_if(&key, Target::Created(signed(created.0)), put);
                client.execute(correct, &[], timeout).await?;
            }
        }
        loop {
            let (revision, place) = self.read(|tree| self.place_of(&key, tree)).await?;
            let Some((created, before)) = place else {
                if waiter.has_created {
                    return Err(EXPIRED);
                }
                // The call that had taken the place has ended, and removed it.
                waiter.created = None;
                let again = self.take_place(&key, entry.clone(), is_shared).await;
                waiter = again.map_err(|it| if it.0 == Code::NotFound { EXPIRED } else { it })?;
                continue;
            };
            waiter.created = before.is_some().then_some(created);
            let Some(before) = before else {
                return Ok(QueueHead { key, lease, created, revision });
            };
            let mut before = self.watch(KeyRange::of(&before), revision).await?;
            let mut own = self.watch(KeyRange::of(&key), revision).await?;
            tokio::select! {
                changes = before.next() => changes?,
                changes = own.next() => changes?,
            };
        }
    }

    /// Executes the `entry` of a key. A task does that, so that the key is removed if the call ends meanwhile.
    async fn take_place(
        &self,
        key: &KeyPath,
        entry: Txn,
        is_shared: bool,
    ) -> Result<Waiter, Failure> {
        let (client, key, queue) = (self.client.clone(), key.clone(), self.keys.clone());
        // It needs the outcome even after a short deadline of the call.
        let timeout = self.timeout.max(DEFAULT_TIMEOUT);
        let (sender, taken) = oneshot::channel();
        task::spawn(async move {
            let result = client.execute(entry, std::slice::from_ref(&queue), timeout).await;
            let waiter = |receipt: TxnReceipt| {
                let has_created = receipt.result.succeeded;
                let created = has_created.then_some(receipt.revision);
                Waiter { client, key, queue, is_shared, has_created, created }
            };
            let _gone = sender.send(result.map(waiter));
        });
        Ok(taken.await.map_err(|_| error::STOPPED)??)
    }

    /// Returns when a key was created, and the key before it in the queue; `None` if it does not exist.
    fn place_of(&self, key: &KeyPath, tree: &KeyTree) -> Option<(Revision, Option<KeyPath>)> {
        let own = created(&tree.key_ref(key)?);
        let earlier = tree.keys_in(&self.keys).filter(|other| created(other) < own);
        Some((own, earlier.max_by_key(created).map(|before| before.key.clone())))
    }

    /// Returns the first key of the queue.
    pub(super) fn first<'t>(&self, tree: &'t KeyTree) -> Option<KeyRef<'t>> {
        tree.keys_in(&self.keys).min_by_key(created)
    }

    /// Looks at the current keys. Also returns their revision.
    pub(super) async fn read<T>(
        &self,
        look: impl FnOnce(&KeyTree) -> T,
    ) -> Result<(Revision, T), Failure> {
        let now = self.client.read_range(&self.keys, Freshness::Linearizable, self.timeout).await?;
        let tree = now.state.tree().clone();
        drop(now);
        let is_long = tree.keys_in(&self.keys).nth(ResponseLimits::SMALL.keys).is_some();
        Ok((tree.revision(), busy(is_long, || look(&tree))))
    }

    /// Watches keys after a revision.
    pub(super) async fn watch(
        &self,
        keys: KeyRange,
        after: Revision,
    ) -> Result<RangeWatch, Failure> {
        let directory = keys.directory();
        Ok(self.client.watch_range(keys, directory, Some(after.next()), self.timeout).await?.0)
    }
}

fn created(found: &KeyRef<'_>) -> Revision {
    found.revisions.created
}

/// Returns the step that sets a key of a queue. Without a lease, the key keeps the one that it has.
pub(super) fn put(key: &KeyPath, value: &[u8], lease: i64) -> TxnStep {
    let lease = if lease == 0 { PutLease::Keep } else { PutLease::Lease(lease_id(lease)) };
    TxnStep::put(key.clone(), Some(Value::from_bytes(value)), lease)
}

/// Returns a transaction that takes a step only if a key has a revision.
pub(super) fn only_if(key: &KeyPath, target: Target, step: TxnStep) -> Txn {
    let condition = Condition { range: KeyRange::of(key), target, result: Comparison::Equal };
    Txn { conditions: vec![condition], ..Txn::of(vec![step]) }
}

/// Removes a place that still waits when it is dropped.
struct Waiter {
    client: Client,
    key: KeyPath,
    queue: KeyRange,
    /// Whether the client has named the lease, so that its other calls have the same key.
    is_shared: bool,
    /// Whether this call has created the key.
    has_created: bool,
    /// The revision that created the key; `None` if it may hold the lock.
    created: Option<Revision>,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(created) = self.created.map(|created| signed(created.0)) else { return };
        let mut remove = TxnStep::Delete(KeyRange::of(&self.key));
        if self.is_shared {
            // Once the key is the first, a retry of the client may hold the lock with it.
            let (range, target) = (self.queue.clone(), Target::Created(created - 1));
            let conditions = vec![Condition { range, target, result: Comparison::Greater }];
            remove = TxnStep::Txn(Txn { conditions, then: Vec::new(), otherwise: vec![remove] });
        }
        let remove = only_if(&self.key, Target::Created(created), remove);
        let (client, mut shutdown) = (self.client.clone(), self.client.shutdown());
        task::spawn(async move {
            // The lease may stay alive, and its key would then hold the lock without the client knowing.
            while let Err(TxnError::Write(_)) =
                client.execute(remove.clone(), &[], DEFAULT_TIMEOUT).await
            {
                if !shutdown.sleep(RETRY).await {
                    break;
                }
            }
        });
    }
}
