//! Restricted CAs, the clients that only etcd accepts, and the certificates of commands.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CustomExtension, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use tempfile::TempDir;

use super::{Change, FOR_SERVERS, LAST_CA, OF_ETCD, Party, Shown, VALID, start};
use crate::program::etcd_settings::command;

const SIGNS_ONLY_LISTS: Change = |it| it.key_usages = vec![KeyUsagePurpose::CrlSign];
const FOR_ANY_USE: Change = |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];

/// Writes `client.crt` and `client.key`.
fn save(dir: &TempDir, client: &Shown) {
    let pem = |kind, der: &[u8]| {
        format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", STANDARD.encode(der))
    };
    let chain: String = client.chain.iter().map(|it| pem("CERTIFICATE", it)).collect();
    fs::write(dir.path().join("client.crt"), chain).unwrap();
    fs::write(dir.path().join("client.key"), pem("PRIVATE KEY", &client.key)).unwrap();
}

fn through(intermediate: &Party) -> Shown {
    intermediate.issue(VALID).shown().through(&[intermediate])
}

#[test]
fn restricted_ca_issues_no_clients() {
    let all = [FOR_SERVERS, SIGNS_ONLY_LISTS, LAST_CA, FOR_ANY_USE, VALID].map(Party::authority);
    let [for_servers, for_lists, last, for_any_use, ca] = &all;
    let dir = ca.issue(VALID).files(&all.each_ref());
    let mut server = start(&dir, OF_ETCD);

    let refused = [
        for_servers.issue(VALID).shown(),
        for_lists.issue(VALID).shown(),
        through(&last.intermediate(VALID)),
        through(&for_servers.intermediate(VALID)),
        through(&ca.intermediate(SIGNS_ONLY_LISTS)),
    ];
    assert_eq!(refused.map(|it| it.is_served(&server, ca)), [false; 5]);
    server.wait_for_log("from a CA that may not issue it");

    let upper = ca.intermediate(VALID);
    let accepted = [
        last.issue(VALID).shown(),
        for_any_use.issue(VALID).shown(),
        through(&upper.intermediate(LAST_CA)).through(&[&upper]),
    ];
    assert_eq!(accepted.map(|it| it.is_served(&server, ca)), [true; 3]);
}

#[test]
fn check_names_what_only_etcd_accepts() {
    let as_ca: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let with_policy: Change = |it| {
        let any_policy = b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00".to_vec();
        it.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 5, 29, 32], any_policy)];
        it.custom_extensions[0].set_criticality(true);
    };
    let ca = Party::authority(VALID);
    let dir = ca.issue(VALID).files(&[&ca]);
    let server = start(&dir, OF_ETCD);
    for (client, feature) in [
        (ca.issue(as_ca).shown(), "CA:TRUE"),
        (ca.issue(with_policy).shown(), "a critical policy"),
        (ca.issue(FOR_ANY_USE).shown(), "anyExtendedKeyUsage"),
        (through(&ca.intermediate(FOR_ANY_USE)), "anyExtendedKeyUsage"),
    ] {
        assert!(!client.is_served(&server, &ca), "{feature}");
        save(&dir, &client);
        let line = format!("check -u {} --client client.crt -- {OF_ETCD}", server.url);
        let report = String::from_utf8(command(&dir, &line).output().unwrap().stdout).unwrap();
        assert!(report.contains(&format!("this store refuses {feature}")), "{report}");
    }
}

#[test]
fn commands_take_the_certificates_that_a_machine_takes() {
    let only = Party::authority(VALID);
    let dir = only.files(&[&only]);
    let server = start(&dir, OF_ETCD);
    let set = |client: Shown| {
        save(&dir, &client);
        let files = "--ca-file trusted --cert-file client.crt --key-file client.key";
        command(&dir, &format!("set /a 1 -u {} {files}", server.url)).output().unwrap()
    };
    for output in [only.shown(), only.issue_v1(VALID)].map(set) {
        assert!(output.status.success(), "{output:?}");
    }
    let error = String::from_utf8(set(only.shown().with_other_key()).stderr).unwrap();
    assert!(error.contains("not the key of"), "{error}");
}
