//! Idempotent writes: a write that is sent again under the same `Idempotency-Key` gets the first
//! response, to the byte, and changes nothing.

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use tempfile::TempDir;

use crate::api::past::without_head;
use crate::support::{Reply, Server, WAIT_TIMEOUT, etcd, eventually};

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    (dir, server)
}

/// Sends a request with an idempotency key.
fn under(server: &Server, key: &str, method: &str, path: &str) -> Reply {
    server.ask(method, path, &[("idempotency-key", key)])
}

fn is_replayed(reply: &Reply) -> bool {
    reply.header("x-etcd-replayed") == "true"
}

/// Sends a request twice. Returns the first response, which the second one repeats with a header
/// that says so.
fn twice(server: &Server, id: &str, method: &str, path: &str) -> Reply {
    let first = under(server, id, method, path);
    assert!(!is_replayed(&first), "{}", first.body);
    let newest = || server.get("/v1/keys/_etcd/cluster").number("x-etcd-index");
    let before = newest();
    let again = under(server, id, method, path);
    assert_eq!((again.status, &again.body), (first.status, &first.body), "{method} {path}");
    for header in ["x-etcd-event", "x-etcd-index"] {
        assert_eq!(again.header(header), first.header(header), "{method} {path}");
    }
    assert!(is_replayed(&again), "{}", again.body);
    assert_eq!(newest(), before + 1, "a repeated request takes an index");
    first
}

#[test]
fn repeated_request_gets_the_first_response() {
    let (_dir, server) = fresh();
    let set = twice(&server, "1", "PUT", "/v1/keys/a?value=x&ttl=100");
    assert!(set.body.contains(r#""newKey":true"#) && set.body.contains(r#""ttl":99"#));
    assert!(set.body.ends_with(",\"index\":3}\n"), "{}", set.body);
    for (id, method, path, status, body) in [
        ("2", "POST", "/v1/testAndSet/a?prevValue=y&value=z", 400, "Test x==y fails\n"),
        ("3", "PUT", "/v1/keys/a?value=y&prevExist=false", 400, "key already exists: /a\n"),
        ("4", "DELETE", "/v1/keys/b", 404, "404 page not found\n"),
        ("5", "PUT", "/v1/keys/a/b?value=y", 400, "not a directory: /a\n"),
    ] {
        let refused = twice(&server, id, method, path);
        assert_eq!((refused.status, &*refused.body), (status, body));
    }
    let deleted = twice(&server, "~!@", "DELETE", "/v1/keys/a?prevValue=x");
    assert!(deleted.body.contains(r#""action":"DELETE""#), "{}", deleted.body);
    assert_eq!(server.get("/v1/keys/a").status, 404);
    let events = server.get("/v1/history/a").body;
    assert_eq!(events.lines().count(), 2, "{events}");
}

/// Idempotency keys survive a restart.
#[test]
fn idempotency_key_survives_a_restart() {
    let (dir, server) = fresh();
    let path = "/v1/keys/a?value=x";
    let first = under(&server, "1", "PUT", path);
    server.stop("-TERM");
    let server = Server::start(dir.path());
    let again = under(&server, "1", "PUT", path);
    assert!(is_replayed(&again) && again.body == first.body, "{}", again.body);
    server.kill();
    let server = Server::start(dir.path());
    assert!(is_replayed(&under(&server, "1", "PUT", path)));
}

#[test]
fn quoted_and_plain_key_are_the_same() {
    let (_dir, server) = fresh();
    for (key, same, path) in
        [("\"x\"", "x", "/v1/keys/a?value=x"), ("a\"b\\c", "\"a\\\"b\\\\c\"", "/v1/keys/a?value=y")]
    {
        let first = under(&server, key, "PUT", path);
        assert!(first.status == 200 && !is_replayed(&first), "{}", first.body);
        let again = under(&server, same, "PUT", path);
        assert!(is_replayed(&again) && again.body == first.body, "{}", again.body);
    }
}

/// Service meshes and web frameworks set the same `X-Request-Id` on all requests of a trace, in any
/// format.
#[test]
fn repeated_x_request_id_drops_no_write() {
    let (_dir, server) = fresh();
    let (long, trace) = ("x".repeat(1000), ("x-request-id", "trace"));
    for (value, headers) in [
        ("on", &[trace][..]),
        ("off", &[]),
        ("on", &[trace]),
        ("1", &[trace, trace]),
        ("2", &[("x-request-id", "")]),
        ("3", &[("x-request-id", "a b\u{e4}")]),
        ("4", &[("x-request-id", &long)]),
    ] {
        let set = server.ask("PUT", &format!("/v1/keys/lamp?value={value}"), headers);
        assert!(set.status == 200 && !is_replayed(&set), "{headers:?}: {}", set.body);
        let value = format!(r#""value":"{value}""#);
        assert!(server.get("/v1/keys/lamp").body.contains(&value), "{headers:?}");
    }
    let restore = |at: u64| server.ask("POST", &format!("/v1/undo/lamp?at={at}"), &[trace]);
    assert_eq!([restore(3), restore(4)].map(|reply| reply.status), [200; 2]);
    assert!(server.get("/v1/keys/lamp").body.contains(r#""value":"off""#));
    assert_eq!(server.ask("DELETE", "/v1/keys/lamp", &[trace]).status, 200);
}

/// A machine that ignored the setting would apply the retries of its clients twice.
#[test]
fn setting_for_x_request_id_is_refused_with_its_successor() {
    let (dir, file) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let path = file.path().join("etcd.toml");
    std::fs::write(&path, "idempotent-request-id = true\n").unwrap();
    let args = ["-c", "0", "-s", "0", "-d", dir.path().to_str().unwrap()];
    let ways: [&dyn Fn(&mut Command); 3] = [
        &|command: &mut Command| {
            command.arg("--idempotent-request-id");
        },
        &|command: &mut Command| {
            command.env("ETCD_IDEMPOTENT_REQUEST_ID", "true");
        },
        &|command: &mut Command| {
            command.arg("--config").arg(&path);
        },
    ];
    for way in ways {
        let mut command = etcd(&args);
        way(&mut command);
        let output = command.output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("send Idempotency-Key instead of X-Request-Id"), "{error}");
    }
}

#[test]
fn other_command_with_the_same_key_is_refused() {
    let (_dir, server) = fresh();
    assert_eq!(under(&server, "1", "PUT", "/v1/keys/a?value=x").status, 200);
    for (method, path) in [
        ("PUT", "/v1/keys/a?value=y"),
        ("PUT", "/v1/keys/b?value=x"),
        ("PUT", "/v1/keys/a?value=x&ttl=1"),
        ("PUT", "/v1/keys/a?value=x&prevValue=x"),
        ("DELETE", "/v1/keys/a"),
        ("POST", "/v1/undo/a?at=2"),
    ] {
        let refused = under(&server, "1", method, path);
        assert_eq!(
            (refused.status, &*refused.body),
            (409, "idempotency key was used for another command\n"),
            "{method} {path}"
        );
    }
    // The timeout is not part of the command.
    assert!(is_replayed(&under(&server, "1", "PUT", "/v1/keys/a?value=x&timeout=30")));
    assert_eq!(server.get("/v1/history/?recursive=true&from=3").body.lines().count(), 1);
}

#[test]
fn malformed_key_is_refused() {
    let (_dir, server) = fresh();
    let (long, longest) = ("x".repeat(65), "x".repeat(64));
    let characters = "Idempotency-Key must have 1 to 64 visible ASCII characters\n";
    let string = "Idempotency-Key: malformed quoted string; its escapes are \\\" and \\\\\n";
    for (key, why) in [
        ("", characters),
        ("\"\"", characters),
        ("a b", characters),
        ("\u{e4}", characters),
        (&long, characters),
        ("\"a", string),
        ("\"a\", \"b\"", string),
    ] {
        for (method, path) in [
            ("PUT", "/v1/keys/a?value=x"),
            ("POST", "/v1/testAndSet/a?value=x&prevValue=y"),
            ("DELETE", "/v1/keys/a"),
            ("POST", "/v1/undo/a?at=1"),
        ] {
            let refused = under(&server, key, method, path);
            assert_eq!((refused.status, &*refused.body), (400, why), "{key:?} {path}");
        }
    }
    let two = [("idempotency-key", "a"), ("idempotency-key", "b")];
    let refused = server.ask("PUT", "/v1/keys/a?value=x", &two);
    assert_eq!((refused.status, &*refused.body), (400, "Idempotency-Key must be sent once\n"));
    assert_eq!(under(&server, &longest, "PUT", "/v1/keys/a?value=x").status, 200);
    // Reads need no idempotency key, so it is not validated.
    assert_eq!(under(&server, "a b", "GET", "/v1/keys/a").status, 200);
}

/// A repeated restore is not computed again, although its result would differ now.
#[test]
fn repeated_restore_is_executed_once() {
    let (_dir, server) = fresh();
    let set = |key: &str, value: &str| server.post(&format!("/v1/keys{key}"), &[("value", value)]);
    for (key, value) in [("/p/a", "1"), ("/p/b", "1"), ("/p/a", "2"), ("/p/new/c", "2")] {
        assert_eq!(set(key, value).status, 200);
    }
    let at = "/v1/undo/p?at=4&if_index=6";
    let first = under(&server, "r", "POST", at);
    let body = "{\"action\":\"RESTORE\",\"key\":\"/p\",\"at\":4,\"changed\":2,\"index\":7}\n";
    assert_eq!((first.status, &*first.body), (200, body));
    set("/p/a", "3");
    // The directory was changed after index 6, by the restore itself and later.
    let again = under(&server, "r", "POST", at);
    assert_eq!((again.status, &*again.body, is_replayed(&again)), (200, body, true));
    assert!(server.get("/v1/keys/p/a").body.contains(r#""value":"3""#));
    // A restore without changes is remembered too.
    let nothing = "/v1/undo/q?at=4";
    let first = under(&server, "n", "POST", nothing);
    assert!(first.body.contains(r#""changed":0"#) && !is_replayed(&first), "{}", first.body);
    set("/q", "1");
    let again = under(&server, "n", "POST", nothing);
    assert!(is_replayed(&again) && again.body == first.body, "{}", again.body);
    assert_eq!(server.get("/v1/keys/q").status, 200);
    // A key that expired before the restore does not count as changed by it.
    set("/e/a", "1");
    let at = server.post("/v1/keys/e/b", &[("value", "1")]).number("x-etcd-index");
    for key in ["/e/a", "/e/b"] {
        server.post(&format!("/v1/keys{key}"), &[("value", "2"), ("ttl", "1")]);
    }
    eventually("the keys expire", || {
        ["/v1/keys/e/a", "/v1/keys/e/b"].iter().all(|path| server.get(path).status == 404)
    });
    let back = format!("/v1/undo/e?at={at}");
    let first = under(&server, "e", "POST", &back);
    let again = under(&server, "e", "POST", &back);
    assert!(first.status == 200 && is_replayed(&again) && again.body == first.body);
    // A relative time makes the same command, whenever it is sent.
    let first = under(&server, "s", "POST", "/v1/undo/p?at=-0s");
    set("/p/a", "4");
    let again = under(&server, "s", "POST", "/v1/undo/p?at=-0s");
    assert!(is_replayed(&again) && again.body == first.body, "{}", again.body);
}

/// None of the clients gets a conflict with the first restore.
#[test]
fn concurrent_restores_with_the_same_key_are_executed_once() {
    let (_dir, server) = fresh();
    for value in ["1", "2"] {
        server.post("/v1/keys/p/a", &[("value", value)]);
    }
    let responses: Vec<_> = thread::scope(|scope| {
        let ask = || under(&server, "r", "POST", "/v1/undo/p?at=3&if_index=4");
        let asking: Vec<_> = (0..16).map(|_| scope.spawn(ask)).collect();
        asking.into_iter().map(|asking| asking.join().unwrap()).collect()
    });
    let body = "{\"action\":\"RESTORE\",\"key\":\"/p\",\"at\":3,\"changed\":1,\"index\":5}\n";
    for response in &responses {
        assert_eq!((response.status, &*response.body), (200, body));
    }
    assert_eq!(responses.iter().filter(|response| !is_replayed(response)).count(), 1);
}

/// A dry run has no effect, so its idempotency key is not used up.
#[test]
fn dry_run_does_not_use_up_the_key() {
    let (_dir, server) = fresh();
    for value in ["1", "2"] {
        server.post("/v1/keys/p/a", &[("value", value)]);
    }
    let dry = under(&server, "r", "POST", "/v1/undo/p?at=3&dry_run=true");
    assert_eq!(without_head(dry).body, "{\"key\":\"/p/a\",\"from\":\"2\",\"to\":\"1\"}\n");
    let restored = under(&server, "r", "POST", "/v1/undo/p?at=3");
    assert!(restored.status == 200 && !is_replayed(&restored), "{}", restored.body);
}

/// Large responses are evicted from memory and read from the log again. The reason of a refusal is
/// not in the log.
#[test]
fn evicted_response_is_read_from_the_log() {
    let (_dir, server) = fresh();
    let large = "x".repeat(1_000_000);
    let post = |id: &str, path: &str, form: &[(&str, &str)]| {
        let request = server.agent(WAIT_TIMEOUT).post(format!("{}{path}", server.url));
        let mut reply =
            request.header("idempotency-key", id).send_form(form.iter().copied()).unwrap();
        let is_replayed = reply.headers().contains_key("x-etcd-replayed");
        let body = reply.body_mut().with_config().limit(4 << 20).read_to_string().unwrap();
        (reply.status().as_u16(), body, is_replayed)
    };
    let set = |number: usize| {
        let value = format!("{number}{large}");
        post(&number.to_string(), "/v1/keys/a", &[("value", &value)])
    };
    let test = || post("test", "/v1/testAndSet/a", &[("prevValue", "y"), ("value", "z")]);
    let refresh = || post("refresh", "/v1/keys/a", &[("refresh", "true"), ("ttl", "100")]);
    let (first, refused, refreshed) = (set(0), test(), refresh());
    assert_eq!((first.0, refused.0, refreshed.0), (200, 400, 200));
    for number in 1..20 {
        assert_eq!(set(number).0, 200);
    }
    let again = set(0);
    assert!(again.0 == 200 && again.2 && again.1 == first.1, "the response is read from the log");
    assert_eq!(refresh(), (200, refreshed.1, true));
    let last = set(19);
    assert!(last.0 == 200 && last.2 && last.1.contains("\"index\":"), "the response is in memory");
    let why = "duplicate request: refused at index 4, reason expired\n";
    assert_eq!(test(), (409, why.to_owned(), true));
}

/// Of many concurrent requests with the same key, only one is executed.
#[test]
fn concurrent_requests_with_the_same_key_are_executed_once() {
    let (_dir, server) = fresh();
    let first = AtomicUsize::new(0);
    let responses: Vec<_> = thread::scope(|scope| {
        let asking: Vec<_> = (0..16)
            .map(|_| {
                scope.spawn(|| {
                    let reply = under(&server, "x", "PUT", "/v1/keys/a?value=x");
                    first.fetch_add(usize::from(!is_replayed(&reply)), Ordering::Relaxed);
                    reply.body
                })
            })
            .collect();
        asking.into_iter().map(|asking| asking.join().unwrap()).collect()
    });
    assert_eq!(first.into_inner(), 1);
    assert!(responses.iter().all(|response| *response == responses[0]), "{responses:?}");
    assert_eq!(server.get("/v1/history/a").body.lines().count(), 1);
}

/// The log contains the idempotency key, and marks duplicates.
#[test]
fn log_shows_idempotency_keys_and_duplicates() {
    let (dir, server) = fresh();
    under(&server, "job-17", "PUT", "/v1/keys/a?value=x");
    under(&server, "job-17", "PUT", "/v1/keys/a?value=x");
    server.stop("-TERM");
    let shown = etcd(&["log", "show", "-d"]).arg(dir.path()).output().unwrap();
    let shown = String::from_utf8(shown.stdout).unwrap();
    let lines: Vec<_> = shown.lines().filter(|line| line.contains("job-17")).collect();
    assert!(lines[0].ends_with("set /a = \"x\", request job-17, new"), "{shown}");
    let refused = "set /a = \"x\", request job-17, refused: duplicate of command #3";
    assert!(lines[1].ends_with(refused), "{shown}");
}
