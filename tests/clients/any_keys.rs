//! Keys that no path names, as the v1 API and its clients see them.

use etcd_follow::Follower;
use etcd_log::KeyPath;
use itertools::Itertools as _;
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};
use tokio_stream::StreamExt as _;

use crate::clients::caller::{Caller, bytes};
use crate::support::{Credentials, Reply, Server, etcd, eventually, timeout};

/// They are written with the indexes 3 to 8.
const KEYS: [&str; 6] = ["/a", "/a//b", "/a/b", "foo", "foo/", "foo/bar"];

fn with_keys() -> (TempDir, Server, Caller) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    for key in KEYS {
        caller.put(key, &format!("old {key}"));
    }
    (dir, server, caller)
}

/// Returns the keys in the lines of a response, without those of the system.
fn keys(response: &Reply) -> Vec<String> {
    assert_eq!(response.status, 200, "{}", response.body);
    let key =
        |line| serde_json::from_str::<Value>(line).unwrap()["key"].as_str().unwrap().to_owned();
    response.body.lines().map(key).filter(|key| !key.starts_with("/_etcd")).collect()
}

#[test]
fn any_key_is_read_compared_and_restored() {
    let (_dir, server, caller) = with_keys();
    for key in KEYS {
        let get =
            |route: &str, query: &str| server.get(&format!("/v1/{route}/?exact={key}&{query}"));
        caller.put(key, "new");
        assert_eq!(get("keys", "raw=true").body, "new");
        assert_eq!(get("keys", "raw=true&at=8").body, format!("old {key}"));
        assert_eq!(keys(&get("history", "to=8")), [key]);
        assert_eq!(keys(&get("watch", "index=3")), [key]);
        assert_eq!(keys(&get("diff", "from=8")), [key]);
        assert_eq!(keys(&server.post("/v1/undo/", &[("exact", key), ("at", "8")])), [key]);
        assert_eq!(get("keys", "raw=true").body, format!("old {key}"));
    }
    assert_eq!(server.post("/v1/undo/", &[("exact", ""), ("at", "2")]).status, 400);
    assert_eq!(server.get("/v1/keys/a?exact=foo").status, 400);
}

#[test]
fn listings_have_all_keys_at_and_below_theirs() {
    let (dir, server, caller) = with_keys();
    // Enough for a block, so that the events before it are read from a file.
    caller.put("foo/bar", &"x".repeat(1 << 20));
    eventually("the events are stored", || {
        let mut files = std::fs::read_dir(dir.path().join("events")).unwrap().flatten();
        files.any(|file| file.metadata().is_ok_and(|it| it.len() > 200))
    });
    assert_eq!(keys(&server.get("/v1/keys/a?recursive=true")), KEYS[..3]);
    assert_eq!(keys(&server.get("/v1/keys/?exact=&recursive=true&at=6")), KEYS[..4]);
    assert_eq!(keys(&server.get("/v1/history/?exact=&recursive=true&to=8")), KEYS);
    assert!(server.get("/v1/list/a").body.contains(r#""Value":"old /a/b""#));
    assert_eq!(keys(&server.get("/v1/keys/?exact=foo&recursive=true&limit=1")), ["foo", "foo/"]);
    assert_eq!(server.get("/v1/list/?start=a&limit=1").header("x-etcd-next"), "");
    let (mut all, mut start) = (Vec::new(), String::new());
    while all.len() < KEYS.len() {
        let part = server.get(&format!("/v1/keys/?exact=&recursive=true&limit=1&start={start}"));
        all.extend(keys(&part));
        start = part.header("x-etcd-next").to_owned();
    }
    assert_eq!((all, start), (KEYS.map(String::from).into(), String::new()));
}

/// Lets alice read the root with everything below it, and the one key `foo`.
fn restrict(caller: &Caller) -> Caller {
    let [root, _] = caller.enable_auth();
    root.succeed("auth/role/add", &json!({"name": "dev"}));
    root.succeed("auth/user/grant", &json!({"user": "alice", "role": "dev"}));
    for (key, end) in [("/", "0"), ("foo", ""), ("", "")] {
        let perm = json!({"key": bytes(key), "range_end": bytes(end)});
        root.succeed("auth/role/grant", &json!({"name": "dev", "perm": perm}));
    }
    root
}

#[test]
fn permission_to_a_key_reveals_none_below_it() {
    let (_dir, server, caller) = with_keys();
    restrict(&caller);
    let alice = server.client_as("alice", "secret");
    assert_eq!(keys(&alice.get("/v1/keys/?exact=foo")), ["foo"]);
    for (route, positions) in [
        ("keys", &["", "at=8", "stream=true&index=1"][..]),
        ("list", &["", "at=8"]),
        ("history", &["", "from=1"]),
        ("diff", &["from=1", "from=1&to=8"]),
        ("watch", &["index=1", "stream=true&index=1"]),
    ] {
        for (key, position) in ["foo", ""].into_iter().cartesian_product(positions) {
            let path = format!("/v1/{route}/?exact={key}&recursive=true&{position}");
            assert_eq!(alice.get(&path).status, 403, "{path}");
        }
    }
}

#[tokio::test]
async fn follower_continues_after_keys_that_are_not_below_the_root() {
    timeout::begin();
    let (_dir, server, caller) = with_keys();
    restrict(&caller).put("/end", "");
    let follower = |user| {
        Follower::new([&server.url])
            .authorization(Credentials::password(user, "secret").0.parse().unwrap())
    };
    let below_root = follower("root").prefix(KeyPath::root());
    for (follower, expected) in
        [(follower("root"), &KEYS[..]), (below_root, &KEYS[..3]), (follower("alice"), &KEYS[..3])]
    {
        let keys = follower.events().map(|event| event.unwrap().key.to_string());
        let keys = keys.take_while(|key| key != "/end").filter(|key| !key.starts_with("/_etcd"));
        assert_eq!(keys.collect::<Vec<_>>().await, expected);
    }
}

#[test]
fn replay_prints_all_keys() {
    let (dir, server, _caller) = with_keys();
    server.stop("-TERM");
    for flags in [&[][..], &["--json"]] {
        let output = etcd(&["log", "replay", "-d"]).arg(dir.path()).args(flags).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        for key in KEYS {
            assert_eq!(printed.matches(&format!("\"old {key}\"")).count(), 1, "{key}: {printed}");
        }
    }
}

/// Returns which of the keys a log command prints.
fn printed_keys(args: &[&str]) -> Vec<&'static str> {
    let output = etcd(&["log"]).args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).unwrap();
    KEYS.into_iter().filter(|key| printed.contains(&format!("\"old {key}\""))).collect()
}

#[test]
fn log_commands_print_all_keys_that_the_user_may_read() {
    let (dir, server, caller) = with_keys();
    restrict(&caller);
    let password = NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret").unwrap();
    let remote = ["--url", &server.url, "--password-file", password.path().to_str().unwrap()];
    for command in [&["show"][..], &["diff", "2"]] {
        for (user, keys) in [("root", &KEYS[..]), ("alice", &KEYS[..3])] {
            let args = [command, &remote, &["--user", user]].concat();
            assert_eq!(printed_keys(&args), keys, "{args:?}");
        }
    }
    server.stop("-TERM");
    assert_eq!(printed_keys(&["diff", "2", "-d", dir.path().to_str().unwrap()]), KEYS);
}
