//! `etcd undo` does what it has shown, leaves hazards alone, and says what came of it.

mod kubernetes;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use tempfile::TempDir;

use crate::program::exact_keys::{call, noted, put, quiet, run};
use crate::support::users::{ALICE, ROOT, change, enable_auth};
use crate::support::{KillOnDrop, Server, etcd, eventually};

fn start() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    (dir, server)
}

fn undo(server: &Server, words: &str) -> (i32, String, String) {
    run(server, &format!("undo {words} --settle 0ms"))
}

fn index(server: &Server) -> u64 {
    server.get("/v1/list/").number("x-etcd-index")
}

fn value(server: &Server, key: &str) -> String {
    server.get(&format!("/v1/keys{key}?raw=true")).body
}

/// Returns the rest of the line that has a text.
pub(crate) fn after<'o>(out: &'o str, text: &str) -> &'o str {
    out.split_once(text).unwrap_or_else(|| panic!("{out}")).1.lines().next().unwrap()
}

/// Runs an undo. Once it has printed a text, calls `meanwhile`, and then agrees to all. Returns its status and the rest of
/// its output.
pub(crate) fn interrupted(
    mut undo: Command,
    text: &str,
    meanwhile: impl FnOnce(),
) -> (i32, String) {
    let (reader, writer) = std::io::pipe().unwrap();
    undo.stdin(Stdio::piped()).stdout(writer.try_clone().unwrap()).stderr(writer);
    let mut running = KillOnDrop(undo.spawn().unwrap());
    drop(undo);
    let mut reader = BufReader::new(reader);
    assert!(reader.by_ref().lines().any(|line| line.unwrap().contains(text)));
    meanwhile();
    let _may_not_ask = running.0.stdin.take().unwrap().write_all(b"Yes\r\ny\n");
    let rest = std::io::read_to_string(reader).unwrap();
    (running.0.wait().unwrap().code().unwrap(), rest)
}

fn command(server: &Server, words: &str) -> Command {
    etcd(&format!("undo {words} -u {}", server.url).split(' ').collect::<Vec<_>>())
}

#[test]
fn plan_is_shown_by_field_and_needs_consent_and_can_be_undone() {
    let (_dir, server) = start();
    put(&server, "/app/db", r#"{"host":"a","pool":20}"#);
    put(&server, "/app/db", r#"{"host":"b","pool":20}"#);
    let plan = "~ /app/db = (JSON)\n    - host: b\n    + host: a\n1 key to undo, 0 left alone\n";
    assert_eq!(noted(undo(&server, "/app --at 3"), 1, "add --yes"), plan);
    assert_eq!(index(&server), 4);

    let out = quiet(undo(&server, "/app --at 3 --yes"));
    assert!(out.starts_with(plan) && value(&server, "/app/db").contains(r#""a""#), "{out}");
    let back = after(&out, "to undo this: etcd undo ");
    assert_eq!(back, format!("--command 5 -u {}", server.url));
    let out = quiet(undo(&server, &format!("{back} --yes --json")));
    assert!(out.contains(r#""action":"UNDO""#) && value(&server, "/app/db").contains(r#""b""#));
    assert!(quiet(undo(&server, "/app --at 4")).starts_with("nothing to undo"));
}

#[test]
fn hotfix_after_the_plan_is_never_overwritten() {
    let (_dir, server) = start();
    for (key, value) in [("/app/a", "1"), ("/app/b", "1"), ("/app/a", "2"), ("/app/b", "2")] {
        put(&server, key, value);
    }
    let values = || ["/app/a", "/app/b"].map(|key| value(&server, key));
    let conflict = "! /app/b is left alone: changed in command";
    let dry_run = quiet(undo(&server, "/app --at 4 --dry-run"));
    put(&server, "/app/b", "hotfix");
    let planned = format!("/app --at 4 --plan {}", after(&dry_run, "--plan "));
    let rest = noted(undo(&server, &planned), 5, "nothing was changed");
    assert!(rest.contains(conflict) && rest.contains("1 key to undo, 1 left alone"), "{rest}");
    assert_eq!(values(), ["2", "hotfix"]);

    // At a terminal, it asks again. A new key does not enter the plan.
    let (status, out) =
        interrupted(command(&server, "/app --at 4 --settle 0ms"), "2 keys to undo", || {
            put(&server, "/app/b", "second");
            put(&server, "/app/new/c", "new");
        });
    assert!(status == 5 && out.contains(conflict) && out.contains("Undo 1 key?"), "{out}");
    assert_eq!(values(), ["1", "second"]);
    assert_eq!(value(&server, "/app/new/c"), "new");

    for directory in ["/app/new", "app/new/", "/*/new"] {
        let rest = quiet(undo(&server, &format!("/app --at 4 --skip /app/b --skip {directory}")));
        assert!(rest.starts_with("nothing to undo"), "{rest}");
    }
    noted(undo(&server, "/app --at 4 --skip new"), 2, "outside the selected keys");
}

#[test]
fn plan_keeps_its_relative_time_and_outlasts_its_machine() {
    let (dir, server) = start();
    put(&server, "/a", "old");
    let mut plan = String::new();
    eventually("a plan has the deletion of the last second", || {
        put(&server, "/a", "old");
        server.delete("/v1/keys/a");
        plan = quiet(undo(&server, "/a --from -1s --deleted --dry-run"));
        plan.starts_with("+ /a")
    });
    eventually("that second has passed", || {
        quiet(undo(&server, "/a --from -1s --deleted --dry-run")).starts_with("nothing")
    });
    server.kill();
    let server = Server::start(dir.path());
    quiet(undo(&server, &format!("/a --from -1s --deleted --plan {}", after(&plan, "--plan "))));
    assert_eq!(value(&server, "/a"), "old");
}

#[test]
fn key_that_a_program_writes_again_is_reported() {
    let (_dir, server) = start();
    eventually("the program is faster than the check", || {
        put(&server, "/app/a", "1");
        server.delete("/v1/keys/app/a");
        let words = format!("--command {} --yes --settle 500ms", index(&server));
        let (status, out) = interrupted(command(&server, &words), "to undo this", || {
            put(&server, "/app/other", "1");
            server.delete("/v1/keys/app/a");
        });
        status == 5 && out.starts_with("! /app/a did not stay: it was deleted again\netcd: ")
    });
}

fn put_leased(server: &Server, key: &str, value: &str, lease: u64) {
    call(server, "lease/grant", &json!({"ID": lease, "TTL": 900}));
    call(
        server,
        "kv/put",
        &json!({"key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value), "lease": lease}),
    );
}

#[test]
fn keys_with_a_lease_or_ttl_stay_with_their_program() {
    let (_dir, server) = start();
    put(&server, "/db/config", "good");
    put_leased(&server, "/db/leader", "n1", 1);
    quiet(run(&server, "set /db/alive 1 --ttl 900"));
    let at = format!("/db --at {}", index(&server));
    call(&server, "lease/revoke", &json!({"ID": 1}));
    put_leased(&server, "/db/leader", "n2", 2);
    quiet(run(&server, "set /db/alive 1 --ttl 1000"));
    quiet(run(&server, "set /db/session 1 --ttl 900"));
    put(&server, "/db/config", "bad");

    let out = noted(undo(&server, &format!("{at} --yes")), 5, "2 left alone");
    assert!(after(&out, "! /db/leader is left alone").ends_with("(--include lease)"), "{out}");
    assert_eq!([value(&server, "/db/config"), value(&server, "/db/leader")], ["good", "n2"]);

    quiet(undo(&server, &format!("{at} --yes --include LEASE")));
    let leader = server.get("/v1/keys/db/leader").body;
    assert!(leader.contains("n1") && leader.contains("expiration"), "{leader}");
}

#[test]
fn held_lock_is_a_conflict_with_and_without_leases() {
    let (_dir, server) = start();
    put(&server, "/app/port", "80");
    put_leased(&server, "/app/theirs/1f", "", 0x1f);
    let holder = etcd(&["lock", "/app/ours", "--ttl", "900", "-u", &server.url, "--", "cat"])
        .stdin(Stdio::piped())
        .spawn();
    let _holder = KillOnDrop(holder.unwrap());
    eventually("the lock is held", || value(&server, "/app/ours").contains(" pid "));

    for line in [
        "undo /app --at 3 --yes --settle 0ms",
        "undo /app --at 3 --yes --include lease --settle 0ms",
    ] {
        put(&server, "/app/port", "443");
        let out = noted(run(&server, line), 5, "");
        for key in ["/app/theirs/1f", "/app/ours"] {
            assert!(out.contains(&format!("! {key} is left alone: a client holds it")), "{out}");
            assert_eq!(server.get(&format!("/v1/keys{key}")).status, 200);
        }
        assert_eq!(value(&server, "/app/port"), "80");
    }
}

#[test]
fn route_applies_a_plan_once_and_only_for_root() {
    let (_dir, server) = start();
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    let alice = server.client_as("alice", ALICE);
    let route = format!("/v1/undo/app?from={}", alice.set("/app/a", "1").number("x-etcd-index"));
    let plan = alice.ask("POST", &route, &[("dry_run", "true")]).body;
    let id = plan.split('"').nth(3).unwrap();
    assert_eq!(alice.ask("POST", &route, &[("plan", id)]).status, 403);
    for (field, text) in [
        (("within", id), "is for a dry run"),
        (("plan", "7"), "expected the id"),
        (("plan", ""), "expected the id"),
        (("within", ""), "expected the id"),
        (("include", "leases"), "expected one of lease, "),
        (("skip", "/a**"), "not a pattern"),
        (("lost", "true"), "cannot be combined"),
    ] {
        let refused = root.ask("POST", &route, &[field]);
        assert!(refused.status == 400 && refused.body.contains(text), "{refused:?}");
    }
    let other_ttl = root.ask("POST", &route, &[("plan", id), ("ttl", "drop")]);
    assert_eq!(other_ttl.header("x-etcd-error"), "plan-outdated");
    assert!(root.ask("POST", &route, &[("plan", id)]).body.contains(r#""changed":1"#));
    assert_eq!(root.ask("POST", &route, &[("plan", id)]).header("x-etcd-error"), "plan-outdated");
}

/// Checks that an undo fails without its question, and that a dry run warns.
#[track_caller]
fn is_refused_before_the_question(server: &Server, words: &str, why: &str) {
    let (status, out, error) = undo(server, words);
    assert!(status == 1 && error.contains(why) && !error.contains("[y/N]"), "{status}: {error}");
    assert!(out.contains(" to undo, "), "{out}");
    noted(undo(server, &format!("{words} --dry-run")), 0, why);
}

#[test]
fn user_who_may_not_undo_is_not_asked() {
    let (_dir, server) = start();
    put(&server, "/app/a", "1");
    let words = format!("/app --command {} --user bob:secret", index(&server));
    change(&server, "POST", "/v1/auth/users/bob", &[("password", "secret")]);
    enable_auth(&server);
    let granted = server.client_as("root", ROOT).ask("PUT", "/v1/auth/users/bob/roles/dev", &[]);
    assert_eq!(granted.status, 200);
    is_refused_before_the_question(&server, &words, "bob is not root");
}

#[test]
fn plan_without_room_is_not_asked_about() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--data-limit", "100KiB"]);
    put(&server, "/app/a", "x".repeat(70_000));
    put(&server, "/app/a", "1");
    let words = format!("/app --command {}", index(&server));

    change(&server, "PUT", "/v1/quotas/app", &[("bytes", "1000")]);
    is_refused_before_the_question(&server, &words, "quota exceeded");
    change(&server, "DELETE", "/v1/quotas/app", &[]);

    put(&server, "/other", "x".repeat(70_000));
    is_refused_before_the_question(&server, &words, "raise --data-limit");
    noted(undo(&server, &format!("{words} --yes")), 1, "raise --data-limit");

    server.delete("/v1/keys/other");
    noted(undo(&server, &words), 1, "add --yes");
}
