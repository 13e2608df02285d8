//! Addresses that lead to another machine on each computer. With them, several machines would take
//! themselves for the first one, so no machine creates a cluster.
//!
//! | address | leads to |
//! |---|---|
//! | `127.0.0.1` or `localhost`, among machines on other computers | the machine that asks |
//! | a name of several computers, at the first place | any of them, often the machine that asks |

use std::net::{IpAddr, UdpSocket};

use etcd_follow::dial;

/// Returns an address of the list of the first machine that is one of these.
pub(super) async fn shared_address(list: &[String]) -> Option<&str> {
    let is_of_others = !list.iter().all(|address| is_loopback(address));
    if let Some(address) = list.iter().find(|address| is_of_others && is_loopback(address)) {
        return Some(address);
    }
    let first = list.first()?.as_str();
    // It has just led to this machine, so it can be resolved.
    let found = dial::resolve(first, dial::RECENT).await.into_iter().flatten();
    is_of_several(found.map(|address| address.ip())).then_some(first)
}

/// Returns whether an address of the form `host:port` leads to the computer itself on any computer.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    ip.map_or_else(|_| host.eq_ignore_ascii_case("localhost"), |ip| ip.is_loopback())
}

/// Returns whether these are addresses of this computer and of others.
fn is_of_several(addresses: impl Iterator<Item = IpAddr>) -> bool {
    // Only addresses of this computer can be bound.
    let is_here = |ip: &IpAddr| ip.is_loopback() || UdpSocket::bind((*ip, 0)).is_ok();
    let (here, elsewhere): (Vec<_>, Vec<_>) = addresses.partition(is_here);
    !here.is_empty() && !elsewhere.is_empty()
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;

    use super::*;

    #[tokio::test]
    async fn loopback_addresses_are_shared_by_computers() {
        timeout::begin();
        for (list, shared) in [
            ("127.0.0.1:7001", None),
            ("127.0.0.1:7001,127.0.0.1:7002,[::1]:7003", None),
            ("192.0.2.1:7001,192.0.2.2:7001", None),
            ("192.0.2.1:7001,LocalHost:7001", Some("LocalHost:7001")),
            ("127.0.0.1:7001,192.0.2.2:7001", Some("127.0.0.1:7001")),
            ("[::1]:7001,192.0.2.2:7001", Some("[::1]:7001")),
        ] {
            let list: Vec<_> = list.split(',').map(str::to_owned).collect();
            assert_eq!(shared_address(&list).await, shared, "{list:?}");
        }
    }

    /// Such as the name of a headless service in Kubernetes.
    #[test]
    fn name_may_belong_to_several_computers() {
        for (addresses, expected) in [
            ("127.0.0.1 ::1", false),
            ("203.0.113.1 203.0.113.2", false),
            ("127.0.0.1 203.0.113.2", true),
        ] {
            let parsed = addresses.split(' ').map(|ip| ip.parse().unwrap());
            assert_eq!(is_of_several(parsed), expected, "{addresses}");
        }
    }
}
