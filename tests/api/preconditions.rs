//! `If-Match`, `If-None-Match` and `Content-Range` (RFC 9110, sections 13.1 and 14.5).

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::api::past::{fresh, json, set};
use crate::support::users::{ALICE, enable_auth};
use crate::support::{Reply, Server, StopOnDrop};

const EXISTS: (&str, &str) = ("if-match", "*");
const ABSENT: (&str, &str) = ("if-none-match", "*");
const TAG: (&str, &str) = ("if-match", "\"x\"");

/// The writes of the key `/k`, which succeed if it is `old`. All but the first need the key.
const WRITES: [(&str, &str); 7] = [
    ("PUT", "/v1/keys/k?value=new"),
    ("POST", "/v1/keys/k?value=new&prevValue=old"),
    ("POST", "/v1/testAndSet/k?value=new&prevValue=old"),
    ("PUT", "/v1/keys/k?refresh=true&ttl=600"),
    ("DELETE", "/v1/keys/k"),
    ("DELETE", "/v1/keys/?exact=/k&prevValue=old"),
    ("DELETE", "/v1/keys/k?recursive=true"),
];

/// Returns the value and the expiry time of `/k`.
fn state(server: &Server) -> Option<String> {
    let reply = server.get("/v1/keys/k");
    let line = (reply.status == 200).then(|| json(&reply.body))?;
    Some(format!("{} {}", line["value"], line["expiration"]))
}

#[test]
fn write_takes_effect_only_if_its_precondition_holds() {
    let (_dir, server) = fresh();
    // The status of each write if the key exists, and that of the first if it does not.
    for (headers, if_exists, if_absent) in [
        (&[EXISTS][..], 200, 412),
        (&[ABSENT], 412, 200),
        (&[TAG], 412, 412),
        (&[("if-match", "x")], 412, 412),
        (&[EXISTS, ABSENT], 412, 412),
        (&[("if-none-match", "\"x\", W/\"y\"")], 200, 200),
        (&[("if-none-match", "\"x\""), ABSENT], 412, 200),
        (&[("if-unmodified-since", "Sat, 29 Oct 1994 19:43:31 GMT")], 200, 200),
    ] {
        for (number, (method, path)) in WRITES.into_iter().enumerate() {
            let check = |status| {
                let (before, reply) = (state(&server), server.ask(method, path, headers));
                assert_eq!(reply.status, status, "{method} {path} {headers:?}: {}", reply.body);
                assert_eq!(state(&server) != before, status == 200, "{method} {path} {headers:?}");
                assert_eq!(reply.header("x-etcd-error") == "precondition-failed", status == 412);
            };
            set(&server, "/k", "old");
            check(if_exists);
            server.delete("/v1/keys/k");
            check(if number == 0 { if_absent } else { 404 });
        }
    }
}

#[test]
fn partial_write_and_unclear_condition_are_refused() {
    let (_dir, server) = fresh();
    set(&server, "/k", "old");
    let (range, others) = (
        ("content-range", "bytes 6-10/11"),
        [
            ("POST", "/v1/undo/k?at=2"),
            ("PUT", "/v1/quotas/k?bytes=1"),
            ("PUT", "/v1/auth/roles/dev"),
        ],
    );
    for (method, path) in [&WRITES[..], &others, &[("PUT", "/v1/keys/k?raw=true")]].concat() {
        for header in [range, ("if-none-match", "x")] {
            assert_eq!(server.ask(method, path, &[header]).status, 400, "{path} {header:?}");
        }
    }
    for (method, path) in others {
        let statuses = [EXISTS, ABSENT, TAG].map(|it| server.ask(method, path, &[it]).status);
        assert_eq!(statuses, [400, 400, 412], "{path}");
    }
    assert_eq!(server.get("/v1/keys/k").number("x-etcd-index"), 3, "nothing reached the log");
}

#[test]
fn read_is_answered_by_its_precondition() {
    let (_dir, server) = fresh();
    set(&server, "/d/k", "old");
    for (header, status) in [(EXISTS, 200), (ABSENT, 304), (TAG, 412), (("range", "bytes=1-"), 200)]
    {
        for path in ["/v1/keys/d/k?raw=true", "/v1/list/d", "/v1/history/d/k"] {
            let reply = server.ask("GET", path, &[header]);
            assert_eq!((reply.status, reply.number("x-etcd-index")), (status, 3), "{path}");
            assert_eq!(reply.body.contains("old"), status == 200, "{path} {header:?}");
        }
        assert_eq!(server.ask("GET", "/v1/keys/none", &[header]).status, 404);
    }
}

#[test]
fn repeated_write_has_the_first_outcome() {
    let (_dir, server) = fresh();
    let put = |id, value: &str, header| {
        let path = format!("/v1/keys/k?ttl=600&value={value}");
        server.ask("PUT", &path, &[("idempotency-key", id), header])
    };
    let writes = [("1", EXISTS), ("2", ABSENT), ("3", ABSENT), ("4", EXISTS)];
    let first = writes.map(|(id, header)| put(id, id, header));
    assert_eq!(first.each_ref().map(|reply| reply.status), [412, 200, 412, 200]);
    assert_eq!(json(&first[3].body)["ttl"], 599);
    assert_eq!(server.delete("/v1/keys/k").status, 200);
    for ((id, header), first) in writes.into_iter().zip(first) {
        let again = put(id, id, header);
        assert_eq!((&again.body, again.header("x-etcd-replayed")), (&first.body, "true"));
    }
    assert_eq!(put("4", "other", EXISTS).status, 409);
    assert_eq!(state(&server), None);
}

/// Other clients set and delete the key meanwhile.
#[test]
fn precondition_holds_at_the_position_of_the_write() {
    let (_dir, server) = fresh();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                for value in ["a", "b", "c"] {
                    set(&server, "/k", value);
                }
                server.delete("/v1/keys/k");
            }
        });
        let mut successes = [0, 0];
        for number in 0.. {
            let (header, id) = ([EXISTS, ABSENT][number % 2], number.to_string());
            let path = format!("/v1/keys/k?value={id}");
            let put = || server.ask("PUT", &path, &[header, ("idempotency-key", &id)]);
            let Reply { status, body, .. } = put();
            assert_eq!(put().body, body, "a repeated request changes nothing");
            if status != 412 {
                assert_eq!(json(&body)["newKey"] == true, header == ABSENT, "{body}");
                successes[number % 2] += 1;
            }
            if successes[0] >= 20 && successes[1] >= 3 {
                break;
            }
        }
    });
}

#[test]
fn permission_is_checked_before_the_precondition() {
    let (_dir, server) = fresh();
    set(&server, "/read/k", "old");
    enable_auth(&server);
    let alice = server.client_as("alice", ALICE);
    for header in [EXISTS, ABSENT, TAG] {
        for (method, path) in [("PUT", "/read/k?value=x"), ("DELETE", "/read/k"), ("DELETE", "/x")]
        {
            let reply = alice.ask_with(method, &format!("/v1/keys{path}"), &[], &[header]);
            assert_eq!(reply.status, 403, "{method} {path} {header:?}");
        }
    }
}
