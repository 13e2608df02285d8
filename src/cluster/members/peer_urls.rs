//! Peer URLs that operators give: their form, and which member has one.

use std::net::SocketAddr;
use std::sync::Arc;

use etcd_follow::dial;
use etcd_log::NodeId;
use etcd_projections::Machines;
use futures_util::future::join_all;

use super::RESPONSE_TIMEOUT;

/// The maximum number of URLs of a member.
pub(super) const MAX_URLS: usize = 16;

/// The maximum length of a URL: a host name has at most 253 characters.
pub(super) const MAX_URL_BYTES: usize = 270;

/// Returns whether there are one or more URLs, each with a scheme, a host and a port, and nothing else.
pub(super) fn are_valid(urls: &[Arc<str>]) -> bool {
    let is_valid = |url: &str| {
        let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        let Some((host, port)) = rest.and_then(|rest| rest.rsplit_once(':')) else { return false };
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.bytes().all(is_name),
        };
        is_host && port.parse::<u16>().is_ok() && url.len() <= MAX_URL_BYTES
    };
    (1..=MAX_URLS).contains(&urls.len()) && urls.iter().all(|url| is_valid(url))
}

/// Returns whether the URLs that a machine advertises fit into the log. No machine connects to them.
pub(super) fn can_be_listed(urls: &[Arc<str>]) -> bool {
    let fits = |url: &Arc<str>| url.len() <= MAX_URL_BYTES && !url.contains('&');
    urls.len() <= MAX_URLS && urls.iter().all(fits)
}

/// Returns whether two URLs name the same host and port. Names are not resolved.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    address_of(one).eq_ignore_ascii_case(address_of(other))
}

/// Returns the host and the port of a URL.
pub(super) fn address_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}

/// Returns the URL of an address. If that has no scheme, it gets the one of another URL.
pub fn with_scheme_of(other: &str, address: &str) -> Arc<str> {
    if address.contains("://") {
        return address.into();
    }
    let scheme = other.split_once("://").map_or("http", |(scheme, _)| scheme);
    format!("{scheme}://{address}").into()
}

/// Returns the member that has not started, and has a URL that resolves to the same address as this one.
pub(super) async fn find_by_resolving(machines: &Machines, url: &str) -> Option<NodeId> {
    let resolving = machines
        .unstarted()
        .map(|(node, added)| async move { lead_to(&added.peer_urls, url).await.then_some(node) });
    join_all(resolving).await.into_iter().flatten().next()
}

/// Returns whether one of the listed URLs is this one, or resolves to the same address. etcd lets a list name a
/// host whose member announces its address.
pub(super) async fn lead_to(listed: &[Arc<str>], url: &str) -> bool {
    if listed.iter().any(|listed| is_same(listed, url)) {
        return true;
    }
    let resolving = join_all(listed.iter().map(|listed| resolve(listed)));
    let (listed, announced) = tokio::join!(resolving, resolve(url));
    listed.iter().flatten().any(|address| announced.contains(address))
}

/// Returns the addresses of a URL; none if its host is not resolved in time. That lookup goes on, for the next
/// attempt of the machine.
async fn resolve(url: &str) -> Vec<SocketAddr> {
    let found =
        tokio::time::timeout(RESPONSE_TIMEOUT, dial::resolve(address_of(url), dial::RECENT)).await;
    found.into_iter().flatten().flatten().collect()
}

/// Returns the sorted URLs of a member: those that were set for it, or else those that it advertises, or
/// else the one that it has registered.
pub fn of_member(machines: &Machines, node: NodeId) -> Vec<Arc<str>> {
    let lists = machines.settings(node).map(|it| [&it.peer_urls, &it.advertised.peers]);
    let mut urls = match lists.into_iter().flatten().find(|urls| !urls.is_empty()) {
        Some(urls) => urls.clone(),
        None => machines.by_node(node).map(|it| Arc::clone(&it.peer_url)).into_iter().collect(),
    };
    urls.sort_unstable();
    urls
}

/// Returns whether a member other than `node` has one of these URLs.
pub(super) fn is_any_taken(machines: &Machines, node: NodeId, urls: &[Arc<str>]) -> bool {
    let started = machines.iter().map(|machine| machine.node);
    let all = started.chain(machines.unstarted().map(|(node, _)| node));
    let mut taken = all.filter(|other| *other != node).flat_map(|other| of_member(machines, other));
    taken.any(|taken| urls.iter().any(|url| is_same(url, &taken)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_has_a_scheme_a_host_and_a_port() {
        for url in ["http://10.0.0.4:7001", "https://DB-4.example:2380", "http://[::1]:1"] {
            assert!(are_valid(&[url.into()]), "{url}");
        }
        let long = format!("http://{}:1", "h".repeat(MAX_URL_BYTES));
        for url in [
            "",
            "h:1",
            "http://h",
            "http://:1",
            "http://h:1/",
            "http://h:65536",
            "unix://h:1",
            "http://a&b:1",
            "http://[h]:1",
            &long,
        ] {
            assert!(!are_valid(&[url.into()]), "{url}");
        }
        assert!(!are_valid(&[]) && !are_valid(&vec!["http://h:1".into(); MAX_URLS + 1]));
    }

    #[test]
    fn scheme_and_letter_case_make_no_other_address() {
        assert!(is_same("http://db4:1", "https://DB4:1") && !is_same("http://h:1", "http://h:11"));
    }
}
