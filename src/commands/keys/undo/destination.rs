//! The etcd of `--write-to`, which must be the source of the mirror.
//!
//! Its id does not prove that: clusters with the same peer URLs and token have the same one, and so do all with
//! etcd's defaults. It must also be at the revision that the mirror has just seen. After a divergence, the mirror may
//! not reach its source, and revisions are used again. So the address has to agree too.

use std::net::SocketAddr;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, dial};
use etcd_log::{ClusterId, Revision};
use etcd_machine::etcd_client::{CallError, Connection, Endpoint, code, socket_of};
use etcd_machine::operations::SourceState;
use tokio::time::{Instant, sleep};

use crate::keys::error::KeyError;
use crate::mirror;

/// How long the member may take to apply the planned revision, and the pause between two requests.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Where and how the undo of a mirror is written.
#[derive(Debug)]
pub(crate) struct WriteTo {
    /// The etcd, and the credentials for it.
    pub(crate) connection: Connection,
    /// Whether it may take several transactions.
    pub(crate) in_parts: bool,
    /// The cluster that has replaced the source, as the user says.
    pub cluster: Option<ClusterId>,
}

/// A member that was reached before the plan was made.
pub(super) struct Destination {
    pub(super) endpoint: Endpoint,
    pub(super) in_parts: bool,
    cluster: ClusterId,
    revision: u64,
}

impl WriteTo {
    /// Connects to the first member that responds.
    pub(super) async fn connect(&self) -> Result<Destination, KeyError> {
        let tls = self.connection.read_tls().map_err(KeyError::Tls)?;
        let mut failures = Vec::new();
        for url in self.connection.complete_urls() {
            let attempt = async {
                let login = self.connection.login.as_ref();
                let endpoint = Endpoint::connect(&url, tls.as_ref(), login).await?;
                let header = endpoint.local_header().await?;
                Ok::<_, CallError>(Destination {
                    endpoint,
                    in_parts: self.in_parts,
                    cluster: ClusterId(header.cluster),
                    revision: header.revision,
                })
            };
            match Box::pin(attempt).await.map_err(|error| failure(&url, &error, "")) {
                Err(KeyError::Unavailable(why)) => failures.push(why),
                result => return result,
            }
        }
        Err(KeyError::Unavailable(failures.join("; ")))
    }

    /// Fails unless a plan of the mirror at `mirror_url` is one for this member.
    pub(super) async fn check(
        &self,
        destination: &Destination,
        source: &SourceState,
        client: &mut Client,
        mirror_url: &str,
    ) -> Result<(), KeyError> {
        let Destination { cluster, endpoint: Endpoint { url, .. }, .. } = destination;
        if let Some(named) = self.cluster.filter(|named| named != cluster) {
            return Err(KeyError::Refused(format!("{url} is of cluster {cluster}, not {named}")));
        }
        let doubt = if source.diverged && self.cluster.is_some() {
            None
        } else if *cluster != source.cluster {
            Some(format!("it is of cluster {cluster}, not {}", source.cluster))
        } else if !source.diverged {
            destination.other_revision(source.revision).await?
        } else if let Some(found) = &source.found {
            match other_address(url, &found.urls, mirror_url).await {
                None => destination.other_revision(found.revision).await?,
                doubt => doubt,
            }
        } else {
            other_address(url, &mirror::read(client).await?.source, mirror_url).await
        };

        let Some(why) = doubt else { return Ok(()) };
        let refusal = format!("{url} is not the source of the mirror: {why}");
        Err(KeyError::Refused(if source.diverged {
            format!("{refusal}; if it has replaced the source, add --write-to-cluster {cluster}")
        } else {
            refusal
        }))
    }
}

impl Destination {
    /// Fails if an undo was planned with the keys of another etcd. No flag makes that plan right.
    pub(super) async fn check_compared(&self, source: &SourceState) -> Result<(), KeyError> {
        let Some(found) = &source.found else { return Ok(()) };
        if found.cluster == self.cluster && self.other_revision(found.revision).await?.is_none() {
            return Ok(());
        }
        Err(KeyError::Refused(format!(
            "{url} is not the source of the mirror, which has read {}; if etcd has moved, restart the mirror with --mirror {url}",
            Printable(&found.urls),
            url = self.endpoint.url,
        )))
    }

    /// Returns a doubt, unless it has passed a revision since it was reached.
    async fn other_revision(&self, Revision(seen): Revision) -> Result<Option<String>, KeyError> {
        let begun = Instant::now();
        let mut found = self.revision;
        while found < seen && begun.elapsed() < MEMBER_TIMEOUT {
            sleep(POLL_INTERVAL).await;
            let header = self.endpoint.local_header().await;
            found = header.map_err(|error| failure(&self.endpoint.url, &error, ""))?.revision;
        }
        let has_passed = (self.revision..=found).contains(&seen);
        Ok((!has_passed).then(|| format!("it has revision {found}, not {seen}")))
    }
}

/// Returns a doubt, unless a URL leads where one of the mirror's does.
async fn other_address(url: &str, source_urls: &str, mirror_url: &str) -> Option<String> {
    let own = addresses(url).await;
    let is_local = |addresses: &[SocketAddr]| addresses.iter().all(|it| it.ip().is_loopback());
    if is_local(&own) && !is_local(&addresses(mirror_url).await) {
        return Some("it is on this computer, and the mirror may not be".to_owned());
    }
    for source in source_urls.split(',') {
        if source == url || addresses(source).await.iter().any(|it| own.contains(it)) {
            return None;
        }
    }
    Some(format!("the source is at {}", Printable(source_urls)))
}

/// Looks up the host of a URL. A Unix socket has no addresses.
async fn addresses(url: &str) -> Vec<SocketAddr> {
    if socket_of(url).is_some() {
        return Vec::new();
    }
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    dial::resolve(address.trim_end_matches('/'), dial::RECENT).await.unwrap_or_default()
}

/// Returns the error of a call that has written nothing. `done` says what earlier ones have.
pub(super) fn failure(url: &str, error: &CallError, done: &str) -> KeyError {
    let text = format!("cannot write to {url}: {}{done}", Printable(ErrorChain(error)));
    match error {
        CallError::Transport(_) | CallError::Refused(code::UNAVAILABLE, _) => {
            KeyError::Unavailable(text)
        }
        CallError::Refused(..) if error.is_denied() => KeyError::Refused(format!(
            "{text}; name a user who may read and write the keys with --write-user or --write-cert-file"
        )),
        CallError::Refused(..) => KeyError::Refused(text),
    }
}
