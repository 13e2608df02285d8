//! With etcd's flags and authentication, only founders and added members join. `cluster::added_machines` has
//! this store's own flags.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, list};
use crate::clients::take_over::restore;
use crate::support::port::kept_port;
use crate::support::{Server, etcd, eventually};

/// The directories and peer ports of the members `m0` to `m3`.
struct Hosts {
    dir: TempDir,
    ports: [u16; 4],
    scheme: &'static str,
}

impl Hosts {
    fn new() -> Self {
        Self::with_scheme("http")
    }

    fn with_scheme(scheme: &'static str) -> Self {
        Self { dir: TempDir::new().unwrap(), ports: [(); 4].map(|()| kept_port()), scheme }
    }

    fn data(&self, me: usize) -> PathBuf {
        self.dir.path().join(format!("m{me}"))
    }

    fn url(&self, me: usize) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.ports[me])
    }

    /// Returns the flag that lists the first members.
    fn listing(&self, count: usize) -> String {
        let members: Vec<_> = (0..count).map(|at| format!("m{at}={}", self.url(at))).collect();
        format!("--initial-cluster {}", members.join(","))
    }

    fn launch(&self, me: usize, more: &str) -> Server {
        let url = self.url(me);
        let line = format!(
            "--name m{me} -c 0 --listen-peer-urls {url} --initial-advertise-peer-urls {url} \
             --strict-reconfig-check=false {more} -d"
        );
        Server::launch(etcd(&line.split_whitespace().collect::<Vec<_>>()).arg(self.data(me)))
    }

    fn start<const N: usize>(&self, members: [usize; N], more: &str) -> [Server; N] {
        let mut servers = members.map(|me| self.launch(me, more));
        servers.iter_mut().for_each(Server::wait_until_ready);
        servers
    }

    /// Starts a member that also listens at the URL of the next one, and announces that.
    fn start_with_other_url(&self, me: usize, more: &str) -> Server {
        let [listed, other] = [me, me + 1].map(|at| self.url(at));
        let line = format!(
            "--name m{me} -c 0 --listen-peer-urls {listed},{other} --initial-advertise-peer-urls {other} {more}"
        );
        Server::start_with(&self.data(me), &line.split(' ').collect::<Vec<_>>())
    }

    fn assert_refused(&self, me: usize, more: &str) {
        let error = self.launch(me, more).wait_for_log("etcd: ");
        let remedy = format!("etcd machine add {}", self.url(me));
        assert!(error.contains(&remedy), "{error}");
    }
}

fn members(root: &Caller) -> Vec<Value> {
    list(&root.succeed("cluster/member/list", &json!({"linearizable": true}))["members"]).to_vec()
}

#[test]
#[ignore = "slow_clients"]
fn stranger_is_refused_until_it_is_added() {
    let hosts = Hosts::new();
    let [first] = hosts.start([0], &hosts.listing(1));
    // Without authentication, any machine joins. This one's settings alone would restrict nothing.
    let through = format!("-C 127.0.0.1:{}", hosts.ports[0]);
    let [second] = hosts.start([1], &through);
    eventually("the second machine leads", || {
        first.post("/v1/machines/m1/lead", &[]).status == 204
    });
    let [root, _] = Caller::of(&second.url).enable_auth();

    let listing = hosts.listing(3);
    hosts.assert_refused(2, &format!("{listing} --initial-cluster-token other"));
    hosts.assert_refused(2, &format!("{listing} --initial-cluster-state existing"));
    hosts.assert_refused(2, &through);
    hosts.assert_refused(2, &format!("{through} --replica"));
    assert_eq!(members(&root).len(), 2);

    root.succeed("cluster/member/add", &json!({"peerURLs": [hosts.url(2)], "isLearner": true}));
    let _replica = hosts.start([2], &format!("{listing} --replica"));
    assert_eq!(members(&root)[2]["name"], "m2");
}

#[test]
#[ignore = "slow_clients"]
fn removed_founder_stays_out_and_present_ones_restart_with_any_token() {
    let hosts = Hosts::new();
    let listing = hosts.listing(3);
    let [first, second, mut third] = hosts.start([0, 1, 2], &listing);
    let [root, _] = Caller::of(&first.url).enable_auth();
    root.succeed("cluster/member/remove", &json!({"ID": members(&root)[2]["ID"]}));
    third.wait();
    fs::remove_dir_all(hosts.data(2)).unwrap();

    drop((first, second));
    let [first, _second] = hosts.start([0, 1], &format!("{listing} --initial-cluster-token other"));
    hosts.assert_refused(2, &listing);
    assert_eq!(members(&root.at(&first.url)).len(), 2);
}

/// The list of the restore has host names, and the members announce addresses.
#[test]
fn founders_of_a_restored_cluster_join_even_late() {
    let hosts = Hosts::new();
    let file = hosts.dir.path().join("keys.db");
    let lost = Server::start(&hosts.dir.path().join("lost"));
    Caller::of(&lost.url).enable_auth()[0].save_snapshot(&file);
    let listing = hosts.listing(3).replace("127.0.0.1", "localhost");
    for me in 0..3 {
        restore(&file, &hosts.data(me), &format!("--name m{me} {listing}")).unwrap();
    }
    let _majority = hosts.start([0, 1], "");
    hosts.assert_refused(3, &hosts.listing(4));
    let [late] = hosts.start([2], "");
    assert_eq!(members(&Caller::of(&late.url).log_in("root", "secret")).len(), 3);
}

/// Returns the flag for TLS between machines that accepts any machine with it.
fn with_secret() -> String {
    let secret = etcd(&["ca", "create"]).output().unwrap().stdout;
    format!("--cluster-secret {}", String::from_utf8(secret).unwrap().trim())
}

#[test]
#[ignore = "slow_clients"]
fn cluster_of_an_earlier_release_with_tls_warns_until_the_flag_restricts_it() {
    let hosts = Hosts::with_scheme("https");
    let tls = with_secret();
    let flags = |count: usize, more: &str| format!("{tls} {} {more}", hosts.listing(count));
    // A log of that format cannot record the restriction.
    drop(hosts.start([0], &flags(1, "--plays-format 9")));
    let [open] = hosts.start([0], &flags(1, ""));
    Caller::of(&open.url).enable_auth();
    drop(open);
    let warns = || {
        let status = etcd(&["status", "-d"]).arg(hosts.data(0)).output().unwrap();
        assert!(status.status.success(), "{status:?}");
        String::from_utf8(status.stdout).unwrap().contains("set --restrict-joins on all machines")
    };

    let [upgraded] = hosts.start([0], &flags(1, ""));
    until_key(&upgraded, "cluster", "format=11");
    assert!(warns());
    assert!(upgraded.startup_log.iter().any(|line| line.contains("--restrict-joins")));
    let [_replica] = hosts.start([1], &flags(2, "--replica"));
    drop(upgraded);

    let [restricted] = hosts.start([0], &flags(1, "--restrict-joins"));
    hosts.assert_refused(2, &flags(3, ""));
    until_key(&restricted, "joins", "restricted");
    eventually("no machine warns", || !warns());
    drop(restricted);
    let _without_the_flag = hosts.start([0], &flags(1, ""));
    hosts.assert_refused(2, &flags(3, ""));
}

/// Waits until a key of the system has a text.
fn until_key(server: &Server, name: &str, text: &str) {
    let root = server.client_as("root", "secret");
    eventually(text, || root.get(&format!("/v1/keys/_etcd/{name}")).body.contains(text));
}

#[test]
#[ignore = "slow_clients"]
fn restored_backup_is_as_restricted_as_its_cluster_was() {
    for was_restricted in [true, false] {
        let hosts = Hosts::with_scheme("https");
        let tls = with_secret();
        let [lost] = hosts.start([0], &format!("{tls} --restrict-joins={was_restricted}"));
        Caller::of(&lost.url).enable_auth();
        let backup = hosts.dir.path().join("backup");
        let made = etcd(&["backup", "make"]).arg(&backup).arg("-d").arg(hosts.data(0)).output();
        assert!(made.unwrap().status.success());
        drop(lost);
        fs::remove_dir_all(hosts.data(0)).unwrap();
        restore(&backup, &hosts.data(0), "").unwrap();

        // The list may be outdated, so it admits no machine.
        let flags = format!("{tls} {}", hosts.listing(2));
        let [restored] = hosts.start([0], &flags);
        assert_eq!(members(&Caller::of(&restored.url).log_in("root", "secret")).len(), 1);
        if was_restricted {
            hosts.assert_refused(1, &flags);
        } else {
            hosts.start([1], &flags);
        }
    }
}

#[test]
fn restored_snapshot_is_restricted_without_any_flag() {
    let hosts = Hosts::with_scheme("https");
    let tls = with_secret();
    let file = hosts.dir.path().join("keys.db");
    let [lost] = hosts.start([2], &format!("{tls} --restrict-joins"));
    Caller::of(&lost.url).enable_auth()[0].save_snapshot(&file);
    restore(&file, &hosts.data(0), "").unwrap();
    let flags = format!("-c 0 -s {} {tls}", hosts.ports[0]);
    let _restored = Server::start_with(&hosts.data(0), &flags.split(' ').collect::<Vec<_>>());
    hosts.assert_refused(1, &format!("{tls} -C 127.0.0.1:{}", hosts.ports[0]));
}

/// Neither the snapshot nor the flags of the first member restrict joins.
#[test]
fn founders_of_a_restored_cluster_with_authentication_join_with_our_own_flags() {
    let hosts = Hosts::new();
    let file = hosts.dir.path().join("keys.db");
    let lost = Server::start(&hosts.dir.path().join("lost"));
    Caller::of(&lost.url).enable_auth()[0].save_snapshot(&file);
    let launch = |me: usize| {
        let port = hosts.ports[me].to_string();
        let name = format!("m{me}");
        Server::launch(etcd(&["-c", "0", "-s", &port, "-n", &name, "-d"]).arg(hosts.data(me)))
    };
    for me in 0..3 {
        restore(&file, &hosts.data(me), &format!("--name m{me} {}", hosts.listing(3))).unwrap();
    }
    [0, 1].map(launch).iter_mut().for_each(Server::wait_until_ready);

    let mut servers = [0, 1, 2].map(launch);
    servers.iter_mut().for_each(Server::wait_until_ready);
    hosts.assert_refused(3, &hosts.listing(4));
}

#[test]
fn late_founder_with_another_url_leaves_no_unstarted_member_after_a_restart() {
    let hosts = Hosts::new();
    let listing = hosts.listing(3);
    let file = hosts.dir.path().join("keys.db");
    Caller::of(&Server::start(&hosts.dir.path().join("lost")).url).save_snapshot(&file);
    for me in 0..3 {
        restore(&file, &hosts.data(me), &format!("--name m{me} {listing}")).unwrap();
    }
    hosts.start([0, 1], &listing);
    let [first, _second] = hosts.start([0, 1], &listing);
    let _third = hosts.start_with_other_url(2, &listing);
    eventually("three members", || members(&Caller::of(&first.url)).len() == 3);
}

#[test]
fn founder_that_announces_another_url_leaves_no_unstarted_member() {
    let hosts = Hosts::new();
    let mut first = hosts.launch(0, &hosts.listing(2));
    let _second = hosts.start_with_other_url(1, &hosts.listing(2));
    first.wait_until_ready();
    eventually("two members", || members(&Caller::of(&first.url)).len() == 2);
}

#[test]
#[ignore = "slow_clients"]
fn any_machine_joins_with_a_warning_if_the_restriction_is_lifted() {
    let hosts = Hosts::new();
    hosts.start([0], &hosts.listing(1));
    let [first] = hosts.start([0], "--restrict-joins=false");
    let [root, _] = Caller::of(&first.url).enable_auth();
    let _second = hosts.start([1], &format!("-C 127.0.0.1:{}", hosts.ports[0]));
    assert_eq!(members(&root).len(), 2);

    let status = etcd(&["status", "-d"]).arg(hosts.data(0)).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    assert!(status.contains("remove --restrict-joins=false"), "{status}");
}
