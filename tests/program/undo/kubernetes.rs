//! The hazards of Kubernetes, with objects in JSON. The suite `undelete` has those of a real API server.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{after, index, start, undo, value};
use crate::program::exact_keys::{noted, put, quiet, run};
use crate::support::{Server, eventually};

const DEFINITION: &str = "apiextensions.k8s.io/customresourcedefinitions/carts.example.com";

/// Stores an object, whose UID is its path.
fn store(server: &Server, path: &str, mut object: Value) {
    object["apiVersion"] = json!("v1");
    object["kind"] = json!("Thing");
    object["metadata"]["uid"] = json!(path);
    put(server, &format!("/registry/{path}"), object.to_string());
}

fn owned_by(path: &str) -> Value {
    let name = path.rsplit('/').next();
    json!({"metadata": {"ownerReferences": [{"kind": "Thing", "name": name, "uid": path}]}})
}

fn terminating() -> Value {
    json!({"metadata": {"deletionTimestamp": "2027-01-02T03:00:00Z"}})
}

fn delete(server: &Server, path: &str) {
    assert_eq!(server.delete(&format!("/v1/keys/registry/{path}")).status, 200);
}

fn with_namespace() -> (TempDir, Server) {
    let (dir, server) = start();
    store(&server, "namespaces/shop", json!({}));
    (dir, server)
}

fn plan(server: &Server, words: &str) -> String {
    quiet(undo(server, &format!("{words} --dry-run")))
}

/// Returns why a plan leaves an object alone.
fn reason<'p>(plan: &'p str, path: &str) -> &'p str {
    after(plan, &format!("! /registry/{path} is left alone: "))
}

#[test]
fn objects_come_back_after_their_owners_or_not_at_all() {
    let (_dir, server) = with_namespace();
    let chain = ["namespaces/shop", "deployments/shop/web", "replicasets/shop/web", "pods/shop/a"];
    store(&server, chain[1], json!({}));
    store(&server, chain[2], owned_by(chain[1]));
    store(&server, chain[3], owned_by(chain[2]));
    let all = format!("/registry --at {}", index(&server));
    for path in chain {
        delete(&server, path);
    }

    let without = plan(&server, &format!("{all} --skip /registry/namespaces/*"));
    assert!(reason(&without, chain[1]).starts_with("its namespace /registry/namespaces/shop is"));
    let without = plan(&server, &format!("{all} --skip /registry/deployments/**"));
    assert!(reason(&without, chain[3]).starts_with("its owner Thing web is deleted"));
    assert!(without.starts_with("+ /registry/namespaces/shop"), "{without}");

    let out = quiet(undo(&server, &format!("{all} --yes")));
    assert!(out.starts_with("first, stop kube-controller-manager") && out.contains("\nnow start"));
    let command = index(&server);
    let written = quiet(run(&server, &format!("history --from {command}")));
    let written = written.lines().map(|it| after(it, "/registry/").split(' ').next().unwrap());
    assert_eq!(written.collect::<Vec<_>>(), chain);

    let only_owner = plan(&server, &format!("/registry/replicasets --command {command}"));
    assert!(reason(&only_owner, chain[2]).starts_with("/registry/pods/shop/a still needs it"));
    store(&server, "configmaps/shop/later", json!({}));
    let back = plan(&server, &format!("--command {command}"));
    assert!(reason(&back, chain[0]).starts_with("/registry/configmaps/shop/later still needs it"));
}

#[test]
fn object_comes_back_as_before_its_deletion_began() {
    let (_dir, server) = with_namespace();
    let cart = "example.com/carts/shop/first";
    store(&server, DEFINITION, json!({"spec": "old"}));
    store(&server, DEFINITION, json!({"spec": "last"}));
    store(&server, cart, json!({}));
    store(&server, DEFINITION, terminating());
    let during = index(&server);
    delete(&server, cart);
    store(&server, DEFINITION, terminating());
    delete(&server, DEFINITION);

    let alone = plan(&server, "/registry/example.com --from 1 --deleted");
    assert!(reason(&alone, cart).starts_with(&format!("its definition /registry/{DEFINITION}")));
    for words in ["--from 1 --deleted".to_owned(), format!("--at {during}")] {
        quiet(undo(&server, &format!("/registry {words} --yes")));
        assert!(value(&server, &format!("/registry/{DEFINITION}")).contains("last"));
        delete(&server, DEFINITION);
    }
}

#[test]
fn object_whose_deletion_began_before_the_kept_history_is_left_alone() {
    let dir = TempDir::new().unwrap();
    let flags = "-c 0 -s 0 --segment-bytes 16KiB --checkpoint-bytes 16KiB --retain 1KiB -m 2";
    let server = Server::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    store(&server, "namespaces/shop", json!({}));
    store(&server, "namespaces/shop", terminating());
    eventually("the history is deleted", || {
        put(&server, "/filler", "x".repeat(8000));
        server.get("/v1/keys/filler?at=5").status == 410
    });
    delete(&server, "namespaces/shop");
    let plan = plan(&server, &format!("--command {}", index(&server)));
    assert!(reason(&plan, "namespaces/shop").ends_with("(--include terminating)"));
}

#[test]
fn value_needs_an_encryption_that_its_resource_still_uses() {
    let (_dir, server) = start();
    let object = r#"{"apiVersion":"v1"}"#;
    let encrypted = |key: &str| format!("k8s:enc:aescbc:v1:{key}:x");
    // As with --etcd-prefix.
    put(&server, "/one/namespaces/default", object);
    put(&server, "/one/configmaps/default/a", encrypted("key1"));
    put(&server, "/one/secrets/default/plain", object);
    put(&server, "/one/secrets/default/old", encrypted("key1"));
    put(&server, "/one/secrets/default/new", encrypted("key2"));
    put(&server, "/manifests/secrets/other/a", object);
    server.delete("/v1/keys/manifests?recursive=true");
    server.delete("/v1/keys/one/secrets?recursive=true");
    put(&server, "/one/secrets/default/current", encrypted("key2"));

    let out = plan(&server, "--all --from 1 --deleted");
    assert!(after(&out, "/old is left alone").contains("aescbc key key1, which no current"));
    assert!(after(&out, "/plain is left alone").contains("not encrypted"));
    assert!(out.contains("2 keys to undo, 2 left alone"), "{out}");
    let out = plan(&server, "--all --from 1 --deleted --include encryption");
    assert!(out.starts_with("first, add the earlier key") && out.contains("4 keys to undo"));
}

#[test]
fn address_and_port_are_not_given_out_twice() {
    let (_dir, server) = with_namespace();
    let web = "services/specs/shop/web";
    let ports = "ranges/servicenodeports";
    let service = |address: &str, port: u16| json!({"spec": {"clusterIPs": [address], "ports": [{"nodePort": port}]}});
    let allocate = |bits: &str| {
        store(&server, ports, json!({"range": "30000-32767", "data": bits}));
        store(&server, "ranges/serviceips", json!({"range": "10.0.0.0/24", "data": bits}));
    };
    // Bit 9.
    allocate("AgA=");
    store(&server, web, service("10.0.0.10", 30009));
    let at = index(&server);
    delete(&server, web);
    allocate("");
    let plan = |words: &str| plan(&server, &format!("{words} --at {at}"));
    let unallocated = "node port 30009 is not recorded as allocated (--include unallocated)";
    assert_eq!(reason(&plan("/registry/services"), web), unallocated);
    assert!(plan("/registry").contains("3 keys to undo, 0 left alone"));

    allocate("AQ==");
    store(&server, "services/specs/shop/other", service("10.0.0.1", 30000));
    let with_records = plan(&format!("/registry/{web} /registry/ranges"));
    assert!(reason(&with_records, ports).starts_with("node port 30000 is taken by"));
    assert_eq!(reason(&with_records, web), unallocated);

    store(&server, "services/specs/shop/third", service("10.0.0.10", 0));
    let included = plan(&format!("/registry/{web} --include unallocated"));
    assert!(reason(&included, web).starts_with("address 10.0.0.10 is taken by"));
}

#[test]
fn history_of_a_namespace_names_revisions_and_field_managers() {
    let (_dir, server) = with_namespace();
    let helm = json!({"manager": "helm", "time": "2027-01-02T03:00:00Z"});
    let edit = json!({"manager": "kubectl-edit", "time": "2027-01-02T03:05:00Z"});
    store(&server, "pods/other/a", json!({}));
    for managers in [json!([helm]), json!([edit, helm]), json!([helm])] {
        store(&server, "pods/shop/a", json!({"metadata": {"managedFields": managers}}));
    }
    let history = "history /registry/namespaces/shop --match /registry/**/shop/*";
    let lines = quiet(run(&server, &format!("{history} --json")));
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let found: Value = lines.map(|line| json!([line["revision"], line["manager"]])).collect();
    assert_eq!(found, json!([[2, null], [4, "helm"], [5, "kubectl-edit"], [6, null]]));

    let text = quiet(run(&server, &format!("{history} --detail --limit 2")));
    assert!(text.lines().count() == 2 && text.contains("rev:4, manager helm"), "{text}");
    assert!(!quiet(run(&server, history)).contains("rev:"));
    let first = server.get("/v1/history/?pattern=/x&pattern=/*/pods/shop/*&limit=1").body;
    assert!(first.contains("pods/shop/a") && !first.contains("revision"), "{first}");
    noted(run(&server, "history --match /registry/*/shop/"), 0, "no change matches");
}
