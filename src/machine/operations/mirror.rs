//! A machine of a mirror: how it becomes one, and which reads it serves. `crate::mirror` does the recording.
//!
//! A mirror is *closed* while its source is protected, by credentials or a private socket,
//! and its own authentication is disabled. It then serves only
//! trusted clients: the owner of its directory, and those with a verified certificate.

use std::time::Duration;

use etcd_base::util::task;
use etcd_cluster::reads_and_writes::permit::require_open;
use etcd_cluster::reads_and_writes::{Proposed, Unavailable};
use etcd_log::{Command, KeyPath, MirrorStep};
use etcd_projections::{Denied, KeyTree, State, is_reserved};
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::handle::Node;
use super::reads::Freshness;
use crate::mirror::{MirrorContext, MirrorOptions, Recorder, mark_of_absence};
use crate::past::check_complete;

/// The timeout of each attempt at a start.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two of them.
const RETRY: Duration = Duration::from_millis(100);

impl Node {
    /// Records the changes of an etcd whenever this machine leads a mirror.
    pub fn start_recorder(&self, options: MirrorOptions) {
        let inner = &self.inner;
        let recorder = Recorder::new(MirrorContext {
            options,
            consensus: inner.consensus.clone(),
            published: inner.published.clone(),
            clock: inner.log_clock.clone(),
            disk: inner.disk.clone(),
            data_limits: inner.data_limits.clone(),
            proposer: inner.proposer.clone(),
            barrier: inner.reads.barrier.clone(),
            views: inner.reads.views.clone(),
            past: inner.past.clone(),
        });
        let (recorder, mut shutdown) =
            (inner.recorder.get_or_init(|| recorder).clone(), self.shutdown());
        task::spawn(async move { shutdown.allows(Box::pin(recorder.run())).await });
    }

    /// On a machine of a mirror that was started without `--mirror`: warns, and begins a gap whenever it leads.
    pub fn mark_if_not_recording(&self) {
        if self.inner.recorder.get().is_some() {
            return;
        }
        tracing::warn!(
            "this is a mirror; without --mirror, it records nothing while this machine leads"
        );
        let (node, mut shutdown) = (self.clone(), self.shutdown());
        let mark = async move {
            loop {
                let step =
                    mark_of_absence(&node.current().state).filter(|_| node.inner.consensus.leads());
                if let Some(step) = step {
                    let (proposer, timeout) = (&node.inner.proposer, (Instant::now(), TIMEOUT));
                    let _tried_again = proposer
                        .propose(Command::Mirror(step), timeout, &Proposed::default())
                        .await;
                }
                sleep(TIMEOUT).await;
            }
        };
        task::spawn(async move { shutdown.allows(Box::pin(mark)).await });
    }

    /// Returns whether this machine is of a closed mirror. Its own credentials count before the log has them.
    pub fn is_closed_mirror(&self) -> bool {
        let recorder = self.inner.recorder.get();
        if recorder.is_some_and(|it| it.options.is_protected) {
            return !self.summary().access.is_enabled();
        }
        self.inner.published.summary().is_closed_mirror
    }

    /// Returns whether the cluster is a mirror or can become one, once this machine has applied its own log.
    pub async fn can_mirror(&self) -> bool {
        while self.inner.reads.startup_gate.wait_until_open(TIMEOUT).await.is_err() {}
        let now = self.current();
        now.state.tree().mirror().is_some() || now.state.tree().is_unused()
    }

    /// Makes the cluster a mirror, unless it is one. Returns `false` if it has other data.
    pub async fn become_mirror(&self) -> bool {
        let Some(recorder) = self.inner.recorder.get() else { return false };
        while self.current().state.tree().mirror().is_none() {
            let command = Command::Mirror(MirrorStep::Source(recorder.source_step(None)));
            let begun = Instant::now();
            let proposed = async {
                self.inner.members.wait_until_writable(&command, begun + TIMEOUT).await?;
                self.inner.proposer.propose(command, (begun, TIMEOUT), &Proposed::default()).await
            };
            match proposed.await {
                Ok(receipt) => return receipt.commit.result.is_ok(),
                Err(_) => sleep(RETRY).await,
            }
        }
        true
    }
}

impl Client {
    /// Lets a closed mirror serve the client, if it is trusted.
    #[must_use]
    pub fn trusted_if(self, is_trusted: bool) -> Self {
        Self { is_trusted, ..self }
    }

    /// Fails if the mirror has closed since the request was admitted. It belongs to each check of a permission.
    pub(super) fn require_open(&self) -> Result<(), Denied> {
        require_open(self.is_trusted, &self.node.inner.published)
    }

    /// On a mirror, makes a linearizable read of etcd v3 wait for the changes that the source has now.
    pub async fn reach_source(
        &self,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<(), Unavailable> {
        if freshness != Freshness::Linearizable || self.node.is_replay() {
            return Ok(());
        }
        let is_followed = self.node.current().state.tree().mirror().map(|it| it.diverged.is_none());
        match (is_followed, self.node.inner.recorder.get()) {
            (None, _) => Ok(()),
            // Its read is refused next, and must not cause work for the source.
            _ if Box::pin(self.is_anonymous(timeout)).await? => Ok(()),
            // Boxed: otherwise the future of each read would be larger.
            (Some(true), Some(recorder)) => Box::pin(recorder.reach_source(timeout)).await,
            (Some(_), _) => Err(Unavailable::SourceNotReached),
        }
    }

    /// Refuses to read a key while a mirror is listing. Those of the system are always readable, and so are all keys
    /// of a served replay, whose listing never ends.
    pub(super) fn check_complete_at(
        &self,
        tree: &KeyTree,
        key: &KeyPath,
    ) -> Result<(), Unavailable> {
        match check_complete(tree) {
            Err(_) if is_reserved(key) || self.node.is_replay() => Ok(()),
            checked => checked,
        }
    }

    /// Returns whether the client lacks a user that it needs. A state that is behind may not have that user yet.
    async fn is_anonymous(&self, timeout: Duration) -> Result<bool, Unavailable> {
        let lacks_user =
            |state: &State| state.access().is_enabled() && self.author(state).is_none();
        if !lacks_user(&self.node.current().state) {
            return Ok(false);
        }
        Ok(lacks_user(&self.node.inner.reads.state(Freshness::Linearizable, timeout).await?.state))
    }
}
