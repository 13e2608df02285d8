//! A source that was restored: noticing that, and reading the keys that it has now.
//!
//! | restore | what the mirror does |
//! |---|---|
//! | with a higher revision | follows after a gap, whose changes show the restore |
//! | without | stops for good, because of the other history |
//! | as a cluster with another id | is interrupted, since the earlier cluster may return |

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_base::util::lock::lock;
use etcd_cluster::reads_and_writes::Unavailable;
use etcd_log::{KeyRange, Revision};
use etcd_projections::{KeyState, KeyTree};
use itertools::EitherOrBoth;
use tokio::time::sleep;

use super::changes::{differing, state_of};
use super::halt::Halt;
use super::source::Member;
use super::{PROPOSAL_TIMEOUT, Recorder};
use crate::past::{FoundSource, PastError, SourceKeys};

/// The interval at which the leader looks for a new gap, and the pause after it has failed to read one.
const INTERVAL: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_mins(10);

/// The approximate memory for a key that differs, besides its bytes and its value.
const KEY_BYTES: usize = 256;

impl From<Halt> for PastError {
    fn from(halt: Halt) -> Self {
        Self::Source(halt.to_string())
    }
}

impl Recorder {
    /// Examines each gap for a restore, for ever.
    pub(super) async fn notice_restores(&self) {
        let mut examined = Revision(0);
        loop {
            sleep(INTERVAL).await;
            let listed = self.read(|tree| Some(tree.mirror()?.last_listing()?.end?.revision));
            let Some(listed) = listed.filter(|listed| *listed > examined) else { continue };
            let found =
                self.past.last_restore(examined, PROPOSAL_TIMEOUT).await.inspect_err(|error| {
                    tracing::warn!(
                        "cannot examine the gaps for a restore of etcd, trying again: {error}"
                    );
                });
            let Ok(found) = found else {
                sleep(PAUSE).await;
                continue;
            };
            examined = listed;
            if let Some(gap) = found {
                lock(&self.0.tracker).restored(gap);
                tracing::warn!(
                    "etcd seems to have been restored after {}; etcd undo --lost returns the writes that it has lost",
                    gap.start.revision
                );
            }
        }
    }

    /// Prefers the recorded cluster, if only some URLs lead to another one.
    async fn connect_to_any(&self) -> Result<Member, Halt> {
        match self.connect().await {
            Err(_) => self.connect_to(None).await,
            recorded => recorded,
        }
    }

    async fn describe(&self, member: &Member) -> Result<FoundSource, PastError> {
        let urls = self.options.source.complete_urls().join(",");
        Ok(FoundSource { urls, cluster: member.cluster, revision: member.revision().await? })
    }

    /// Reads how the etcd at the URLs of the mirror differs from its keys. Fails if the mirror may still follow it.
    pub(crate) async fn read_source(&self) -> Result<SourceKeys, PastError> {
        let _only_one = self.0.comparing.lock().await;
        let member = self.connect_to_any().await?;
        let source = self.describe(&member).await?;
        let view = self.views.lasting(PROPOSAL_TIMEOUT).await?;
        let may_follow = view.tree.mirror().is_none_or(|mirror| {
            mirror.diverged.is_none() && mirror.source.cluster.is_none_or(|it| it == source.cluster)
        });
        if may_follow {
            return Err(Unavailable::SourceNotReached.into());
        }

        let hold = view.hold();
        let mut keys = BTreeMap::new();
        let mut note = |key: &[u8], state: Option<KeyState>| {
            let value = state.as_ref().map_or(0, |state| state.value.len());
            keys.insert(key.to_vec(), state);
            let reserved = hold.add(KEY_BYTES + 2 * key.len() + value);
            reserved.map_err(|shortage| PastError::TooMuch { max: shortage.max })
        };
        let mut pages = member.endpoint.pages(source.revision.0);
        while let Some(first) = pages.next_key().map(Vec::from) {
            let page = pages.next().await.map_err(Halt::from)?.unwrap_or_default();
            let Ok(range) = KeyRange::new(&first, pages.next_key()) else { continue };
            for pair in differing(&view.tree, &range, &page) {
                match pair {
                    EitherOrBoth::Left(own) => note(own.key.as_bytes(), None)?,
                    EitherOrBoth::Right(record) | EitherOrBoth::Both(_, record) => {
                        note(&record.key, state_of(record))?;
                    }
                }
            }
        }
        // The earlier cluster has returned.
        if self.read(KeyTree::revision) != view.tree.revision() {
            return Err(Unavailable::SourceNotReached.into());
        }
        // The buffers are free, so the view for a plan fits beside these keys.
        hold.release(Hold::BASE_BYTES);
        Ok(SourceKeys { source, differing: keys, memory: hold })
    }
}
