//! Compares all keys, values, revisions and leases with the source, at one revision.
//!
//! The checks of the watch can pass by chance. This one cannot, so it runs daily, and whenever the recording has
//! resumed. It reads pages, with pauses: a hash of the source would stall its writes.
//!
//! If only this comparison finds a divergence, the last revisions of the mirror may already be from the restored
//! etcd.
//!
//! *Limit*: a restore goes unnoticed if etcd has repeated the mirror's last change at the same revision, and every
//! key has the same value and version in both histories when they are compared.

use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::printable::Printable;
use etcd_cluster::reads_and_writes::{Unavailable, View};
use etcd_log::{KeyRange, MirrorStep, Revision};
use etcd_projections::KeyTree;
use etcd_storage::etcd_files::snapshot::KeyRecord;
use itertools::EitherOrBoth;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::changes::differing;
use super::halt::Halt;
use super::progress::elapsed;
use super::schedule::Due;
use super::source::Member;
use super::{PROPOSAL_TIMEOUT, Recorder};
use crate::etcd_client::{CallError, code};
use crate::past::check_complete;

/// The longest pause after failed comparisons.
const MAX_PAUSE: Duration = Duration::from_hours(1);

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
        for pair in differing(tree, range, page) {
            let (key, difference) = match pair {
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

    /// Notes that the recording resumes from the current keys.
    pub(super) async fn note_resumed(&self) {
        let view = self.views.lasting(Duration::ZERO).await.ok();
        lock(&self.0.tracker).comparisons.resumed(view);
    }

    /// Compares the keys that are due. Behind a comparison on demand, it takes the current ones.
    async fn verify_due(&self, due: Due) -> Result<Comparison, VerifyError> {
        match (due, self.0.comparing.try_lock()) {
            (Due::Resumed(view), Ok(_only_one)) => {
                self.verify_view(*view, &self.connect().await?).await
            }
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
            let age = last.map(|at| elapsed(at, self.now()));
            let is_recent = self.reached().is_some() && self.keeps_up();
            let Some(due) = lock(&self.0.tracker).comparisons.begin(age, is_recent) else {
                continue;
            };
            let begun = Instant::now();
            let result = Box::pin(self.verify_due(due)).await.inspect_err(|error| {
                tracing::warn!("cannot compare the mirror with etcd, trying again: {error}");
            });
            pause = if result.is_ok() { CHECK_INTERVAL } else { MAX_PAUSE.min(2 * pause) };
            sleep(pause.max(REST * begun.elapsed())).await;
            lock(&self.0.tracker).comparisons.end(result.is_err());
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

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, KeyPath, LogTime};
    use etcd_projections::State;

    use super::*;

    #[test]
    fn each_kind_of_difference_is_named() {
        let set = |key: &str| Command::Set {
            key: KeyPath::clean(key).unwrap(),
            value: "1".into(),
            ttl: None,
        };
        let mut state = State::new(1);
        state.commit(&Batch::new(LogTime(1), ["/a", "/b", "/c", "/d"].map(set).into()));
        let tree = state.tree();
        let record = |key: &str, value: &str, lease: u64| {
            let own = tree
                .key_ref(&KeyPath::clean(key).unwrap())
                .map_or((1, 1, 1).into(), |it| it.revisions);
            let (created, modified, version) = (own.created.0, own.modified.0, own.version);
            KeyRecord { key: key.into(), created, modified, version, value: value.into(), lease }
        };
        let page = [
            record("/a", "1", 0),
            record("/b", "2", 0),
            record("/c", "1", 7),
            record("/e", "1", 0),
        ];
        let mut comparison = Comparison::default();
        comparison.add(tree, &KeyRange::all(), &page);
        let named = comparison.differences.iter().map(|it| format!("{} {}", it.key, it.difference));
        let expected = [
            "/b has another value",
            "/c has other revisions, or another lease",
            "/d is only in the mirror",
            "/e is only in etcd",
        ];
        assert_eq!(named.collect::<Vec<_>>(), expected);
        assert_eq!((comparison.keys, comparison.differing), (4, 4));
    }
}
