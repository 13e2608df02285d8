//! The lifetimes of leases. An event has only the id, so the source is asked, beside the recording and one lease
//! after the other. A lease that ends first keeps an assumed lifetime.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{LeaseId, MirrorStep, MirroredChange, Ttl};
use etcd_projections::KeyTree;
use tokio::time::sleep;

use super::Recorder;
use super::halt::Halt;
use super::session::Session;

/// In each interval, the source gets at most so many requests.
const INTERVAL: Duration = Duration::from_millis(100);
const MAX_REQUESTS: usize = 50;

/// Beyond so many waiting leases, those that have ended are removed.
const MANY: usize = 10_000;

/// The leases whose lifetimes are to be asked for.
#[derive(Debug)]
pub(super) struct Unasked(BTreeSet<LeaseId>);

impl Unasked {
    pub(super) fn of(tree: &KeyTree) -> Self {
        Self(tree.leases().ids().filter(|id| tree.leases().is_assumed(*id)).collect())
    }

    /// Adds the new leases of changes that are applied.
    pub(super) fn add<'c>(
        &mut self,
        changes: impl IntoIterator<Item = &'c MirroredChange>,
        recorder: &Recorder,
    ) {
        recorder.read(|tree| {
            let leases = tree.leases();
            for change in changes {
                if let MirroredChange::Put { lease: Some(id), .. } = change
                    && leases.is_assumed(*id)
                {
                    self.0.insert(*id);
                }
            }
            if self.0.len() > MANY + 2 * leases.len() {
                self.0.retain(|id| leases.is_assumed(*id));
            }
        });
    }

    fn next(&mut self, tree: &KeyTree) -> Option<LeaseId> {
        std::iter::from_fn(|| self.0.pop_first()).find(|id| tree.leases().is_assumed(*id))
    }
}

impl Session<'_> {
    pub(super) async fn ask_for_lifetimes(&self) -> Result<Infallible, Halt> {
        loop {
            sleep(INTERVAL).await;
            let mut lifetimes = Vec::new();
            for _ in 0..MAX_REQUESTS {
                let Some(id) = self.recorder.read(|tree| lock(&self.unasked).next(tree)) else {
                    break;
                };
                // The next connection asks again. If this one has failed, the watch reports that.
                let asking = self.member.endpoint.lifetime(id.0);
                let seconds = self.member.behind_others(asking).await.unwrap_or(0);
                lifetimes.extend(Ttl::new(seconds).map(|ttl| (id, ttl)));
            }
            if !lifetimes.is_empty() {
                self.recorder.offer(MirrorStep::Lifetimes(lifetimes)).await?;
            }
        }
    }
}
