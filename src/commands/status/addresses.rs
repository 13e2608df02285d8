//! Whether the addresses of `-u` lead to one cluster with one history.
//!
//! ```text
//! all addresses at once: a read barrier, the position, the members ─▶ they differ? ─▶ all of them again
//! ```
//!
//! In one cluster, the second round shows at least what any address has shown in the first. So writes and changes of the
//! members in between are never taken for two histories. An address without a leader only shows its cluster id, and one
//! that does not respond shows nothing.

use std::time::Duration;

use etcd_base::health::{self, Code, Condition};
use etcd_follow::{Client, Method, Request};
use futures_util::future::join_all;
use serde::Serialize;

use crate::shared::client::MAX_SHORT_BYTES;

/// How long an address may take in one round. A machine without a leader responds just within a second.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// An address, and what it has shown.
#[derive(Debug, Serialize)]
pub(super) struct Address {
    url: String,
    /// `None` if no machine responds.
    cluster: Option<String>,
    #[serde(skip)]
    first: Option<View>,
    #[serde(skip)]
    second: Option<View>,
}

/// What a machine shows after a read barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
struct View {
    position: Position,
    /// The list of the machines; `None` if the user may not read it.
    members: Option<Vec<u8>>,
}

/// The end of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Position {
    index: u64,
    /// The logged time, the last entry and its term, as the headers have them.
    entry: [String; 3],
}

/// Asks each address of a client. Returns none if there is only one.
pub(super) async fn ask_each(mut client: Client) -> Vec<Address> {
    if client.urls().len() < 2 {
        return Vec::new();
    }
    let mut clients = Vec::new();
    for _ in 0..client.urls().len() {
        clients.push(client.clone());
        client.switch_machine();
    }
    let mut addresses = join_all(clients.iter_mut().map(ask)).await;

    let views: Vec<_> = addresses.iter().filter_map(|address| address.first.as_ref()).collect();
    if views.windows(2).any(|pair| pair[0] != pair[1]) {
        let current = addresses.iter_mut().zip(&mut clients).filter(|(it, _)| it.first.is_some());
        let asking = current.map(|(address, client)| async {
            address.second = ask(client).await.first;
        });
        join_all(asking).await;
    }
    addresses
}

async fn ask(client: &mut Client) -> Address {
    let url = client.url().to_owned();
    let mut address = Address { url, cluster: None, first: None, second: None };
    let _in_time = tokio::time::timeout(TIMEOUT, fill(&mut address, client)).await;
    address
}

/// Notes what an address shows, for as long as it responds.
async fn fill(address: &mut Address, client: &mut Client) -> Option<()> {
    let get = |path| Request::new(Method::GET, path).max_bytes(MAX_SHORT_BYTES);
    let barrier = client.send_once(&get("/readyz/linearizable_read")).await.ok()?;
    address.cluster = Some(barrier.cluster()?.to_string());
    if !barrier.is_ok() {
        return None;
    }
    // Behind a load balancer, the next response may come from a machine that lags.
    let position = Position {
        index: barrier.header("x-etcd-index").parse().ok()?,
        entry: ["x-etcd-time", "x-raft-index", "x-raft-term"]
            .map(|it| barrier.header(it).to_owned()),
    };
    let list = client.send_once(&get("/v1/machines")).await.ok()?;
    address.first = Some(View { position, members: list.is_ok().then(|| list.body.to_vec()) });
    Some(())
}

/// Returns what is wrong with these addresses as those of one cluster.
pub(super) fn conditions(addresses: &[Address]) -> Vec<Condition> {
    let mut found = Vec::new();
    let clusters: Vec<_> =
        addresses.iter().filter_map(|it| Some((&it.url, it.cluster.as_ref()?))).collect();
    if clusters.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        let texts: Vec<_> = clusters.iter().map(|(url, id)| format!("{url} to {id}")).collect();
        found.push(Code::DifferentClusters.of(
            "",
            format!("the addresses belong to different clusters: {}", texts.join(", ")),
            "correct the addresses; if one cluster was restored from the other, stop the earlier one",
        ));
    }

    for address in addresses {
        let others = addresses.iter().filter(|other| address.is_split_from(other));
        let others: Vec<_> = others.map(|other| other.url.clone()).collect();
        if !others.is_empty() {
            found.push(health::split(&address.url, &others));
            break;
        }
    }
    found
}

impl Address {
    /// Returns whether two addresses of one cluster id cannot have one history.
    fn is_split_from(&self, other: &Self) -> bool {
        let (Some([one, one_again]), Some([two, two_again])) = (self.views(), other.views()) else {
            return false;
        };
        if self.cluster != other.cluster {
            return false;
        }
        let goes_back = one_again.position.index < two.position.index
            || two_again.position.index < one.position.index;
        let positions = [one, one_again, two, two_again].map(|view| Some(&view.position));
        let members = [one, one_again, two, two_again].map(|view| view.members.as_ref());
        goes_back || stay_different(positions) || stay_different(members)
    }

    fn views(&self) -> Option<[&View; 2]> {
        Some([self.first.as_ref()?, self.second.as_ref()?])
    }
}

/// Returns whether two addresses have each shown one value in both rounds, and not the same one.
fn stay_different<T: PartialEq>([one, one_again, two, two_again]: [Option<&T>; 4]) -> bool {
    one.is_some() && two.is_some() && one == one_again && two == two_again && one != two
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an address that has shown an index and members in each round.
    fn address(cluster: &str, rounds: [(u64, &str); 2]) -> Address {
        let [first, second] = rounds.map(|(index, members)| {
            let position = Position { index, entry: Default::default() };
            Some(View { position, members: Some(members.into()) })
        });
        Address { url: "url".to_owned(), cluster: Some(cluster.to_owned()), first, second }
    }

    fn codes(addresses: &[Address]) -> Vec<String> {
        conditions(addresses).into_iter().map(|condition| condition.code).collect()
    }

    #[test]
    fn changes_between_the_requests_and_silent_addresses_are_no_problem() {
        let silent = Address { url: "url".to_owned(), cluster: None, first: None, second: None };
        let one = address("c", [(5, "a"), (8, "a, b")]);
        assert_eq!(codes(&[one, silent, address("c", [(7, "a, b"), (7, "a, b")])]), [""; 0]);
    }

    #[test]
    fn other_id_is_another_cluster_whatever_its_history() {
        let addresses = [address("c", [(5, "a"); 2]), address("d", [(9, "b"); 2])];
        assert_eq!(codes(&addresses), ["different-clusters"]);
    }

    #[test]
    fn same_id_with_another_history_or_other_members_is_a_split() {
        let busy = || address("c", [(5, "a"), (9, "a")]);
        let behind = address("c", [(3, "a"), (4, "a")]);
        assert_eq!(codes(&[busy(), behind]), ["cluster-split"]);
        let other_members = address("c", [(6, "b"), (8, "b")]);
        assert_eq!(codes(&[busy(), other_members]), ["cluster-split"]);

        let mut other_time = address("c", [(5, "a"); 2]);
        for view in [&mut other_time.first, &mut other_time.second].into_iter().flatten() {
            view.position.entry[0] = "later".to_owned();
        }
        assert_eq!(codes(&[address("c", [(5, "a"); 2]), other_time]), ["cluster-split"]);
    }
}
