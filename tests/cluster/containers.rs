//! The files for Kubernetes and Docker Compose: what they must contain, and that their command lines
//! start a cluster.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd};

const STATEFUL_SET: &str = include_str!("../../ops/statefulset.yml");
const COMPOSE: &str = include_str!("../../ops/compose.yml");

/// Returns the arguments of the machine in a file, which stand on lines of their own.
fn arguments(file: &str) -> Vec<String> {
    let lines = file.lines().map(str::trim);
    let flags = lines.filter_map(|line| line.strip_prefix("- --"));
    let arguments: Vec<_> = flags.map(|flag| format!("--{flag}")).collect();
    assert!(!arguments.is_empty(), "no arguments in {file}");
    arguments
}

/// Returns the value of a key, which may occur only once.
fn value<'a>(text: &'a str, key: &str) -> &'a str {
    let lines = text.lines().map(str::trim);
    let mut values = lines.filter_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
    let value = values.next().unwrap_or_else(|| panic!("no {key}"));
    assert_eq!(values.next(), None, "{key}");
    value
}

/// Starts three machines. `line` returns the arguments and the environment of each. The addresses in
/// them are replaced, with the names `{prefix}1:7001`, `{prefix}2:7001`, … from `first` on.
fn assert_starts_a_cluster(
    (prefix, suffix, first): (&str, &str, usize),
    line: impl Fn(usize) -> (Vec<String>, Vec<(String, String)>),
) {
    let cluster = Cluster::listed(3);
    let here = |text: &str, own: usize| {
        let mut text = text.replace("0.0.0.0", "127.0.0.1");
        for at in 0..3 {
            let name = format!("{prefix}{}{suffix}", at + first);
            text = text.replace(&format!("{name}:7001"), &cluster.peer_address(at));
            text = text.replace(&format!("{name}:4001"), &cluster.client_address(at));
            let published = format!("localhost:{}", 4001 + at);
            text = text.replace(&published, &cluster.client_address(at));
        }
        text.replace("/data", cluster.dir(own).to_str().unwrap())
    };
    let port = |address: String| address.rsplit_once(':').unwrap().1.to_owned();
    let launch = |at: usize| {
        let (args, variables) = line(at);
        let ports = (port(cluster.client_address(at)), port(cluster.peer_address(at)));
        let mut command = etcd(&["-c", &ports.0, "-s", &ports.1]);
        command.env("ETCD_DATA_DIR", cluster.dir(at));
        command.args(args.iter().map(|text| here(text, at)));
        command.envs(variables.iter().map(|(name, text)| (name, here(text, at))));
        Server::launch(&mut command)
    };
    let mut machines: Vec<_> = (0..3).map(launch).collect();
    machines.iter_mut().for_each(Server::wait_until_ready);
    assert_eq!(machines[2].post("/v1/keys/k", &[("value", "v")]).status, 200);
    assert!(machines[0].get("/v1/keys/k").body.contains("\"value\":\"v\""));
    let list = machines[1].get("/v1/machines?detail=true").body;
    for at in 0..3 {
        let name = format!("\"name\":\"{prefix}{}\"", at + first);
        assert!(list.contains(&name) && list.contains(&cluster.peer_address(at)), "{list}");
    }
}

/// Otherwise each pod would wait for the previous one, or would not find the others.
#[test]
fn pods_start_together_and_find_each_other_before_they_are_ready() {
    let is_headless = |part: &&str| part.contains("clusterIP: None");
    let headless = STATEFUL_SET.split("\n---\n").find(is_headless).unwrap();
    assert_eq!(value(headless, "publishNotReadyAddresses"), "true");
    let set = STATEFUL_SET.split("\n---\n").last().unwrap();
    assert_eq!(value(set, "podManagementPolicy"), "Parallel");
    assert_eq!(value(set, "serviceName"), "etcd");
    assert!(headless.contains("\n  name: etcd\n"), "{headless}");
    let join = arguments(set).into_iter().find(|line| line.starts_with("--join=")).unwrap();
    assert_eq!(join.split(',').count().to_string(), value(set, "replicas"));
}

/// Otherwise `kubectl exec etcd-1 -- etcd machine remove etcd-0` would look for the machine in the
/// directory of the image.
#[test]
fn commands_in_a_pod_use_the_directory_of_its_machine() {
    let (_, variable) = STATEFUL_SET.split_once("- name: ETCD_DATA_DIR\n").unwrap();
    assert_eq!(variable.lines().next().unwrap().trim(), "value: /data/etcd");
    let lines = arguments(STATEFUL_SET);
    assert!(!lines.iter().any(|line| line.starts_with("--data-dir")), "{lines:?}");
}

#[test]
fn command_line_of_the_stateful_set_starts_a_cluster() {
    assert_starts_a_cluster(("etcd-", ".etcd", 0), |at| {
        let pod = format!("etcd-{at}");
        let args = arguments(STATEFUL_SET).into_iter();
        (args.map(|line| line.replace("$(POD_NAME)", &pod)).collect(), Vec::new())
    });
}

#[test]
fn command_line_of_the_compose_file_starts_a_cluster() {
    assert_starts_a_cluster(("node", "", 1), |at| {
        let (_, service) = COMPOSE.split_once(&format!("\n  node{}:\n", at + 1)).unwrap();
        let lines = service.lines().take_while(|line| line.starts_with("    ")).map(str::trim);
        let variables = lines.filter(|line| line.starts_with("ETCD_"));
        let variables = variables.map(|line| line.split_once(": ").unwrap());
        let owned = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        (arguments(COMPOSE), owned)
    });
}
