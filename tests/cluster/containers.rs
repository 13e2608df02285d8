//! The command lines for Kubernetes and Docker Compose start a cluster. The Helm chart has its own
//! tests, in `tests/clients/suites/chart`.

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd};

/// The arguments in a manifest that does without the Helm chart.
const STATEFUL_SET: &str = "
    - --name=$(POD_NAME)
    - --address=0.0.0.0
    - --advertise-peer=$(POD_NAME).etcd:7001
    - --advertise-client=$(POD_NAME).etcd:4001
    - --join=etcd-0.etcd:7001,etcd-1.etcd:7001,etcd-2.etcd:7001";
const COMPOSE: &str = include_str!("../../ops/compose.yml");

/// Returns the arguments of the machine in a file, which stand on lines of their own.
fn arguments(file: &str) -> Vec<String> {
    let lines = file.lines().map(str::trim);
    let flags = lines.filter_map(|line| line.strip_prefix("- --"));
    let arguments: Vec<_> = flags.map(|flag| format!("--{flag}")).collect();
    assert!(!arguments.is_empty(), "no arguments in {file}");
    arguments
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

#[test]
fn command_line_of_the_released_stateful_set_starts_a_cluster() {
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
