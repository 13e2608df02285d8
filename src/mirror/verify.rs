//! Compares all keys, values, revisions and leases with the source, at one revision.
//!
//! The checks of the watch can pass by chance. This one cannot, so it runs daily, and whenever the recording has
//! resumed. It reads pages, with pauses: a hash of the source would stall its writes.

use std::time::Duration;

use etcd_log::{KeyRange, MirrorStep, Revision};
use etcd_projections::{KeyState, KeyTree};
use itertools::{EitherOrBoth, Itertools as _};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::changes::is_equal;
use super::halt::Halt;
use super::progress::elapsed;
use super::source::Member;
use super::{PROPOSAL_TIMEOUT, Recorder};
use crate::etcd_client::{CallError, code};
use crate::past::check_complete;
use crate::replica::{Unavailable, View};
use crate::storage::etcd_snapshot::KeyRecord;
use crate::util::lock::lock;
use crate::util::printable::Printable;

const INTERVAL: Duration = Duration::from_hours(24);

/// The interval at which the leader checks whether a comparison is due.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The pause before another comparison is so many times as long as the last one, however often connections fail.
const REST: u32 = 10;

/// The number of differing keys that are named.
const MAX_NAMED: usize = 20;

/// The result of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Comparison {
    /// The revision at which both were read.
    pub revision: Revision,
    /// The number of keys in the source.
    pub keys: u64,
    /// The number of keys that differ.
    pub differing: u64,
    /// The first of them.
    pub differences: Vec<Difference>,
}

/// A key that differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The key, with escapes for what is not text.
    pub key: String,
    /// How it differs, for people.
    pub difference: String,
}

/// Why there is no comparison.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The machine has no connection to a source.
    #[error("this machine was started without --mirror")]
    NoSource,
    /// The source cannot be read, at least at the revision of the mirror.
    #[error("cannot read etcd: {0}")]
    Source(String),
    /// The keys of the mirror cannot be read.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl From<Halt> for VerifyError {
    fn from(halt: Halt) -> Self {
        Self::Source(halt.to_string())
    }
}

impl Comparison {
    /// Adds a page of the source, and the keys that the mirror has in its range.
    fn add(&mut self, tree: &KeyTree, range: &KeyRange, page: &[KeyRecord]) {
        self.keys += page.len() as u64;
        let pairs =
            tree.keys_in(range).merge_join_by(page, |own, it| own.key.as_bytes().cmp(&it.key));
        for pair in pairs {
            let (key, difference) = match pair {
                EitherOrBoth::Both(own, record) if is_equal(&KeyState::from(&own), record) => {
                    continue;
                }
                EitherOrBoth::Both(own, record) if own.value.as_bytes() == record.value => {
                    (own.key.as_bytes(), "has other revisions, or another lease")
                }
                EitherOrBoth::Both(own, _) => (own.key.as_bytes(), "has another value"),
                EitherOrBoth::Left(own) => (own.key.as_bytes(), "is only in the mirror"),
                EitherOrBoth::Right(record) => (&record.key[..], "is only in etcd"),
            };
            self.differing += 1;
            if self.differences.len() < MAX_NAMED {
                let key = etcd_log::escape_key(key).to_string();
                self.differences.push(Difference { key, difference: difference.to_owned() });
            }
        }
    }
}

impl Recorder {
    /// Compares the current keys with the source, and records the result. A difference stops the recording for good.
    pub(crate) async fn verify(&self) -> Result<Comparison, VerifyError> {
        let _only_one = self.0.comparing.lock().await;
        let member = self.connect().await?;
        self.verify_view(self.views.lasting(PROPOSAL_TIMEOUT).await?, &member).await
    }

    /// Notes that the recording resumes from the current keys. Those are compared if that can begin at once: later
    /// changes may hide a difference.
    pub(super) async fn note_resumed(&self) {
        let view = self.views.lasting(Duration::ZERO).await.ok();
        let mut tracker = lock(&self.0.tracker);
        tracker.has_resumed = true;
        if !tracker.is_comparing && tracker.resumed_from.is_none() {
            tracker.resumed_from = view;
        }
    }

    /// Compares the keys from which the recording has resumed, or else the current ones.
    async fn verify_from(&self, resumed: Option<View>) -> Result<Comparison, VerifyError> {
        match (resumed, self.0.comparing.try_lock()) {
            (Some(view), Ok(_only_one)) => self.verify_view(view, &self.connect().await?).await,
            other => {
                drop(other);
                self.verify().await
            }
        }
    }

    async fn verify_view(&self, view: View, member: &Member) -> Result<Comparison, VerifyError> {
        check_complete(&view.tree)?;
        let compared = view.hold().unless_ended(Box::pin(compare(&view.tree, member))).await;
        drop(view);
        let compared = compared.ok_or(Unavailable::NoMemory)??;
        let Comparison { revision, keys, differing, .. } = compared;
        if let Some(Difference { key, difference }) = compared.differences.first() {
            let key = Printable(key);
            let evidence =
                format!("at {revision}, {key} {difference}; keys that differ: {differing}");
            self.record_divergence(&evidence).await.map_err(|_| Unavailable::NoLeader)?;
        } else if self.propose(MirrorStep::Verified { revision, keys }).await.is_ok() {
            tracing::info!("the mirror equals etcd at {revision}; keys: {keys}");
        }
        Ok(compared)
    }

    /// Compares whenever that is due, for ever.
    pub(super) async fn verify_when_due(&self) {
        let mut pause = CHECK_INTERVAL;
        loop {
            sleep(CHECK_INTERVAL).await;
            let last = self.read(|tree| tree.mirror()?.compared_at());
            let is_old = last.is_some_and(|at| elapsed(at, self.now()) >= INTERVAL);
            // An old revision may be compacted.
            let is_ready = self.reached().is_some() && self.keeps_up();
            let resumed = {
                let mut tracker = lock(&self.0.tracker);
                tracker.is_comparing =
                    tracker.resumed_from.is_some() || (is_ready && (tracker.has_resumed || is_old));
                if !tracker.is_comparing {
                    continue;
                }
                tracker.has_resumed = false;
                tracker.resumed_from.take()
            };
            let begun = Instant::now();
            if let Err(error) = Box::pin(self.verify_from(resumed)).await {
                tracing::warn!("cannot compare the mirror with etcd, trying again: {error}");
                lock(&self.0.tracker).has_resumed = true;
                pause = (2 * pause).min(INTERVAL / 24);
            } else {
                pause = CHECK_INTERVAL;
            }
            sleep(pause.max(REST * begun.elapsed())).await;
            lock(&self.0.tracker).is_comparing = false;
        }
    }
}

async fn compare(tree: &KeyTree, member: &Member) -> Result<Comparison, VerifyError> {
    let revision = tree.revision();
    let mut comparison = Comparison { revision, ..Comparison::default() };
    let mut pages = member.endpoint.pages(revision.0);
    while let Some(first) = pages.next_key().map(Vec::from) {
        let begun = Instant::now();
        let page = pages.next().await.map_err(|error| match error {
            CallError::Refused(code::OUT_OF_RANGE, why) => {
                Halt::Source(format!("{revision}: {}", Printable(why)))
            }
            error => error.into(),
        })?;
        if let Ok(range) = KeyRange::new(&first, pages.next_key()) {
            comparison.add(tree, &range, &page.unwrap_or_default());
        }
        // The source works for at most half of the time.
        sleep(begun.elapsed()).await;
    }
    Ok(comparison)
}
