//! Importing keys from other stores into a running machine.

use std::io::Write as _;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, etcd};

/// An export of etcd 3: `/app` has a value and keys below it, and `/lock` has a lease.
const ETCD3: &str = r#"{"header":{"revision":9},"kvs":[
{"key":"L2FwcA==","value":"eA=="},
{"key":"L2FwcC9iaW4=","value":"AP8BYmlu"},
{"key":"L2FwcC9lbXB0eQ=="},
{"key":"L2xvY2s=","value":"bWU=","lease":7},
{"key":"Zm9v","value":"YmFy"}],"count":5}"#;

/// Runs an import of this text. Returns the exit status, the summary, and the entries that were not
/// imported.
fn import(args: &[&str], text: &str) -> (i32, String, String) {
    let mut command = etcd(&[&["import", "-"], args].concat());
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let [summary, skipped] =
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    (output.status.code().unwrap(), summary, skipped)
}

/// The value of a key, as JSON shows it.
fn value(server: &Server, key: &str) -> Value {
    let response = server.get(&format!("/v1/keys{key}"));
    serde_json::from_str::<Value>(&response.body)
        .map_or(json!(response.status), |all| all["value"].clone())
}

#[test]
fn keys_of_other_stores_are_imported() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let into = ["-u", &server.url];

    // What a path cannot hold, and what would outlive its lease, is listed. All else is imported.
    let (status, summary, skipped) = import(&into, ETCD3);
    assert_eq!((status, &*summary), (8, "imported 3 keys\n"), "{skipped}");
    let lines: Vec<_> = skipped.lines().collect();
    assert!(
        lines[0].starts_with(".kvs[0]: /app: not imported: other keys are below it"),
        "{skipped}"
    );
    assert!(lines[1].starts_with(".kvs[3]: /lock: not imported: it has a lease"), "{skipped}");
    assert!(lines[2].contains("1 key gets a leading slash; --exact"), "{skipped}");
    let found = ["/app/bin", "/app/empty", "/lock", "/foo"].map(|key| value(&server, key));
    assert_eq!(found, [json!("data:;base64,AP8BYmlu"), json!(""), json!(404), json!("bar")]);

    // A key expires when it would have expired there.
    let soon = chrono::Utc::now() + chrono::TimeDelta::seconds(1000);
    let etcd2 = json!({"action": "get", "node": {"dir": true, "nodes": [
        {"key": "/job", "value": "1", "ttl": 5000, "expiration": soon},
        {"key": "/old", "value": "1", "ttl": 1, "expiration": "2020-01-01T00:00:00Z"},
    ]}});
    let (status, summary, _) = import(&into, &etcd2.to_string());
    assert_eq!((status, &*summary), (0, "imported 1 key, skipped 1 entry\n"));
    let job: Value = serde_json::from_str(&server.get("/v1/keys/job").body).unwrap();
    assert!((900..=1000).contains(&job["ttl"].as_u64().unwrap()), "{job}");

    // The last of several values counts, and existing keys are kept if asked.
    let lines = "foo\tnew\r\nlast\t1\r\nlast\ttwo\twords\r\n";
    let into = ["-u", &server.url, "--format", "lines"];
    let (status, summary, _) = import(&[&into[..], &["--prefix", "/from/file"]].concat(), lines);
    assert_eq!((status, &*summary), (0, "imported 3 keys\n"));
    assert_eq!(value(&server, "/from/file/last"), "two\twords");
    let (status, summary, _) = import(&[&into[..], &["--if-absent"]].concat(), lines);
    assert_eq!((status, &*summary), (0, "imported 1 key, kept 2 that exist\n"));
    assert_eq!([value(&server, "/foo"), value(&server, "/last")], ["bar", "1"]);

    // What a cluster lists can be imported, with all bytes and lifetimes.
    let into = ["-u", &server.url];
    let listing = server.get("/v1/keys/?recursive=true").body;
    let (status, _, skipped) = import(&[&into[..], &["--prefix", "/copy"]].concat(), &listing);
    assert_eq!(status, 0, "{skipped}");
    assert_eq!(value(&server, "/copy/app/bin"), "data:;base64,AP8BYmlu");
    let job: Value = serde_json::from_str(&server.get("/v1/keys/copy/job").body).unwrap();
    assert!((900..=1000).contains(&job["ttl"].as_u64().unwrap()), "{job}");
}

#[test]
fn exact_import_keeps_the_keys_of_etcd_3() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let imported = import(&["-u", &server.url, "--exact", "--lease-ttl", "60"], ETCD3);
    assert_eq!(imported, (0, "imported 5 keys\n".to_owned(), String::new()));
    let found = ["/app", "/app/empty", "/?exact=foo", "/foo"].map(|key| value(&server, key));
    assert_eq!(found, [json!("x"), json!(""), json!("bar"), json!(404)]);
}

/// Returns a key with its value, as etcd 3 exports it.
fn key_value(key: &[u8], value: &[u8]) -> Value {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)})
}

#[test]
fn import_fails_if_it_would_merge_or_drop_a_key() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in [&b"foo"[..], b"/routes/", b"/a//b", b"/\xff", b"/", b"/_etcd/x"] {
        let export = json!({"header": {}, "kvs": [key_value(b"/foo", b"1"), key_value(key, b"")]});
        let (status, summary, why) = import(&["-u", &server.url], &export.to_string());
        assert_eq!((status, &*summary), (8, "imported 1 key\n"), "{export}: {why}");
        assert_eq!(value(&server, "/foo"), "1");
    }
}

#[test]
fn exact_import_takes_what_put_takes() {
    let dir = TempDir::new().unwrap();
    let [first, second] = ["first", "second"].map(|name| Server::start(&dir.path().join(name)));
    let call = |server: &Server, method: &str, request: &Value| -> Value {
        let call = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/{method}", server.url));
        let mut response = call.send(request.to_string()).unwrap();
        let text = response.body_mut().read_to_string().unwrap();
        assert_eq!(response.status(), 200, "{text}");
        text.parse().unwrap()
    };
    let (long, deep) = ("/k".to_owned() + &"k".repeat(100_000), "/d".repeat(500));
    let keys = [&b"/"[..], b"//", b"\0", b"/\xff", b"/routes/", long.as_bytes(), deep.as_bytes()];
    let mut puts = keys.map(|key| key_value(key, b"\xfe")).to_vec();
    // With its key and the headers of both fields, this request has the maximum size.
    puts.push(key_value(b"/v", &vec![b'v'; (3 << 19) - 8]));
    for put in &puts {
        call(&first, "put", put);
    }
    let export = json!({"header": {}, "kvs": puts}).to_string();
    let imported = import(&["-u", &second.url, "--exact"], &export);
    assert_eq!(imported, (0, "imported 8 keys\n".to_owned(), String::new()));
    for (at, put) in puts.iter().enumerate() {
        let found = call(&second, "range", &json!({"key": put["key"]}));
        assert!(found["kvs"][0]["value"] == put["value"], "key {at}");
    }
}

/// A file as people save it has the result of the clean one, or is refused as a whole.
#[test]
fn input_is_never_misread() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let array = "[\n {\"action\": \"GET\", \"key\": \"/a\", \"value\": \"8080\"},
        {\"action\": \"GET\", \"key\": \"/b\", \"value\": \"true\"}]";
    let keys_only = r#"{"header":{},"kvs":[{"key":"L2E=","version":1}],"count":1}"#;
    for (text, why) in [
        ("/a\t8080\n/b\t\"true\"\n", "line 2: the value is in quotes; use --format tsv"),
        ("/a\t8080\tthe port\n", "line 1: there is a third column"),
        ("Parameter\tWert\n/a\t8080\n", "line 1: this looks like a header row"),
        (keys_only, "export without --keys-only"),
        ("", "it is empty"),
        ("[]\n", "it is empty"),
        ("key\tvalue\n", "it is empty"),
        ("\u{feff}\r\n", "it is empty"),
    ] {
        let (status, _, error) = import(&["-u", &server.url], text);
        assert!(status == 1 && error.contains(why), "{text:?}: {status} {error}");
        assert_eq!(value(&server, "/a"), 404);
    }
    for (at, (flags, text)) in [
        (&[][..], "/a\t8080\r/b\ttrue\r"),
        (&[], "Key\tValue\r\n/a\t8080\r\n/b\ttrue\r\n"),
        (&[], "\"/a\"\t\"8080\"\n\"/b\"\t\"true\"\n"),
        (&["--format", "tsv"], "/a\t8080\t\n/b\t\"true\"\t\n"),
        (&[], array),
    ]
    .into_iter()
    .enumerate()
    {
        let prefix = format!("/{at}");
        let (status, summary, error) =
            import(&[&["-u", &server.url, "--prefix", &prefix], flags].concat(), text);
        assert!(status == 0 && summary.starts_with("imported 2 keys"), "{text:?}: {error}");
        assert_eq!(["a", "b"].map(|key| value(&server, &format!("/{at}/{key}"))), ["8080", "true"]);
    }
    for (text, summary) in [("", "imported 0 keys\n"), (keys_only, "imported 1 key\n")] {
        let (status, found, _) = import(&["-u", &server.url, "--allow-empty"], text);
        assert_eq!((status, &*found), (0, summary));
    }
}

/// A broken export, or a check, writes nothing.
#[test]
fn export_is_checked_before_the_first_write() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let consul =
        r#"[{"key":"a","flags":0,"value":"MQ=="},{"key":"b//c","flags":0,"value":"MQ=="}]"#;
    let (status, _, why) = import(&["-u", &server.url], consul.trim_end_matches(']'));
    assert_eq!(status, 1);
    assert!(why.starts_with("etcd: cannot read standard input: EOF while parsing"), "{why}");
    let (status, _, why) = import(&["-u", &server.url], "a\t1\n\u{1f}b\t2\n");
    assert_eq!(status, 1);
    let expected = "etcd: cannot read standard input: line 2: the key has control characters";
    assert!(why.starts_with(expected), "{why}");
    let (status, summary, why) = import(&["-u", &server.url, "--dry-run"], consul);
    assert_eq!((status, &*summary), (8, "can import 1 key\n"));
    assert!(why.starts_with(".[1]: b//c: not imported: not a valid path"), "{why}");
    assert_eq!(value(&server, "/a"), 404);
}

#[test]
fn full_quota_is_reported_once() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    assert_eq!(server.put("/v1/quotas/full", &[("bytes", "1")]).status, 200);
    let lines: Vec<_> = (0..40).map(|number| format!("/full/{number}\tx\n")).collect();

    let (status, summary, skipped) =
        import(&["-u", &server.url], &(lines.concat() + "/other\tx\n"));
    assert_eq!((status, &*summary), (8, "imported 1 key\n"), "{skipped}");
    let expected = [
        "line 1: /full/0: not imported: refused: quota exceeded: at most 1 B under /full",
        "39 more entries not imported, for the same reason as line 1",
        "etcd: 40 entries cannot be imported",
    ];
    assert_eq!(skipped.lines().collect::<Vec<_>>(), expected);
}
