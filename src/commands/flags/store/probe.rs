//! Asking an address for its cluster id. No password or token is sent, since it may be of another cluster.

use std::time::Duration;

use etcd_base::util::task;
use etcd_follow::{Client, Fault, Method, Request, Response};
use etcd_log::ClusterId;

use crate::flags::trust_args::TrustArgs;

/// The time that a busy machine may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum length of the response, which is one line.
const MAX_BYTES: usize = 4 << 10;

/// What is at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probed {
    /// A machine of this cluster.
    Cluster(ClusterId),
    /// Perhaps a machine: it is starting, hangs, or needs other certificates.
    Unknown,
    /// Nothing, or another kind of server.
    NoMachine,
}

/// Asks the default address, which may or may not have TLS.
pub(super) fn default_address(address: &str, trust: &TrustArgs) -> Probed {
    let response = match version_at(Client::new([address])) {
        Ok(response) => response,
        Err(Fault::Silent { .. }) => return Probed::Unknown,
        Err(_) => return Probed::NoMachine,
    };
    if let Some(cluster) = response.cluster() {
        return Probed::Cluster(cluster);
    }
    if response.code() == "tls-required" {
        let cluster = first_cluster(&[format!("https://{address}")], trust);
        return cluster.map_or(Probed::Unknown, Probed::Cluster);
    }
    let is_machine =
        response.body.starts_with(b"etcd ") || !response.header("x-etcd-error").is_empty();
    if is_machine { Probed::Unknown } else { Probed::NoMachine }
}

/// Returns the cluster of the first machine that names one.
pub(super) fn first_cluster(urls: &[String], trust: &TrustArgs) -> Option<ClusterId> {
    urls.iter().find_map(|url| {
        let client = trust.with_tls(Client::new([url])).ok()?;
        version_at(client).ok()?.cluster()
    })
}

/// Requests the version, which needs neither a user nor a leader.
fn version_at(mut client: Client) -> Result<Response, Fault> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let request = Request::new(Method::GET, "/version").timeout(TIMEOUT).max_bytes(MAX_BYTES);
    task::block_on(&runtime, client.send_once(&request))
}
