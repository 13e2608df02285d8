//! Settings that were written for etcd 3 never start an empty, open cluster.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::support::{Server, etcd};

/// The flags of etcd 3.7 for addresses, members, security and files that this program does not have.
const FLAGS: &str = "\
    listen-client-urls listen-client-http-urls listen-peer-urls listen-metrics-urls \
    advertise-client-urls initial-advertise-peer-urls initial-cluster initial-cluster-state \
    initial-cluster-token discovery-endpoints discovery-token discovery-srv discovery-srv-name \
    discovery-cert discovery-key discovery-cacert discovery-user discovery-password \
    discovery-insecure-transport discovery-insecure-skip-tls-verify discovery-fallback \
    strict-reconfig-check max-learners force-new-cluster cert-file key-file trusted-ca-file \
    client-cert-auth client-cert-file client-key-file client-crl-file client-cert-allowed-hostname \
    peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth peer-client-cert-file \
    peer-client-key-file peer-crl-file peer-cert-allowed-cn peer-cert-allowed-hostname \
    peer-skip-client-san-verification self-signed-cert-validity cipher-suites tls-min-version \
    tls-max-version host-whitelist auth-token auth-token-ttl bcrypt-cost wal-dir config-file";

/// Returns a command that starts a machine in a directory.
fn machine(dir: &TempDir) -> Command {
    let mut command = etcd(&["-c", "0", "-s", "0"]);
    command.current_dir(dir.path());
    command
}

/// Returns the error of a start that must fail with status 2, and write no data.
fn refused(dir: &TempDir, command: &mut Command) -> String {
    let mut server = Server::launch(command);
    let line = server.wait_for_log("etcd");
    assert!(line.starts_with("etcd: "), "{command:?}: {line}");
    assert_eq!(server.wait().code(), Some(2), "{line}");
    assert!(!dir.path().join("default.etcd").exists());
    line
}

#[test]
fn settings_of_etcd_stop_the_start_wherever_they_are() {
    let dir = TempDir::new().unwrap();
    let flags: Vec<_> = FLAGS.split(' ').collect();
    assert!(flags.len() > 50);
    let assert_names = |error: &str, names: &[String]| {
        let words: Vec<_> = error.split([' ', ',', ';']).collect();
        assert!(names.iter().all(|name| words.contains(&&**name)), "{error}");
        assert!(error.contains("(use --client-cert)") && !error.contains("hidden"), "{error}");
    };
    let each =
        |write: &dyn Fn(&str) -> String| flags.iter().map(|it| write(it)).collect::<Vec<_>>();

    let names = each(&|flag| format!("ETCD_{}", flag.to_uppercase().replace('-', "_")));
    let variables = names.iter().map(|name| (name, "hidden"));
    assert_names(&refused(&dir, machine(&dir).envs(variables)), &names);
    for dashes in ["--", "-"] {
        let args = each(&|flag| format!("{dashes}{flag}=hidden"));
        let names = each(&|flag| format!("{dashes}{flag}"));
        assert_names(&refused(&dir, machine(&dir).args(args)), &names);
    }
    let lines = each(&|flag| format!("{flag} = \"hidden\"\n"));
    fs::write(dir.path().join("etcd.toml"), lines.concat()).unwrap();
    assert_names(&refused(&dir, machine(&dir).arg("--config=etcd.toml")), &each(&str::to_owned));

    // With it, Bitnami's image enables authentication.
    refused(&dir, machine(&dir).env("ETCD_ROOT_PASSWORD", "hidden"));
}

/// They would be read as `-n ame=one`, `-d ata-dir=data`, and `-i -n itial-…`.
#[test]
fn long_flags_with_one_dash_are_not_taken_for_short_ones() {
    let dir = TempDir::new().unwrap();
    for flag in [
        "-name=one",
        "-data-dir=data",
        "-downgrade-check-time=5s",
        "-initial-election-tick-advance",
    ] {
        let error = refused(&dir, machine(&dir).arg(flag));
        assert!(error.contains("has one dash"), "{error}");
    }
}

#[test]
fn variables_of_kubernetes_and_of_clients_are_no_settings() {
    let dir = TempDir::new().unwrap();
    let mut command = machine(&dir);
    for service in ["ETCD", "ETCD_CLIENT", "ETCD_PEER", "ETCD_DISCOVERY", "ETCD_PROXY"] {
        for (name, value) in [
            ("SERVICE_HOST", "127.0.0.1"),
            ("SERVICE_PORT", "2379"),
            ("SERVICE_PORT_CLIENT", "2379"),
            ("PORT", "tcp://127.0.0.1:2379"),
            ("PORT_2379_TCP_ADDR", "127.0.0.1"),
        ] {
            command.env(format!("{service}_{name}"), value);
        }
    }
    command.env("ETCDCTL_CERT_FILE", "a.crt").env("ETCD_SNAPSHOT_COUNT", "10000");
    let _server = Server::start_command(command.env("ETCD_CLIENT_CERT_AUTH", "false"));

    for args in [&["--version"][..], &["--help"], &["set", "/a", "1", "-d", "default.etcd"]] {
        let mut command = etcd(args);
        command.env("ETCD_CERT_FILE", "a.crt").env("ETCD_INITIAL_CLUSTER_STATE", "new");
        let output = command.current_dir(dir.path()).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{args:?}: {output:?}");
    }
}
