//! Keys that no path names, as clients of etcd v3 write them, in every command.

use std::process::Stdio;
use std::{fs, thread};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::erasing::compact_nothing;
use crate::support::users::{ALICE, enable_auth};
use crate::support::{Server, WAIT_TIMEOUT, etcd};

/// The exit status, the output and the standard error of a command.
type Ran = (i32, String, String);

/// Runs a command, whose words are separated by spaces, with further arguments.
pub(crate) fn run_with(line: &str, more: &[&str]) -> Ran {
    let args: Vec<_> = line.split(' ').chain(more.iter().copied()).collect();
    let output = etcd(&args).output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    (output.status.code().unwrap(), out, error)
}

pub(crate) fn run(server: &Server, line: &str) -> Ran {
    run_with(line, &["-u", &server.url])
}

/// Returns the output of a command that succeeds without a warning.
#[track_caller]
pub(crate) fn quiet((status, out, error): Ran) -> String {
    assert_eq!((status, &*error), (0, ""), "{out}");
    out
}

/// Returns the output of a command that ends with this status and message.
#[track_caller]
pub(crate) fn noted((status, out, error): Ran, expected: i32, message: &str) -> String {
    assert!(status == expected && error.contains(message), "{status}: {error}");
    out
}

/// Sends a call of etcd v3.
pub(crate) fn call(server: &Server, path: &str, request: &Value) {
    let url = format!("{}/v3/{path}", server.url);
    assert_eq!(
        server.agent(WAIT_TIMEOUT).post(url).send(request.to_string()).unwrap().status(),
        200
    );
}

pub(crate) fn put(server: &Server, key: &str, value: impl AsRef<[u8]>) {
    call(server, "kv/put", &json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)}));
}

/// A machine with `service/web/1` = `A` at index 3, then `B`, and `/app` = `1`.
fn start() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    for (key, value) in [("service/web/1", "A"), ("service/web/1", "B"), ("/app", "1")] {
        put(&server, key, value);
    }
    (dir, server)
}

const CHANGE: &str = "~ service/web/1 = \"B\", was \"A\"\n";
const FALLBACK: &str = "does not exist; reading the key service";

#[test]
fn commands_without_a_key_cover_all_keys() {
    let (_dir, server) = start();
    assert_eq!(quiet(run(&server, "list")), "/app\nservice/\n");
    assert_eq!(quiet(run(&server, "list -r")), "/app\nservice/web/1\n");
    assert_eq!(quiet(run(&server, "diff --from 3")), format!("+ /app = \"1\"\n{CHANGE}"));
    assert_eq!(quiet(run(&server, "history --from 3")).lines().count(), 3);
    noted(run(&server, "undo --at 3"), 2, "<KEY|--all>");
    noted(run_with("undo --at 3", &["", "-u", &server.url]), 2, "the key is empty");
    quiet(run(&server, "undo --all --at 3 -y --settle 0ms"));
    assert_eq!(quiet(run(&server, "list -r -v")), "service/web/1\tA\n");
}

#[test]
fn result_for_the_root_counts_the_keys_outside_it() {
    let (_dir, server) = start();
    put(&server, "!first", "1");
    for line in [
        "list /",
        "get /",
        "history /",
        "diff / --from 3",
        "undo / --at 5 -y --settle 0ms",
        "log diff 3 --key /",
    ] {
        let out = noted(run(&server, line), 0, " 2 keys lie outside /;");
        assert!(!out.contains("service"), "{line}: {out}");
    }
    noted(run(&server, "list / --at 4"), 0, " 1 key lies outside / at 4;");
    call(&server, "kv/deleterange", &json!({"key": "AA==", "range_end": "AA=="}));
    quiet(run(&server, "list /"));
    noted(run(&server, "undo / --at 6 -y --settle 0ms"), 0, " 2 keys lie outside / at 6;");
}

#[test]
fn reads_fall_back_to_the_key_as_it_is_written() {
    let (_dir, server) = start();
    for (line, expected) in [
        ("get service/web/1", "B\n"),
        ("get service/web/1 --at 3", "A\n"),
        ("list service/web", "service/web/1\n"),
        ("diff service --from 3", CHANGE),
        ("log diff 3 --key service", CHANGE),
    ] {
        assert_eq!(noted(run(&server, line), 0, FALLBACK), expected);
        assert_eq!(quiet(run(&server, &format!("{line} --exact"))), expected);
    }
    assert_eq!(noted(run(&server, "list service/"), 0, FALLBACK), "service/web/\n");
    // The key has only existed.
    quiet(run(&server, "delete --exact service/web/1"));
    assert_eq!(noted(run(&server, "history service/web/1"), 0, FALLBACK).lines().count(), 3);
    noted(run(&server, "get service/web/1"), 4, "/service/web/1 does not exist");
    // The path has priority, also after it was deleted.
    put(&server, "service/web/1", "C");
    quiet(run(&server, "set /service/web/1 D"));
    assert_eq!(quiet(run(&server, "get service/web/1")), "D\n");
    quiet(run(&server, "delete service/web/1"));
    let hint = "use --exact service/web/1";
    assert_eq!(noted(run(&server, "get service/web/1"), 4, hint), "");
    assert_eq!(noted(run(&server, "history service/web/1"), 0, hint).lines().count(), 2);
}

#[test]
fn writes_need_exact_or_the_path() {
    let (_dir, server) = start();
    let hint = "use --exact service/web/1";
    let index = || server.get("/v1/keys/app").header("x-etcd-index").to_owned();
    let before = index();
    for line in [
        "set service/web/1 C",
        "set service/web/1 C --if-absent",
        "set service/web/1 --refresh --ttl 1h",
        "delete service/web/1",
        "undo service/web/1 --at 3 --yes",
    ] {
        noted(run(&server, line), 4, hint);
    }
    noted(run_with("register service/web/1 C -u", &[&server.url, "--", "true"]), 4, hint);
    noted(run(&server, "delete service -r"), 4, "write /service for the path");
    assert_eq!(index(), before);

    quiet(run(&server, "set /service/web/1 C"));
    // Once the path exists, reads and writes both mean it.
    quiet(run(&server, "set service/web/1 C"));
    quiet(run(&server, "undo --exact service/web/1 --at 3 -y --settle 0ms"));
    assert_eq!(quiet(run(&server, "list -r -v")), "/app\t1\n/service/web/1\tC\nservice/web/1\tA\n");
    noted(run(&server, "set --exact service/web/1 D --if-value B"), 5, "has another value");
    quiet(run(&server, "set --exact a&b=?//c D --if-absent --ttl 1h"));
    assert_eq!(quiet(run(&server, "get --exact a&b=?//c")), "D\n");
    quiet(run(&server, "delete --exact service -r"));
    assert_eq!(quiet(run(&server, "list -r")), "/app\n/service/web/1\na&b=?//c\n");
    noted(run_with("delete -r --exact", &["", "-u", &server.url]), 2, "not a valid key");
}

#[test]
fn key_that_never_existed_is_reported() {
    let (_dir, server) = start();
    for (line, status) in [
        ("undo /typo --at 3", 4),
        ("undo --exact typo --at 3 --dry-run", 4),
        ("history typo", 4),
        ("diff typo --from 3", 0),
        ("log history typo", 0),
    ] {
        assert_eq!(noted(run(&server, line), status, "never existed"), "");
    }
    // This one did not exist at that time, and does not exist now.
    quiet(run(&server, "delete /app"));
    quiet(run(&server, "undo /app --at 3 -y --settle 0ms"));
}

#[test]
fn log_of_a_stopped_machine_has_the_same_keys() {
    let (dir, server) = start();
    assert!(server.stop("-TERM").0.success());
    let data = dir.path().join("data");
    let run = |line: &str| run_with(line, &["-d", data.to_str().unwrap()]);
    for line in [
        "log history service/web/1",
        "log show --key service",
        "log diff 3 --key service",
        "log bisect --key service/web/1 --value B",
        "log bisect --exists service",
    ] {
        let out = noted(run(line), 0, FALLBACK);
        assert!(out.contains("service/web/1"), "{line}: {out}");
        assert_eq!(quiet(run(&format!("{line} --exact"))), out);
    }
    assert_eq!(quiet(run("log history --from 3")).lines().count(), 3);
    noted(run("log diff 3 --key /"), 0, " 1 key lies outside /;");
    noted(run("log history typo"), 0, "/typo never existed");
}

#[test]
fn roles_are_granted_on_any_key() {
    let (dir, server) = start();
    enable_auth(&server);
    let (data, password) = (dir.path().join("data"), dir.path().join("password"));
    fs::write(&password, ALICE).unwrap();
    let root = |line: &str| run_with(line, &["-d", data.to_str().unwrap()]);
    let login =
        ["-u", &server.url, "--user", "alice", "--password-file", password.to_str().unwrap()];
    let alice = |line: &str| run_with(line, &login);
    noted(root("role grant dev read service"), 4, "use --exact service");
    assert!(!quiet(root("role list")).contains("service"));
    quiet(root("role grant dev read /service"));
    noted(alice("get --exact service/web/1"), 1, "not permitted: alice may not read");
    quiet(root("role revoke dev /service"));
    quiet(root("role grant dev readwrite --exact service"));
    assert!(quiet(root("role list")).contains("  service and below\n"));
    assert_eq!(noted(alice("get service/web/1"), 0, FALLBACK), "B\n");
    quiet(alice("set --exact service/web/1 C"));
    quiet(root("set --exact service/web/1 D"));
    let of_alice = quiet(root("history --by alice --limit 1"));
    assert!(of_alice.contains("= \"C\", by alice") && of_alice.lines().count() == 1, "{of_alice}");
    noted(alice("list -r"), 1, "not permitted: alice may not read");
    noted(root("role grant dev read /"), 0, " 1 key lies outside /;");
    assert_eq!(noted(alice("list -r"), 0, "may not read all keys"), "/app\n");
    quiet(root("role grant dev read --all"));
    assert!(quiet(root("role list")).contains("  all keys\n"));
    assert_eq!(quiet(alice("list -r")), "/app\nservice/web/1\n");
    quiet(root("role revoke dev --all"));
    quiet(root("role revoke dev --exact service"));
    noted(alice("get --exact service/web/1"), 1, "not permitted: alice may not read");
}

#[test]
fn listing_and_import_copy_every_key() {
    let (dir, from) = start();
    for key in ["app", "/a//b", "/a/", "/app/x", "/app/y/z", "service", "//x", "a/../b", "t\tab"] {
        put(&from, key, key);
    }
    put(&from, "empty/", "");
    put(&from, "large", vec![0xff; 1100 << 10]);
    call(&from, "lease/grant", &json!({"ID": 7, "TTL": 1000}));
    for key in ["service/web", "a%b"] {
        call(&from, "kv/put", &json!({"key": STANDARD.encode(key), "lease": 7}));
    }
    assert_eq!(quiet(run(&from, "list /app")), "/app\n/app/x\n/app/y/\n");
    let to = Server::start(&dir.path().join("copy"));
    let copy = |flags: &[&str]| {
        let mut list = etcd(&["list", "-r", "--json", "-u", &from.url]).spawn().unwrap();
        let mut import = etcd(&[&["import", "-", "-u", &to.url], flags].concat());
        let output = import.stdin(Stdio::from(list.stdout.take().unwrap())).output().unwrap();
        assert!(list.wait().unwrap().success() && output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(copy(&[]), "imported 15 keys\n");
    assert_eq!(copy(&["--if-absent"]), "imported 0 keys, kept 15 that exist\n");
    let keys = |server: &Server| -> Vec<_> {
        let shown = |line: &str| {
            let line: Value = serde_json::from_str(line).unwrap();
            (line["key"].clone(), line["value"].clone(), line["expiration"].is_string())
        };
        quiet(run(server, "list -r --json")).lines().map(shown).collect()
    };
    let copied = keys(&to);
    assert!(copied == keys(&from), "{}", quiet(run(&to, "list -r")));
    assert_eq!(copied.iter().filter(|(.., expires)| *expires).count(), 2);
}

#[test]
fn erase_fails_if_only_the_exact_key_has_a_history() {
    let (_dir, server) = start();
    noted(run(&server, "erase service/web/1 --dry-run"), 4, "--exact");
    noted(run(&server, "erase service/web/1"), 4, "for the key service/web/1, add --exact");
    quiet(run(&server, "delete --exact service/web/1"));
    noted(run(&server, "erase service/web/1"), 4, "--exact");
    noted(run(&server, "erase /service/web/1"), 0, "has no value in the history");
    noted(run(&server, "erase unknown"), 0, "has no value in the history");
    assert!(quiet(run(&server, "erase --exact service/web/1")).contains("erased 2 earlier values"));
    put(&server, "app", "other");
    quiet(run(&server, "delete /app"));
    assert!(noted(run(&server, "erase app"), 0, "--exact").contains("erased 1 earlier value"));
}

#[test]
fn star_in_a_setting_is_literal_and_has_a_warning() {
    let (_dir, server) = start();
    quiet(run(&server, "role add dev"));
    compact_nothing(&server);
    for line in ["role grant dev read /app/*", "quota set /app/* 1MB", "retain /app/* 1h"] {
        noted(run(&server, line), 0, "the star in /app/* is literal");
    }
    quiet(run(&server, "role revoke dev /app/*"));
    quiet(run(&server, "role grant dev read /app"));
}

/// Each of these listings takes two requests.
#[test]
fn listing_shows_one_state_while_a_client_writes() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let write = |value: u32| {
        let value = STANDARD.encode(value.to_string());
        let puts = ["/a", "b", "/c/d", "/c/d/e"]
            .map(|key| json!({"request_put": {"key": STANDARD.encode(key), "value": value}}));
        call(&server, "kv/txn", &json!({"success": puts}));
    };
    write(0);
    thread::scope(|scope| {
        let listing = scope.spawn(|| {
            for line in ["list --values", "list /c/d --values"].repeat(10) {
                let out = quiet(run(&server, line));
                let values: Vec<_> = out.lines().filter_map(|it| it.split_once('\t')).collect();
                assert!(values.len() == 2 && values[0].1 == values[1].1, "{line}: {out}");
            }
        });
        let mut value = 0;
        while !listing.is_finished() {
            value += 1;
            write(value);
        }
    });
}
