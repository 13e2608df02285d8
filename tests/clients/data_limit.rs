//! The data limit, with processes whose memory is limited by `ulimit -d`; and the status that shows it.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, number};
use crate::clients::grpc::Grpc;
use crate::support::cluster::Cluster;
use crate::support::conditions::until_condition;
use crate::support::metrics::Metrics;
use crate::support::{Server, StopOnDrop, etcd, etcd_with_memory, eventually};

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = MIB / 2;

fn start_with_memory(dir: &Path, mebibytes: u64) -> Server {
    Server::start_command(etcd_with_memory(mebibytes, &["-c", "0", "-s", "0"]).arg("-d").arg(dir))
}

fn start_with_limit(dir: &Path, limit: &str) -> Server {
    Server::start_with(dir, &["-c", "0", "-s", "0", "--data-limit", limit])
}

/// Sets a key to a large value. Returns `false` if there is no space.
fn set_large(server: &Server, key: &str) -> bool {
    let (value, mut status) = ("x".repeat(VALUE_BYTES.try_into().unwrap()), 0);
    eventually("a write that is not shed", || {
        status = server.post(&format!("/v1/keys{key}"), &[("value", &value)]).status;
        ![503, 504].contains(&status)
    });
    assert!([200, 507].contains(&status), "{status}");
    status == 200
}

/// Writes new keys below a directory, with four clients at once, until all are refused. Returns the keys.
fn fill(server: &Server, directory: &str) -> Vec<String> {
    thread::scope(|scope| {
        let write = |client| {
            let keys = (0..200).map(move |number| format!("{directory}/{client}-{number}"));
            scope.spawn(move || keys.take_while(|key| set_large(server, key)).collect::<Vec<_>>())
        };
        [0, 1, 2, 3].map(write).into_iter().flat_map(|client| client.join().unwrap()).collect()
    })
}

/// Returns the error of a put of a new key, if it fails.
fn put_error(server: &Server) -> Value {
    let put = json!({"key": bytes("/new"), "value": bytes("1")});
    Caller::of(&server.url).call("kv/put", &put).1["error"].take()
}

fn delete_below(server: &Server, directory: &str) -> u64 {
    let range = json!({"key": bytes(&format!("{directory}/")), "range_end": bytes(&format!("{directory}0"))});
    number(&Caller::of(&server.url).succeed("kv/deleterange", &range)["deleted"])
}

fn alarms(server: &Server) -> Vec<Value> {
    list(&Caller::of(&server.url).succeed("maintenance/alarm", &json!({}))["alarms"]).to_vec()
}

fn metric(server: &Server, name: &str) -> u64 {
    Metrics::of(server).sum(name, &[])
}

/// Runs a command. Returns its exit status, and its output followed by its errors.
fn run(server: &Server, args: &[&str]) -> (Option<i32>, String) {
    let done = etcd(args).args(["-u", &server.url]).output().unwrap();
    (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

#[test]
#[ignore = "slow_clients"]
fn full_store_refuses_restarts_and_can_be_emptied() {
    let dir = TempDir::new().unwrap();
    let mut server = start_with_memory(dir.path(), 320);
    assert_eq!(metric(&server, "etcd_data_limit_bytes"), 64 * MIB);
    let mut keys = Vec::new();
    while metric(&server, "etcd_data_footprint_bytes") < 52 * MIB {
        keys.push(format!("/a/first-{}", keys.len()));
        assert!(set_large(&server, &keys[keys.len() - 1]));
    }
    server.wait_for_log("WARN data limit nearly reached: ");
    keys.extend(fill(&server, "/a"));
    let footprint = metric(&server, "etcd_data_footprint_bytes");
    assert!((64 * MIB..65 * MIB).contains(&footprint), "{footprint}");
    assert_eq!(metric(&server, "etcd_memory_pool_bytes"), 320 * MIB);
    let data = Metrics::of(&server).sum("etcd_memory_pool_used_bytes", &[("pool", "data")]);
    assert_eq!(data, footprint);
    server.wait_for_log("WARN data limit reached: ");
    let refused = server.post("/v1/keys/new", &[("value", "1")]).body;
    assert_eq!(refused, "data limit reached: delete keys, or give the machines more memory\n");
    assert!(keys.iter().all(|key| set_large(&server, key)), "overwrites add nothing");
    server.kill();
    let server = start_with_memory(dir.path(), 320);
    assert_eq!(put_error(&server), NO_SPACE);
    assert_eq!(delete_below(&server, "/a"), keys.len() as u64);
    assert!(alarms(&server).is_empty());
    assert!(fill(&server, "/b").len() >= 127);
}

#[test]
fn store_above_its_limit_opens_and_refuses_only_what_adds_data() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let (caller, lease) = (Caller::of(&server.url), json!({"ID": 7, "TTL": 600}));
    caller.succeed("lease/grant", &lease);
    assert!(set_large(&server, "/a/1") && set_large(&server, "/a/2"));
    caller.put("/pod", "old");
    server.kill();
    let server = start_with_limit(dir.path(), "256KiB");
    let caller = Caller::of(&server.url);
    let (_, refused) = caller.call("kv/put", &json!({"key": bytes("/new")}));
    assert_eq!((&refused["code"], &refused["error"]), (&json!(8), &json!(NO_SPACE)));
    assert_eq!(caller.fail("lease/grant", &json!({"TTL": 600})), NO_SPACE);
    let (refused, text) = (
        server.post("/v1/keys/new", &[("value", "1")]),
        "data limit reached: delete keys, or raise --data-limit\n",
    );
    assert_eq!((refused.status, &*refused.body), (507, text));
    let (status, output) = run(&server, &["set", "/new", "1"]);
    assert!(status == Some(1) && output.contains("data limit reached"), "{output}");
    let (status, output) = run(&server, &["status"]);
    assert!(
        status == Some(9) && output.contains("limit reached: 1.0 MiB of 256.0 KiB"),
        "{output}"
    );
    assert_eq!(server.get("/health").header("x-etcd-condition"), "data-limit-reached");
    let health = ["/health", "/health?exclude=NOSPACE", "/readyz"].map(|it| server.get(it).status);
    assert_eq!(health, [503, 200, 200]);
    // Kubernetes updates and deletes like this.
    let (pod, put) =
        (json!({"key": bytes("/pod")}), json!({"key": bytes("/pod"), "value": bytes("new")}));
    for (version, step) in
        [(1, json!({"request_put": put})), (2, json!({"request_delete_range": pod}))]
    {
        let compare = json!({"key": bytes("/pod"), "target": "VERSION", "version": version});
        let txn =
            json!({"compare": [compare], "success": [step], "failure": [{"request_range": pod}]});
        assert_eq!(caller.succeed("kv/txn", &txn)["succeeded"], true);
    }
    assert!(caller.first_line("lease/keepalive", &lease).contains(r#""TTL":"600""#));
    caller.succeed("kv/compaction", &json!({"revision": 3}));
    assert_eq!(server.delete("/v1/keys/a/1").status, 200);
    assert_eq!((alarms(&server).len(), delete_below(&server, "/a")), (1, 1));
    assert_eq!((put_error(&server), run(&server, &["status"]).0), (Value::Null, Some(0)));
}

#[test]
#[ignore = "slow_clients"]
fn follower_with_little_memory_limits_the_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    let small = (cluster.leader() + 1) % 3;
    cluster.kill(small);
    cluster.memory.insert(small, 192);
    cluster.launch(small, &[]);
    cluster.wait(small);
    eventually("all machines know the limit", || {
        cluster.running().all(|server| metric(server, "etcd_data_limit_bytes") == 24 * MIB)
    });
    let (leader, other) = (cluster.leader(), (small + 1) % 3);
    let keys = fill(cluster.server(leader), "/a");
    assert!((47..=49).contains(&keys.len()), "{} keys", keys.len());
    let alarm = json!({"memberID": cluster.id(small).to_string(), "alarm": "NOSPACE"});
    for server in cluster.running() {
        assert_eq!((put_error(server), alarms(server)), (json!(NO_SPACE), vec![alarm.clone()]));
    }
    // A follower forwards these in the same messages, and each gets its own response.
    let (follower, is_over) = (cluster.server((leader + 1) % 3), AtomicBool::new(false));
    thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    assert_ne!(put_error(follower), Value::Null);
                }
            });
        }
        for _ in 0..50 {
            eventually("a deletion", || {
                let status = follower.delete("/v1/keys/none").status;
                assert_ne!(status, 507);
                status == 404
            });
        }
    });
    // Its limit counts while it is down, and for a new leader.
    for stopped in [small, leader] {
        cluster.kill(stopped);
        eventually("a refusal", || put_error(cluster.running().next().unwrap()) == NO_SPACE);
        let name = format!("node{}", small + 1);
        until_condition(cluster.running().next().unwrap(), &name, "data-limit-reached");
        cluster.launch(stopped, &[]);
        cluster.wait(stopped);
    }
    assert_eq!(delete_below(cluster.server(small), "/a"), keys.len() as u64);
    assert!(set_large(cluster.server(small), "/b") && alarms(cluster.server(other)).is_empty());
}

#[test]
#[ignore = "slow_clients"]
fn store_with_400_000_small_keys_takes_more_with_512_mebibytes() {
    let (dir, value) = (TempDir::new().unwrap(), "v".repeat(100));
    let old = Server::start(dir.path());
    let mut client = Grpc::of(&old);
    for group in 0..3125 {
        assert!(client.put((0..128).map(|key| format!("/app/{group}-{key}")), &value));
    }
    drop(client);
    old.stop("-TERM");
    let server = start_with_memory(dir.path(), 512);
    assert!(set_large(&server, "/new") && alarms(&server).is_empty());
    let footprint = metric(&server, "etcd_data_footprint_bytes");
    assert!((100 * MIB..115 * MIB).contains(&footprint), "{footprint}");
}

#[test]
fn status_has_the_fields_of_etcd() {
    let dir = TempDir::new().unwrap();
    let server = start_with_limit(dir.path(), "1MiB");
    let status = || Caller::of(&server.url).succeed("maintenance/status", &json!({}));
    let empty = status();
    let fields = ["storageVersion", "dbSizeQuota", "downgradeInfo", "errors"].map(|it| &empty[it]);
    assert_eq!(fields, [&json!("3.6.0"), &json!("1048576"), &json!({}), &Value::Null]);
    assert_eq!(fill(&server, "/a").len(), 2);
    let (full, id) = (status(), number(&empty["header"]["member_id"]));
    assert_eq!(full["errors"], json!([format!("memberID:{id} alarm:NOSPACE")]));
    assert!(number(&full["dbSize"]) >= number(&full["dbSizeQuota"]));
    assert_eq!(run(&server, &["quota", "set", "100KiB"]).0, Some(0));
    assert_eq!(status()["dbSizeQuota"], "102400");
}

#[test]
#[ignore = "slow_clients"]
fn quota_of_etcd_counts_keys_and_values_alone() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(
        dir.path(),
        &["-c", "0", "-s", "0", "--quota-backend-bytes", "33554432"],
    );
    let (mut client, value) = (Grpc::of(&server), "v".repeat(50));
    for group in 0..600 {
        assert!(client.put((0..100).map(|key| format!("/services/{group}-{key}/addr")), &value));
    }
    let sizes = || {
        let status = Caller::of(&server.url).succeed("maintenance/status", &json!({}));
        let metrics = ["etcd_mvcc_db_total_size_in_bytes", "etcd_server_quota_backend_bytes"];
        let sizes = [number(&status["dbSize"]), number(&status["dbSizeQuota"])];
        assert_eq!(sizes, metrics.map(|name| metric(&server, name)));
        sizes
    };
    assert!(matches!(sizes(), [4_000_000..6_000_000, 33_554_432]), "{:?}", sizes());
    assert!(alarms(&server).is_empty() && run(&server, &["status"]).0 == Some(0));
    fill(&server, "/a");
    assert!((32 * MIB..35 * MIB).contains(&sizes()[0]), "{:?}", sizes());
    assert_eq!((alarms(&server).len(), put_error(&server)), (1, json!(NO_SPACE)));
}

#[test]
fn refusal_names_the_quota_of_another_machine() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.change_own_args(|_| vec!["--quota-backend-bytes".to_owned(), "100000".to_owned()]);
    cluster.add();
    let value = "v".repeat(200_000);
    let mut keys = 0..;
    // The first machine learns the settings of the other within a second.
    eventually("a refusal names the flag", || {
        let path = format!("/v1/keys/{}", keys.next().unwrap());
        let reply = cluster.server(0).post(&path, &[("value", &value)]);
        reply.body == "data limit reached: delete keys, or raise --quota-backend-bytes\n"
    });
}

/// Starts a cluster with about 1.5 MiB of data below `/a`.
fn start_with_data(machines: usize, args: &[&str]) -> Cluster {
    let cluster = Cluster::start(machines, args);
    for number in 0..3 {
        assert!(set_large(cluster.server(0), &format!("/a/{number}")));
    }
    cluster
}

#[test]
fn new_machine_gets_no_vote_while_the_data_exceeds_its_limit() {
    let mut cluster = start_with_data(1, &[]);
    let dir = TempDir::new().unwrap();
    let mut command = etcd(&["-c", "0", "-s", "0", "-n", "small", "--data-limit", "1MiB"]);
    command.arg("-C").arg(cluster.peer_address(0)).arg("-d").arg(dir.path());
    let mut small = Server::launch(&mut command);

    let why = "gets no vote: the data exceeds the machine's data limit: 1.5 MiB of 1.0 MiB used";
    small.wait_for_log(&format!("WARN this machine {why}"));
    cluster.wait_for_log(0, &format!("WARN machine small {why}"));
    let first = cluster.server(0);
    assert_eq!(put_error(first), Value::Null);
    until_condition(first, "small", "data-limit-near");

    assert_eq!(delete_below(first, "/a"), 3);
    small.wait_until_ready();
    assert_eq!(small.get("/readyz").status, 200);
}

#[test]
fn replica_is_not_promoted_while_the_data_exceeds_its_limit() {
    let mut cluster = start_with_data(2, &[]);
    cluster.change_own_args(|_| ["--replica", "--data-limit", "1MiB"].map(str::to_owned).to_vec());
    cluster.add();

    for through in 0..3 {
        eventually("the refusal names the limit", || {
            cluster.machine("promote", 2, through).unwrap_err().contains("1.5 MiB of 1.0 MiB used")
        });
    }
    let replica = json!({"ID": cluster.id(2).to_string()});
    let refusal = Caller::of(&cluster.server(0).url).fail("cluster/member/promote", &replica);
    assert!(refusal.contains("whose data limit exceeds"), "{refusal}");
    assert_eq!(put_error(cluster.server(0)), Value::Null);

    assert_eq!(delete_below(cluster.server(0), "/a"), 3);
    eventually("the promotion", || cluster.machine("promote", 2, 0).is_ok());
}

#[test]
fn full_cluster_gives_a_vote_to_a_machine_with_nearly_its_limit() {
    let mut cluster = start_with_data(1, &[]);
    cluster.change_own_args(|at| vec!["--data-limit".to_owned(), format!("{}KiB", 1000 - 20 * at)]);
    cluster.restart(0);
    assert_eq!(put_error(cluster.server(0)), NO_SPACE);

    cluster.add();
    assert_eq!(cluster.server(1).get("/readyz").status, 200);
}
