//! What operators and monitoring ask of a mirror: its status, its faults, its metrics, and a comparison.

use std::time::Duration;

use etcd_base::health::MirrorFacts;
use etcd_base::metrics::{Readings, catalog};
use etcd_base::util::blocking::blocking;
use etcd_cluster::peers::{GapStatus, LastComparison, MirrorState, MirrorStatus, Recording};
use etcd_cluster::reads_and_writes::ReadError;
use etcd_log::{GapCause, KeyPath, LogTime, Revision};
use etcd_projections::{Gap, Mirror, Permission};

use super::client::Client;
use super::handle::Node;
use super::reads::Freshness;
use crate::mirror::{Comparison, Progress, Recorder, VerifyError};

const NO_RECORDER: &str = "the mirror does not follow: its leader was started without --mirror";

fn interrupted(problem: &str) -> Recording {
    Recording { problem: Some(problem.to_owned()), ..Recording::default() }
}

/// Returns what a leader with this progress does.
fn recording_with(progress: Progress, mirror: &Mirror) -> Recording {
    let Progress { member, source_revision, lag, problem: reason, restore } = progress;
    let (state, problem) = match (member, &reason) {
        // The failure that has led to a listing is kept until its end.
        (Some(_), _) if !mirror.is_complete() => (MirrorState::Listing, None),
        (Some(_), None) => (MirrorState::Following, None),
        (None, None) => (MirrorState::Interrupted, Some("the mirror is not connected yet")),
        (_, Some(_)) => (MirrorState::Interrupted, Some("the mirror does not follow")),
    };
    Recording {
        state,
        reason: problem.and(reason),
        problem: problem.map(str::to_owned),
        source_revision,
        restore: restore.as_ref().map(GapStatus::from),
        lag_millis: lag.and_then(|lag| u64::try_from(lag.as_millis()).ok()),
    }
}

/// Returns the gaps that lack changes, without the first copy.
fn losses(mirror: &Mirror) -> impl Iterator<Item = &Gap> {
    mirror.gaps.iter().filter(|gap| gap.lacks_changes() && gap.cause != GapCause::First)
}

/// Returns when the last of those was closed.
fn end_of_last_loss(mirror: &Mirror) -> Option<LogTime> {
    losses(mirror).filter_map(|gap| gap.end).last().map(|end| end.position.time)
}

impl Node {
    /// Returns the state of a mirror, and the last revision of which it has all keys.
    fn mirror(&self) -> Option<(Mirror, Revision)> {
        let now = self.current();
        let tree = now.state.tree();
        let mirror = tree.mirror()?;
        let listing = mirror.open_gap().filter(|gap| gap.lacks_changes());
        Some((mirror.clone(), listing.map_or(tree.revision(), |gap| gap.start.revision)))
    }

    /// Returns how this machine records, if the cluster is a mirror.
    pub(super) fn recording(&self) -> Option<Recording> {
        let (mirror, _) = self.mirror()?;
        Some(match (&mirror.diverged, self.inner.recorder.get()) {
            (Some(evidence), _) => Recording {
                state: MirrorState::Diverged,
                reason: Some(evidence.to_string()),
                ..interrupted("the mirror has stopped, because its source has another history")
            },
            _ if !self.inner.consensus.leads() => interrupted("only the leader records"),
            (None, Some(recorder)) => recording_with(recorder.progress(), &mirror),
            (None, None) => interrupted(NO_RECORDER),
        })
    }

    /// Returns how the leader records.
    async fn recording_of_leader(&self) -> Recording {
        let own = self.recording().filter(|own| own.state == MirrorState::Diverged);
        let recording = match (own, self.inner.consensus.leader()) {
            (None, Some(leader)) => self.details_of(leader).await.and_then(|it| Some(*it.mirror?)),
            (own, _) => own,
        };
        recording.unwrap_or_else(|| interrupted("the mirror has no leader that responds"))
    }

    /// Returns the facts for the conditions, if the cluster is a mirror.
    pub(super) fn mirror_facts(&self) -> Option<MirrorFacts> {
        let (mirror, _) = self.mirror()?;
        let is_diverged = mirror.diverged.is_some();
        // The socket may have been missing at the start, or be missing now.
        let is_private =
            |it: &Recorder| it.options.has_private_socket && it.options.source.has_private_socket();
        let is_exposed = self.inner.recorder.get().is_some_and(is_private)
            && !self.is_closed_mirror()
            && !self.current().state.access().is_enabled();
        let Some(own) = self.recording().filter(|_| self.inner.consensus.leads()) else {
            return Some(MirrorFacts { is_diverged, is_exposed, ..MirrorFacts::default() });
        };
        let now = self.time(&self.current());
        let since = |time: LogTime| Duration::from_nanos(now.0.saturating_sub(time.0));
        Some(MirrorFacts {
            is_diverged,
            is_exposed,
            since_restore: own.restore.and_then(|gap| gap.to).map(|end| since(end.time)),
            is_copying: own.state == MirrorState::Listing,
            interruption: own.problem,
            has_failed: own.reason.is_some(),
            lag: own.lag_millis.map(Duration::from_millis),
            since_gap: end_of_last_loss(&mirror).map(since),
            since_comparison: mirror.compared_at().map(since),
        })
    }

    /// Reads the metrics of a mirror. Only its leader knows whether it follows, and the lag.
    pub(super) fn read_mirror(&self, read: &mut Readings) {
        let Some((mirror, revision)) = self.mirror() else { return };
        let seconds = |time: LogTime| time.0 / 1_000_000_000;
        read.flag(&catalog::MIRROR_IS_DIVERGED, mirror.diverged.is_some());
        read.count(&catalog::MIRROR_GAPS, losses(&mirror).count() as u64);
        if let Some(end) = end_of_last_loss(&mirror) {
            read.count(&catalog::MIRROR_LAST_GAP_TIME, seconds(end));
        }
        if let Some(time) = mirror.compared_at() {
            read.count(&catalog::MIRROR_COMPARED_TIME, seconds(time));
        }
        let Some(own) = self.recording().filter(|_| self.inner.consensus.leads()) else { return };
        read.flag(&catalog::MIRROR_IS_FOLLOWING, own.state == MirrorState::Following);
        if let Some(lag) = own.lag_millis {
            read.seconds(&catalog::MIRROR_LAG, Duration::from_millis(lag));
        }
        if let Some(source) = own.source_revision {
            read.count(&catalog::MIRROR_LAG_REVISIONS, source.0.saturating_sub(revision.0));
        }
    }
}

impl Client {
    /// Returns the revision of the keys, if the cluster is a mirror. Requires no permission.
    pub fn mirrored_revision(&self) -> Option<Revision> {
        let now = self.node.current();
        now.state.tree().mirror().map(|_| now.state.tree().revision())
    }

    /// Returns the status of a mirror to any user, also without a majority; `None` for another cluster.
    pub async fn mirror_status(
        &self,
        timeout: Duration,
    ) -> Result<Option<MirrorStatus>, ReadError> {
        drop(self.node.inner.reads.state(Freshness::Stale, timeout).await?);
        self.require_user()?;
        if self.mirrored_revision().is_none() {
            return Ok(None);
        }
        let Recording { state, problem, reason, source_revision, lag_millis, restore } =
            self.node.recording_of_leader().await;
        let past = self.node.inner.past.clone();
        let oldest = blocking(move || past.oldest_mirrored()).await;
        let reads_all = self.permit(Permission::ReadBelow(KeyPath::top())).is_ok();
        let problem = match (problem, reason.filter(|_| reads_all)) {
            (Some(problem), Some(reason)) => Some(format!("{problem}: {reason}")),
            (problem, _) => problem,
        };
        Ok(self.node.mirror().map(|(mirror, revision)| MirrorStatus {
            source: mirror.source.urls.to_string(),
            cluster: mirror.source.cluster,
            protected: mirror.source.is_protected,
            state,
            problem,
            revision,
            // The watch is faster than the polls of the revision.
            source_revision: source_revision.map(|source| source.max(revision)),
            lag_seconds: lag_millis.map(|lag| Duration::from_millis(lag).as_secs_f64()),
            verified: mirror.verified.map(|it| LastComparison {
                revision: it.revision,
                keys: it.keys,
                time: it.time,
            }),
            gaps: mirror.gaps.iter().map(GapStatus::from).collect(),
            restore,
            oldest: oldest.map(Into::into),
        }))
    }

    /// Compares all keys with the source. The caller checks the permission.
    pub async fn verify_mirror(&self) -> Result<Comparison, VerifyError> {
        let recorder = self.node.inner.recorder.get().ok_or(VerifyError::NoSource)?;
        Box::pin(recorder.verify()).await
    }
}
