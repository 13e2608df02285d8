//! Keys move to etcd 3.4 and back, in the file of `etcdctl snapshot save`.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, number, revision};
use crate::clients::etcdctl::Etcdctl;
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, require};
use crate::support::{Server, etcd};

fn keys(caller: &Caller) -> Value {
    caller.succeed("kv/range", &json!({"key": bytes("/app/"), "range_end": bytes("/app0")}))
}

/// Writes keys of many sizes, several with each revision. The last revision only deletes one.
fn fill(caller: &Caller) {
    for group in 0..10 {
        let put = |at: usize| {
            let (key, value) = (bytes(&format!("/app/{group}/{at}")), bytes(&"v".repeat(at * at)));
            json!({"request_put": {"key": key, "value": value}})
        };
        caller.succeed("kv/txn", &json!({"success": (0..80).map(put).collect::<Vec<_>>()}));
    }
    caller.succeed("lease/grant", &json!({"ID": 7, "TTL": 900}));
    caller.succeed("kv/put", &json!({"key": bytes("/app/0/0"), "value": "/wD+", "lease": 7}));
    caller.succeed("kv/deleterange", &json!({"key": bytes("/app/0/1")}));
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn etcd_restores_a_snapshot_and_its_own_is_imported() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let server = Server::start(path("first").as_ref());
    let (ours, etcdctl) = (Caller::of(&server.url), Etcdctl(server.url.clone()));
    server.post("/v1/keys/expiring", &[("value", "x"), ("ttl", "900")]);
    fill(&ours);
    let file = path("ours.db");
    for (line, expected) in [
        (format!("snapshot save {file}"), "Snapshot saved"),
        (format!("snapshot status {file} -w json"), r#""totalKey":806"#),
        (format!("snapshot restore {file} --data-dir {}", path("theirs")), "restored snapshot"),
    ] {
        let output = etcdctl.run(&line);
        assert!(output.contains(expected), "{line}: {output}");
    }

    let restored = Etcd::start(path("theirs").as_ref());
    let theirs = Caller::of(&restored.url);
    let (found, expected) = (keys(&theirs), keys(&ours));
    assert_eq!((&found["kvs"], revision(&found)), (&expected["kvs"], revision(&expected)));
    let expiring = theirs.succeed("kv/range", &json!({"key": bytes("/expiring")}));
    for lease in [&expiring["kvs"][0]["lease"], &json!(7)] {
        let ttl = number(&theirs.succeed("lease/timetolive", &json!({"ID": lease}))["grantedTTL"]);
        assert!((600..=900).contains(&ttl), "{ttl}");
    }
    // etcd rebalances the pages that it got, then keeps an old version and a deletion.
    let most = json!({"key": bytes("/app/2"), "range_end": bytes("/app/9")});
    let deleted = revision(&theirs.succeed("kv/deleterange", &most));
    theirs.succeed("kv/compaction", &json!({"revision": deleted, "physical": true}));
    theirs.put("/app/0/2", "changed");
    theirs.succeed("kv/deleterange", &json!({"key": bytes("/app/0/3")}));

    let (file, server) = (path("theirs.db"), Server::start(path("second").as_ref()));
    Etcdctl(restored.url.clone()).run(&format!("snapshot save {file}"));
    let imported = etcd(&["import", &file, "-u", &server.url]).output().unwrap();
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
    let pairs = |caller| -> Vec<_> {
        list(&keys(caller)["kvs"]).iter().map(|kv| json!([kv["key"], kv["value"]])).collect()
    };
    assert_eq!(pairs(&Caller::of(&server.url)), pairs(&theirs));
    assert!(server.get("/v1/keys/expiring").body.contains(r#""ttl":"#));
}
