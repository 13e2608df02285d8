//! A rolling upgrade while clients of both APIs write, watch and hold a lease. One of them writes binary
//! values.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_log::LogFormat;
use serde_json::{Value, json};

use crate::clients::caller::{bytes, number};
use crate::clients::failover::Failover;
use crate::support::cluster::Cluster;
use crate::support::require::{LAST_RELEASE, require};
use crate::support::{StopOnDrop, WAIT_TIMEOUT, agent, eventually};

#[test]
#[ignore = "last_release: builds that release"]
fn clients_lose_nothing_during_an_upgrade_from_the_last_release() {
    upgrade(Cluster::start_programs(&[Some(require(&LAST_RELEASE).as_path()); 3], &[]));
}

#[test]
#[ignore = "slow_clients"]
fn clients_lose_nothing_during_an_upgrade_of_the_log_format() {
    upgrade(Cluster::start_with_first_args(3, &["--plays-format", "10"]));
}

fn alarm() -> Value {
    json!({"action": "ACTIVATE", "alarm": "CORRUPT"})
}

fn upgrade(mut cluster: Cluster) {
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    let (client, written, is_over) =
        (Failover::of(&cluster), AtomicUsize::new(0), AtomicBool::new(false));
    client.call("lease/grant", &json!({"ID": 7, "TTL": 600}));
    let put = |value: &str| {
        let value = STANDARD.encode([b"\xff", value.as_bytes()].concat());
        client.call("kv/put", &json!({"key": bytes("/a"), "value": value, "lease": 7}))
    };
    let set = |value: &str| {
        let set_at =
            |url| agent(WAIT_TIMEOUT).put(format!("{url}/v1/keys/a")).send_form([("value", value)]);
        eventually("a write", || {
            urls.iter().any(|url| set_at(url).is_ok_and(|it| it.status() == 200))
        });
    };
    let mut values = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(SeqCst) {
                put(&written.fetch_add(1, SeqCst).to_string());
                set(&written.fetch_add(1, SeqCst).to_string());
            }
            put("end");
        });
        scope.spawn(|| {
            client.watch(json!({"key": bytes("/a")}), 1, |events, _| {
                for event in events {
                    let value = STANDARD.decode(event["kv"]["value"].as_str().unwrap()).unwrap();
                    let text = value.strip_prefix(b"\xff").unwrap_or(&value);
                    let text = String::from_utf8(text.to_vec()).unwrap();
                    let is_of_v3 =
                        text.parse().is_ok_and(|it: usize| it.is_multiple_of(2)) || text == "end";
                    assert_eq!(value[0] == 0xff, is_of_v3, "{text}");
                    values.push(text);
                    assert_eq!(number(&event["kv"]["version"]), values.len() as u64);
                }
                values.last().is_none_or(|value| value != "end")
            });
        });
        let _over = StopOnDrop(&is_over);
        for at in 0..3 {
            let before = written.load(SeqCst);
            eventually("further writes", || written.load(SeqCst) > before + 50);
            cluster.servers[at].take().unwrap().stop("-TERM");
            cluster.set_program(at, None);
            cluster.launch(at, &[]);
            cluster.wait(at);
        }
        eventually("the new format", || {
            let newest = format!("format={}", LogFormat::NEWEST);
            cluster.server(0).get("/v1/keys/_etcd/cluster").body.contains(&newest)
        });
        assert_eq!(client.call("kv/put", &json!({"key": "/w=="})).get("error"), None);
        assert_eq!(client.call("maintenance/alarm", &alarm()).get("error"), None);
        let before = written.load(SeqCst);
        eventually("writes in the new format", || written.load(SeqCst) > before + 50);
    });
    let missing = (0..written.into_inner()).find(|value| !values.contains(&value.to_string()));
    assert_eq!(missing, None);
}
