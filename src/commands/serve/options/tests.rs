//! The options that command lines give.

use clap::Parser as _;

use super::*;
use crate::command_line::Cli;

fn options(line: &str) -> Options {
    Cli::parse_from(line.split(' ')).serve.into_options().unwrap()
}

#[test]
fn defaults_are_those_of_etcd_only_with_its_addresses() {
    let defaults = |line| {
        let Options { listen, name, data_dir, .. } = options(line);
        format!(
            "{} {} {name} {}",
            listen.first_port().unwrap().0.port(),
            listen.peers[0].port(),
            data_dir.display()
        )
    };
    assert_eq!(defaults("etcd --name a --log-level warn"), "4001 7001 a default.etcd");
    assert_eq!(defaults("etcd --name a --initial-cluster-state new"), "2379 2380 a a.etcd");
    assert_eq!(defaults("etcd -d b --listen-peer-urls http://:1"), "2379 1 default b");
}

#[test]
fn mirror_has_no_default_of_etcd() {
    for line in ["etcd --mirror a", "etcd --mirror a --initial-cluster-state new"] {
        let Options { listen, data_dir, .. } = options(line);
        let ports = (listen.first_port().unwrap().0.port(), listen.peers[0].port());
        assert_eq!((ports, listen.clients.len()), ((4001, 7001), 1), "{line}");
        assert_eq!((listen.clients_if_free, data_dir), (None, PathBuf::from("mirror.etcd")));
    }
}

#[test]
fn own_timing_wins_over_that_of_etcd() {
    let millis = |line| {
        let Timing { heartbeat, election, .. } = options(line).timing;
        [heartbeat, election.0, election.1].map(|it| it.as_millis())
    };
    assert_eq!(millis("etcd --initial-cluster-state new"), [100, 1000, 2000]);
    assert_eq!(millis("etcd --heartbeat-interval 250"), [250, 1000, 2000]);
    assert_eq!(millis("etcd --election-timeout 5000 --election 700-900"), [100, 700, 900]);
}
