//! The lists of URLs that a machine advertises, if it has more than one for a port.
//!
//! A machine registers one URL for each port, and other machines use that one. The lists are only for
//! clients that ask for the members.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{MemberChange, UserName};
use etcd_projections::AdvertisedUrls;

use super::peer_urls::{MAX_URL_BYTES, MAX_URLS, can_be_listed};
use super::{MemberError, Members};
use crate::peers::MemberAction;

/// How long an attempt may take.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The delay between attempts.
const INTERVAL: Duration = Duration::from_secs(1);

impl Members {
    /// Sets the URLs of this machine. Call this once, before it registers.
    pub fn set_advertised_urls(&self, peers: &[String], clients: &[String]) {
        let urls = AdvertisedUrls { peers: several(peers), clients: several(clients) };
        self.inner.advertised.get_or_init(|| urls);
    }

    /// Writes the lists of this registered machine into the log, unless they are there. If that is not
    /// possible at once, it continues in the background.
    pub(super) async fn advertise(&self) {
        if !self.try_to_advertise().await {
            let (this, mut shutdown) = (self.clone(), self.shutdown.clone());
            task::spawn(async move {
                while shutdown.sleep(INTERVAL).await && !this.try_to_advertise().await {}
            });
        }
    }

    /// Returns `false` if another attempt is needed.
    async fn try_to_advertise(&self) -> bool {
        let (me, own) = (self.consensus.me(), self.inner.advertised.get_or_init(Default::default));
        let logged = self.published.machines().settings(me).map(|it| it.advertised.clone());
        if logged.unwrap_or_default() == *own {
            return true;
        }
        // The start of the machine must not wait for the upgrade of an old log.
        if self.published.format() < MemberChange::ADVERTISE_FORMAT {
            return false;
        }
        let AdvertisedUrls { peers: peer_urls, clients: client_urls } = own.clone();
        let action = MemberAction::Change(MemberChange::Advertise { peer_urls, client_urls });
        // The settings are those of the owner of the directory, who is `root`.
        match self.act(me, &action, Some(&UserName::root()), TIMEOUT).await {
            Ok(()) => true,
            Err(MemberError::Refused(refusal)) => {
                tracing::warn!("cannot list all advertised URLs of this machine: {refusal}");
                true
            }
            Err(MemberError::DataLimit(_) | MemberError::Write(_)) => false,
        }
    }
}

/// Returns the URLs sorted, as in etcd; none if there is only the one that the machine registers.
fn several(urls: &[String]) -> Vec<Arc<str>> {
    let mut urls: Vec<_> = urls.iter().map(|url| Arc::from(&**url)).collect();
    urls.sort_unstable();
    urls.dedup();
    if urls.len() > 1 && !can_be_listed(&urls) {
        tracing::warn!(
            "listing only one advertised URL: expected at most {MAX_URLS}, each of up to {MAX_URL_BYTES} bytes and without &"
        );
        urls.clear();
    }
    if urls.len() > 1 { urls } else { Vec::new() }
}
