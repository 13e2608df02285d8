//! No read ends a machine: a full one gets every kind of read, many at once and some slowly, beside
//! overwrites. `READS_SEED` chooses another order.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, RwLock};
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, revision};
use crate::clients::choices::Choices;
use crate::clients::grpc::{Grpc, below, field, number_field};
use crate::clients::http2::RANGE;
use crate::support::metrics::Metrics;
use crate::support::{Server, StopOnDrop, WAIT_TIMEOUT, etcd_with_memory, eventually};

/// How many clients read at the same time, besides those that have stopped reading.
const READERS: usize = 12;

/// A stream has at least this much, and no client reads more of anything.
const READ_BYTES: usize = 2 << 20;

/// What is stored: values of a size, so many in each transaction.
#[derive(Clone, Copy)]
struct Shape {
    value_bytes: usize,
    together: usize,
}

impl Shape {
    fn put(self, client: &mut Grpc<'_>, group: usize, letter: &str) -> bool {
        let keys = (0..self.together).map(|key| format!("/d/{}/{group}-{key}", group % 8));
        client.put(keys, &letter.repeat(self.value_bytes))
    }
}

/// The index and the revision at which the store was full.
#[derive(Clone, Copy)]
struct Then {
    index: u64,
    revision: u64,
}

#[derive(Clone, Debug)]
enum Read {
    /// The method with the path, and the body.
    Http(String, String),
    Grpc(&'static str, Vec<u8>),
}

fn get(path: impl AsRef<str>) -> Read {
    Read::Http(format!("GET {}", path.as_ref()), String::new())
}

fn gateway(method: &str, request: &Value) -> Read {
    Read::Http(format!("POST /v3/{method}"), request.to_string())
}

/// Returns the largest reads of a route.
fn reads_of_route(route: &str, Then { index, revision }: Then) -> Vec<Read> {
    let range = json!({"key": bytes("/d/"), "range_end": bytes("/d0"), "revision": revision});
    let post = |path| Read::Http(format!("POST {path}"), String::new());
    match route {
        "/v1/keys" => ["d?recursive=true", "d/1?", "d/1/1-0?", "d?recursive=true&match=b"]
            .into_iter()
            .flat_map(|it| {
                [get(format!("/v1/keys/{it}")), get(format!("/v1/keys/{it}&at={index}"))]
            })
            .chain([get("/v1/keys/d?recursive=true&stream=true")])
            .collect(),
        "/v1/list" => vec![get("/v1/list/d/1"), get(format!("/v1/list/d?at={index}"))],
        "/v1/watch" => vec![get("/v1/watch/d?index=1&stream=true"), get("/v1/watch/d?index=1")],
        "/v1/history" => vec![
            get("/v1/history/d?recursive=true"),
            get("/v1/history/d?recursive=true&reverse=true"),
        ],
        "/v1/diff" => vec![get("/v1/diff/d?from=0"), get(format!("/v1/diff/d?from={index}"))],
        "/v1/log" => vec![get("/v1/log?limit=1000"), get("/v1/log?after=0&prefix=/d/1")],
        "/v1/commits" => vec![get("/v1/commits")],
        "/v1/feed" => {
            vec![get(format!("/v1/feed?start={index}")), get("/v1/feed?start=now&prefix=/d/1")]
        }
        "/v1/state" => vec![get(format!("/v1/state?at={index}"))],
        "/v1/undo" => ["at=0".to_owned(), format!("at={index}"), format!("from={index}")]
            .map(|undone| post(format!("/v1/undo/d?dry_run=true&{undone}")))
            .into(),
        "/v1/erase" => vec![post("/v1/erase?prefix=/d/&dry_run=true".to_owned())],
        "/v1/timeline" => vec![get("/v1/timeline?prefix=/d")],
        "/v1/top" => vec![get("/v1/top?from=0&limit=1000"), get("/v1/top/d?depth=8&sort=bytes")],
        "/v1/quotas" | "/v1/retention" | "/v1/machines" | "/v1/leader" | "/leader" | "/version"
        | "/livez" | "/readyz" | "/metrics" => vec![get(route)],
        "/v3" => vec![
            gateway("kv/range", &range),
            gateway("maintenance/snapshot", &json!({})),
            gateway(
                "watch",
                &json!({"create_request": {"key": bytes("/d/"), "range_end": bytes("/d0"), "start_revision": 1}}),
            ),
        ],
        // These write, or read no keys.
        "/v1/testAndSet" | "/v1/decode" | "/v1/auth" | "/v1/backup" | "/v1/damage"
        | "/v1/pulse" | "/health" | "/v1/mirror" | "/v1/openapi.yaml" | "/debug" | "other" => {
            vec![]
        }
        service if service.contains("pb.") => vec![],
        _ => panic!("which reads has {route}?"),
    }
}

/// Returns the largest reads of a method of gRPC.
fn reads_of_method(method: &'static str, then: Then) -> Vec<Read> {
    let (now, (service, name)) =
        (below("/d"), method.split_once('.').unwrap().1.split_once('/').unwrap());
    let old = [now.clone(), number_field(4, then.revision)].concat();
    let by_value = [now.clone(), number_field(5, 2), number_field(6, 4)].concat();
    let messages = match (service, name) {
        ("KV", "Range") => vec![now, old, by_value],
        ("KV", "RangeStream") => vec![now, old],
        ("KV", "Txn") => vec![[field(2, field(1, now)), field(2, field(1, old))].concat()],
        ("Watch", _) => vec![field(1, [now, number_field(3, 1), number_field(6, 1)].concat())],
        ("Lease", "LeaseTimeToLive") => vec![[number_field(1, 7), number_field(2, 1)].concat()],
        ("Maintenance", "HashKV") => vec![number_field(1, then.revision)],
        ("Lease", "LeaseLeases") | ("Maintenance", "Snapshot" | "Hash" | "Status" | "Alarm") => {
            vec![vec![]]
        }
        // These write, or read one key at most.
        ("KV", "Put" | "DeleteRange" | "Compact")
        | ("Lease", "LeaseGrant" | "LeaseRevoke" | "LeaseKeepAlive")
        | ("Maintenance", "Defragment" | "MoveLeader")
        | ("Cluster" | "Auth" | "Lock" | "Election" | "health.v1.Health", _) => vec![],
        _ => panic!("which reads has {method}?"),
    };
    messages.into_iter().map(|message| Read::Grpc(method, message)).collect()
}

impl Read {
    /// Sends it, and reads up to a size. Calls `then` before it disconnects. It must be answered, or be refused in a
    /// way that tells the client what to do.
    fn send(&self, server: &Server, max_bytes: usize, then: impl FnOnce()) {
        match self {
            Self::Http(line, body) => {
                let mut stream =
                    TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
                stream.set_read_timeout(Some(2 * WAIT_TIMEOUT)).unwrap();
                let headers = format!(
                    "host: localhost\r\nconnection: close\r\ncontent-length: {}",
                    body.len()
                );
                write!(stream, "{line} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
                let mut start = Vec::new();
                // A response that holds too much is reset.
                let _read =
                    (&stream).take(max_bytes.clamp(12, 1024) as u64).read_to_end(&mut start);
                let start = String::from_utf8_lossy(&start);
                let is_too_large =
                    start.contains(" of memory") || start.contains("more memory than");
                let is_expected = match start.get(9..12) {
                    Some("400" | "429") => {
                        is_too_large || start.contains("too many requests") || max_bytes == 0
                    }
                    status => matches!(status, Some("200" | "503" | "504") | None),
                };
                assert!(is_expected, "{line}: {start}");
                let _read = io::copy(&mut (&stream).take(max_bytes as u64), &mut io::sink());
                then();
            }
            Self::Grpc(method, message) => {
                let mut client = Grpc::of(server);
                let mut call = client.begin(method, message);
                let status = client.read(&mut call, max_bytes).unwrap_or_default();
                let is_late = status.starts_with("4 ") || status.contains("snapshot is incomplete");
                let is_refused = status.starts_with("8 ") || status.starts_with("14 ");
                assert!(
                    matches!(&*status, "" | "0") || is_late || is_refused,
                    "{method}: {status}"
                );
                then();
            }
        }
    }
}

/// Writes until the store is full. Returns the number of groups, which all exist.
fn fill(server: &Server, shape: Shape) -> usize {
    let (next, first_refused) = (AtomicUsize::new(0), AtomicUsize::new(usize::MAX));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut client = Grpc::of(server);
                let mut groups = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                let refused = groups.find(|group| !shape.put(&mut client, *group, "a"));
                first_refused.fetch_min(refused.unwrap(), Ordering::Relaxed);
            });
        }
    });
    first_refused.into_inner()
}

/// Reads a small key, writes it, and keeps a lease alive. A busy computer may make each of them try again.
fn use_small_keys(server: &Server) {
    eventually("a small read", || server.get("/v1/keys/small").status == 200);
    eventually("a small write", || server.put("/v1/keys/small", &[("value", "2")]).status == 200);
    let keep_alive = || Caller::of(&server.url).first_line("lease/keepalive", &json!({"ID": 7}));
    eventually("a keep-alive", || keep_alive().contains(r#""TTL":"600""#));
}

/// Sends each read twice, in a seeded order: once by a client that then stops reading, until all have been sent.
fn read_all(server: &Server, then: Then, choices: &mut Choices) {
    let of_routes = etcd_server::api::routes().flat_map(|route| reads_of_route(route, then));
    let reads =
        of_routes.chain(etcd_server::api::methods().flat_map(|it| reads_of_method(it, then)));
    let mut reads: Vec<_> = reads.flat_map(|read| [(read.clone(), true), (read, false)]).collect();
    reads.sort_by_cached_key(|_| choices.below(u64::MAX));
    let (reads, gate) = (Mutex::new(reads), RwLock::new(()));
    thread::scope(|stalled| {
        let _closed = gate.write().unwrap();
        let (reads, gate) = (&reads, &gate);
        let reader = move || {
            while let Some((read, stalls)) = { reads.lock().unwrap().pop() } {
                if stalls {
                    let (begun, has_begun) = std::sync::mpsc::channel();
                    stalled.spawn(move || {
                        read.send(server, 0, || drop((begun.send(()), gate.read())));
                    });
                    has_begun.recv().unwrap();
                } else {
                    read.send(server, READ_BYTES, || {});
                }
            }
        };
        let readers: Vec<_> = (0..READERS).map(|_| stalled.spawn(reader)).collect();
        for reader in readers {
            reader.join().unwrap();
        }
    });
}

/// Returns the machine after all reads, and its number of keys.
fn survive(dir: &TempDir, mebibytes: u64, shape: Shape) -> (Server, usize) {
    let seed = std::env::var("READS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut command = etcd_with_memory(mebibytes, &["-c", "0", "-s", "0", "-d"]);
    let server = Server::start_command(command.arg(dir.path()));
    let caller = Caller::of(&server.url);
    caller.succeed("lease/grant", &json!({"ID": 7, "TTL": 600}));
    caller.put("/small", "1");
    let groups = fill(&server, shape);
    let index = server.get("/v1/keys/small").number("x-etcd-index");
    let then = Then {
        index,
        revision: revision(&caller.succeed("kv/range", &json!({"key": bytes("/small")}))),
    };
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let (_over, goes_on) = (StopOnDrop(&is_over), || !is_over.load(Ordering::Relaxed));
        let server = &server;
        scope.spawn(move || {
            while goes_on() {
                use_small_keys(server);
            }
        });
        let mut client = Grpc::of(server);
        (0..groups / 8).for_each(|group| assert!(shape.put(&mut client, group, "b")));
        scope.spawn(move || {
            let groups = (0..groups).rev().cycle().take_while(|_| goes_on());
            groups.for_each(|group| {
                assert!(shape.put(&mut client, group, "c"), "overwrites add nothing");
            });
        });
        read_all(server, then, &mut Choices(seed));
    });
    let used = |pool| Metrics::of(&server).sum("etcd_memory_pool_used_bytes", &[("pool", pool)]);
    eventually("all memory of the readers is free", || used("reads") + used("responses") == 0);
    let old = [below("/d/1"), number_field(4, then.revision)].concat();
    let (status, bytes) = Grpc::of(&server).call(RANGE, &old);
    assert!(status.unwrap() == "0" && bytes > groups / 9 * shape.together * shape.value_bytes);
    (server, groups * shape.together)
}

/// The small twin of the next two tests.
#[test]
#[ignore = "faults: slow"]
fn smallest_machine_survives_every_read() {
    let dir = TempDir::new().unwrap();
    let (_server, keys) = survive(&dir, 256, Shape { value_bytes: 2000, together: 64 });
    assert!(keys > 10_000, "{keys} keys");
}

#[test]
#[ignore = "slow_clients"]
fn machine_with_large_values_survives_every_read() {
    let dir = TempDir::new().unwrap();
    let (_server, keys) = survive(&dir, 512, Shape { value_bytes: 400_000, together: 1 });
    assert!(keys > 400, "{keys} keys");
}

#[test]
#[ignore = "slow_clients"]
fn machine_with_small_values_survives_every_read_and_is_emptied_in_parts() {
    let dir = TempDir::new().unwrap();
    let (server, keys) = survive(&dir, 512, Shape { value_bytes: 100, together: 128 });
    assert!(keys > 550_000, "{keys} keys");
    let refused = server.delete("/v1/keys/d?recursive=true");
    assert!(refused.status == 400 && refused.body.contains("in parts"), "{refused:?}");
    assert_eq!(server.delete("/v1/keys/d/1?recursive=true&timeout=60").status, 200);
    assert_eq!(server.put("/v1/keys/new", &[("value", "1")]).status, 200);
}
