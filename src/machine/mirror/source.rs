//! The connection to the source: which member, and whether it is of the right cluster.

use std::time::Duration;

use etcd_base::tls::ClientTls;
use etcd_base::util::error_chain::ErrorChain;
use etcd_cluster::publishing::published::Published;
use etcd_cluster::reads_and_writes::Unavailable;
use etcd_log::{ClusterId, Revision};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout, timeout_at};

use super::Recorder;
use super::halt::Halt;
use crate::etcd_client::{CallError, Endpoint, look_up};

/// How long a member may take to accept a connection, or to tell its revision.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A member of the source.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) endpoint: Endpoint,
    pub(super) cluster: ClusterId,
}

impl Member {
    /// Returns the revision of the cluster, from a linearizable read.
    pub(super) async fn revision(&self) -> Result<Revision, Halt> {
        let header = self.behind_others(self.endpoint.header()).await?;
        check_cluster(Some(self.cluster), ClusterId(header.cluster))?;
        Ok(Revision(header.revision))
    }

    /// Waits for a call as [`in_time`] does, but also for as long as other responses keep arriving. On a slow link,
    /// it waits behind those.
    pub(super) async fn behind_others<T>(
        &self,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, Halt> {
        let mut call = Box::pin(call);
        let mut since = Instant::now();
        loop {
            if let Ok(result) = timeout_at(since + TIMEOUT, &mut call).await {
                return Ok(result?);
            }
            since = self.endpoint.last_piece().filter(|last| *last > since).ok_or_else(late)?;
        }
    }
}

/// Asks for the revision of the source on behalf of readers.
#[derive(Debug, Default)]
pub(super) struct Asker {
    member: Option<Member>,
    /// When the last request was sent, and its response.
    last: Option<(Instant, Option<Revision>)>,
}

impl Recorder {
    /// Connects to the cluster that is recorded.
    pub(super) async fn connect(&self) -> Result<Member, Halt> {
        self.connect_to(self.read(|tree| tree.mirror()?.source.cluster)).await
    }

    /// Connects to a follower, which spares the leader the watch, or else to the leader. `None` is any cluster.
    pub(super) async fn connect_to(&self, cluster: Option<ClusterId>) -> Result<Member, Halt> {
        let source = &self.options.source;
        // Each time, since certificates are renewed.
        let tls = source.read_tls().map_err(|it| Halt::Source(ErrorChain(&it).to_string()))?;
        let (urls, tls) = (source.complete_urls(), tls.as_ref());
        let attempts =
            urls.iter().map(|url| async move { (url, self.try_member(url, tls, cluster).await) });
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        let (mut leader, mut failures) = (None, Vec::new());
        while let Some((url, attempt)) = attempts.next().await {
            match attempt {
                Ok((member, false)) => return Ok(member),
                Ok((member, true)) => leader = Some(member),
                Err(why) => failures.push(format!("{url}: {why}")),
            }
        }
        failures.sort();
        leader.ok_or_else(|| Halt::Source(failures.join("; ")))
    }

    /// Connects to a member, and returns whether it leads. A learner fails, since it refuses the read.
    async fn try_member(
        &self,
        url: &str,
        tls: Option<&ClientTls>,
        expected: Option<ClusterId>,
    ) -> Result<(Member, bool), Halt> {
        look_up(url).await;
        let endpoint =
            in_time(Endpoint::connect(url, tls, self.options.source.login.as_ref())).await?;
        let header = in_time(endpoint.header()).await?;
        let cluster = ClusterId(header.cluster);
        check_cluster(expected, cluster)?;
        if self.published.now().state.cluster() == Some(cluster) {
            return Err(Halt::Source("that is the mirror itself".to_owned()));
        }
        // Some versions tell that only to root.
        let leads = in_time(endpoint.status()).await.is_ok_and(|it| it.leader == header.member);
        Ok((Member { endpoint, cluster }, leads))
    }

    /// Waits until this machine has every change that the source had when the call began. One request serves
    /// all readers that have waited for it.
    pub(crate) async fn reach_source(&self, within: Duration) -> Result<(), Unavailable> {
        let (arrived, known) = (Instant::now(), self.read(etcd_projections::KeyTree::revision));
        let reach = async {
            let mut asker = self.0.asker.lock().await;
            if asker.last.is_none_or(|(sent, _)| sent <= arrived) {
                asker.last = Some((Instant::now(), self.ask(&mut asker.member).await.ok()));
            }
            // A source with a lower revision has another history.
            let revision = asker.last?.1.filter(|revision| *revision >= known)?;
            drop(asker);
            let has_it = |now: &Published| now.state.tree().revision() >= revision;
            self.published.wait_for(has_it).await.map(drop)
        };
        timeout(within, reach).await.ok().flatten().ok_or(Unavailable::SourceNotReached)
    }

    async fn ask(&self, kept: &mut Option<Member>) -> Result<Revision, Halt> {
        if let Some(member) = kept
            && let Ok(revision) = member.revision().await
        {
            return Ok(revision);
        }
        *kept = None;
        kept.insert(self.connect().await?).revision().await
    }
}

fn check_cluster(expected: Option<ClusterId>, found: ClusterId) -> Result<(), Halt> {
    match expected.filter(|expected| *expected != found) {
        None => Ok(()),
        Some(expected) => Err(Halt::Source(format!(
            "it is of cluster {found}, and this is a mirror of {expected}, so etcd was restored or replaced; etcd undo --lost returns lost writes, and another cluster needs another data directory"
        ))),
    }
}

pub(super) async fn in_time<T>(
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, Halt> {
    Ok(timeout(TIMEOUT, Box::pin(call)).await.map_err(|_| late())??)
}

fn late() -> Halt {
    Halt::Source(format!("no response within {} s", TIMEOUT.as_secs()))
}
