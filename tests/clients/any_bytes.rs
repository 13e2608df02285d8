//! Keys and values of any bytes: through both APIs, the commands, and the files of a machine.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_follow::Follower;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_stream::StreamExt as _;

use crate::clients::caller::{Caller, list, number};
use crate::support::cluster::Cluster;
use crate::support::{Server, etcd, eventually, timeout};

const VALUE: &[u8] = b"\x00\xffa value that is no text\xfe";

/// In byte order.
fn keys() -> Vec<Vec<u8>> {
    let (deep, long) = ("/d".repeat(300), format!("/l/{}", "x".repeat(100_000)));
    let keys: [&[u8]; 9] = [
        b"\x00\x80",
        b"/",
        b"//",
        "/b/␛FF".as_bytes(),
        b"/b/\xff",
        b"/b/\xff/c",
        deep.as_bytes(),
        long.as_bytes(),
        b"\xff\xff",
    ];
    keys.map(Vec::from).into()
}

fn all() -> Value {
    json!({"key": "AA==", "range_end": "AA=="})
}

fn put(caller: &Caller, key: &[u8], lease: u64) {
    let [key, value] = [key, VALUE].map(|bytes| STANDARD.encode(bytes));
    caller.succeed("kv/put", &json!({"key": key, "value": value, "lease": lease}));
}

fn decoded(field: &Value) -> Vec<u8> {
    STANDARD.decode(field.as_str().unwrap()).unwrap()
}

/// Returns the keys of a range, which must all have the value.
fn stored(caller: &Caller, range: &Value) -> Vec<Vec<u8>> {
    let response = caller.succeed("kv/range", range);
    let found = list(&response["kvs"]);
    assert!(found.iter().all(|it| decoded(&it["value"]) == VALUE));
    assert_eq!(number(&response["count"]), found.len() as u64);
    found.iter().map(|it| decoded(&it["key"])).collect()
}

fn with_keys(dir: &Path, args: &[&str]) -> (Server, Caller) {
    let server = Server::start_with(dir, args);
    let caller = Caller::of(&server.url);
    for key in keys() {
        put(&caller, &key, 0);
    }
    (server, caller)
}

fn run(args: &[&str]) -> Vec<u8> {
    let output = etcd(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

#[test]
fn any_key_is_replicated_watched_leased_and_restored() {
    let cluster = Cluster::start(3, &[]);
    let [first, second] = [1, 2].map(|next| cluster.server((cluster.leader() + next) % 3));
    let (writer, reader) = (Caller::of(&first.url), Caller::of(&second.url));
    writer.succeed("lease/grant", &json!({"ID": 7, "TTL": 600}));
    keys().iter().rev().for_each(|key| put(&writer, key, 7));
    assert_eq!(stored(&reader, &all()), keys());
    let leased = reader.succeed("lease/timetolive", &json!({"ID": 7, "keys": true}));
    assert!(list(&leased["keys"]).iter().map(decoded).eq(keys()));

    let from_start = json!({"key": "L2Iv/w==", "range_end": "L2Iw", "start_revision": 1});
    let watch = reader.stream("watch", &json!({"create_request": from_start}));
    let events = watch.flat_map(|response| list(&response["events"]).to_vec());
    let watched: Vec<_> = events.take(2).map(|event| decoded(&event["kv"]["key"])).collect();
    assert_eq!(watched, [&b"/b/\xff/c"[..], b"/b/\xff"]);

    let index = second.get("/v1/keys/b").header("x-etcd-index").to_owned();
    writer.succeed("lease/revoke", &json!({"ID": 7}));
    assert!(stored(&reader, &all()).is_empty());
    assert_eq!(
        stored(&reader, &json!({"key": "AA==", "range_end": "AA==", "revision": 10})),
        keys()
    );
    let undo = [("all", "true"), ("at", &index), ("leases", "true")];
    assert_eq!(first.post("/v1/undo/", &undo).status, 200);
    assert_eq!(stored(&reader, &all()), keys());
}

#[tokio::test]
async fn text_apis_show_and_take_the_escaped_form() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let (server, caller) = with_keys(dir.path(), &["-c", "0", "-s", "0"]);
    let escaped = ["/b/␛E2␛90␛9BFF", "/b/␛FF", "/b/␛FF/c"];
    for route in ["/v1/keys/b?limit=1", "/v1/keys/b?limit=1&recursive=true"] {
        let mut start = String::new();
        for key in escaped {
            let page = server.get(&format!("{route}&start={start}"));
            assert!(page.body.contains(&format!(r#""key":"{key}""#)), "{route}: {}", page.body);
            page.header("x-etcd-next").clone_into(&mut start);
        }
        assert_eq!(start, "");
    }
    let events = Follower::new([&server.url]).events().map(|event| event.unwrap().key.clone());
    let events = events.filter(|key| !etcd_projections::is_reserved(key)).take(keys().len());
    assert_eq!(events.map(|key| key.as_bytes().to_vec()).collect::<Vec<_>>().await, keys());

    for key in escaped {
        assert!(run(&["get", key, "-u", &server.url]).starts_with(VALUE), "{key}");
        run(&["delete", key, "-u", &server.url]);
    }
    assert!(stored(&caller, &json!({"key": "L2Iv", "range_end": "L2Iw"})).is_empty());
    assert_eq!(server.put("/v1/keys/b/%E2%90%9B80", &[("value", "text")]).status, 200);
    assert_eq!(caller.succeed("kv/range", &json!({"key": "L2IvgA=="}))["count"], "1");
}

#[test]
fn any_key_is_listed_and_imported() {
    let dirs = [(); 3].map(|()| TempDir::new().unwrap());
    let (server, _) = with_keys(dirs[0].path(), &["-c", "0", "-s", "0"]);
    let listed = String::from_utf8(run(&["ls", "/", "-u", &server.url])).unwrap();
    assert!(["/", "/b/", "/d/"].iter().all(|key| listed.lines().any(|it| it == *key)), "{listed}");
    let (copy, file) = (Server::start(dirs[1].path()), dirs[2].path().join("keys"));
    fs::write(&file, run(&["ls", "--recursive", "--json", "-u", &server.url])).unwrap();
    run(&["import", file.to_str().unwrap(), "-u", &copy.url]);
    assert_eq!(stored(&Caller::of(&copy.url), &all()), keys());
}

#[test]
fn any_key_survives_checkpoints_sealing_and_an_export() {
    let (dir, copy) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let small = ["-c", "0", "-s", "0", "--segment-bytes", "4096", "--checkpoint-bytes", "8000"];
    let (server, caller) = with_keys(dir.path(), &small);
    eventually("a sealed file", || {
        put(&caller, b"/", 0);
        let mut files = fs::read_dir(dir.path().join("archive")).unwrap().flatten();
        files.any(|file| file.path().extension().is_some_and(|it| it == "sealed"))
    });
    server.kill();
    let [from, to, file] = [dir.path(), &copy.path().join("data"), &copy.path().join("log")]
        .map(|path| path.to_str().unwrap().to_owned());
    let server = Server::start_with(dir.path(), &small);
    assert_eq!(stored(&Caller::of(&server.url), &all()), keys());
    server.stop("-TERM");

    run(&["log", "verify", "-d", &from]);
    fs::write(&file, run(&["log", "export", "-d", &from])).unwrap();
    assert!(fs::read_to_string(&file).unwrap().contains(r#""key":{"escaped":"/b/␛FF"}"#));
    run(&["log", "import", &file, "-d", &to]);
    let server = Server::start(Path::new(&to));
    assert_eq!(stored(&Caller::of(&server.url), &all()), keys());
}

#[test]
fn binary_values_of_both_apis_are_bytes_in_the_log() {
    let url = format!("data:;base64,{}", STANDARD.encode(VALUE));
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    put(&caller, b"/v3", 0);
    server.put("/v1/keys/v1", &[("value", &url)]);
    assert_eq!(stored(&caller, &all()), [b"/v1", b"/v3"]);
    let log = fs::read(dir.path().join("wal/wal-1")).unwrap();
    let count = |part: &[u8]| log[..1 << 16].windows(part.len()).filter(|it| *it == part).count();
    assert_eq!([count(VALUE), count(url.as_bytes())], [2, 0]);

    // Its bytes are text, and it still reads back as it was written.
    server.put("/v1/keys/url", &[("value", "data:;base64,aGk=")]);
    assert!(server.get("/v1/keys/url").body.contains(r#""value":"data:;base64,aGk=""#));
    caller.succeed("kv/put", &json!({"key": "/w=="}));
}
