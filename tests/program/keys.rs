//! The commands for keys: `etcd get`, `set`, `delete`, `list`, `history`, `diff` and `undo`, for
//! people and for scripts.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Output, Stdio};

use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use crate::support::{Server, etcd};

/// An address at which no machine responds. It stays reserved while the socket exists.
fn unused_address() -> (Socket, String) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    socket.bind(&any.into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address.to_string())
}

/// Runs a command with this standard input.
fn run(args: &[&str], input: &[u8]) -> Output {
    let mut child = etcd(args).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

/// Returns the output of a successful command.
fn output(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the exit status of a command that fails, and its error.
fn failure(args: &[&str]) -> (i32, String) {
    let output = etcd(args).output().unwrap();
    assert!(output.stdout.is_empty(), "{args:?}: {output:?}");
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn value_comes_from_the_line_a_file_or_the_standard_input() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    assert_eq!(output(&["set", "greeting", "Hello world & co.", "-u", url]), "");
    assert_eq!(output(&["get", "/greeting", "-u", url]), "Hello world & co.\n");
    assert_eq!(output(&["get", "greeting", "--raw", "-u", url]), "Hello world & co.");
    let json = output(&["get", "greeting", "--json", "-u", url]);
    assert_eq!(json, server.get("/v1/keys/greeting").body);
    let text = "first\n\nlast ü\n";
    assert!(run(&["set", "/piped", "-u", url], text.as_bytes()).status.success());
    let file = dir.path().join("value");
    fs::write(&file, text).unwrap();
    output(&["set", "/copied", "-u", url, "--file", file.to_str().unwrap(), "--ttl", "10m"]);
    for key in ["/piped", "/copied"] {
        assert_eq!(output(&["get", key, "--raw", "-u", url]), text);
    }
    assert!(server.get("/v1/keys/copied").body.contains(r#""ttl":"#));
    // A form with this value would exceed the limit of a request.
    let long = "\"".repeat(600 << 10);
    assert!(run(&["set", "/long", "-u", url], long.as_bytes()).status.success());
    assert_eq!(output(&["get", "/long", "--raw", "-u", url]), long);
}

#[test]
fn commands_have_the_names_of_other_tools() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    // An alias is no start of a machine, which this variable would stop.
    let mut put = etcd(&["put", "/app/port", "80", "-u", url]);
    assert!(put.env("ETCD_INITIAL_CLUSTER", "a=b").status().unwrap().success());
    assert_eq!(output(&["ls", "/app", "-u", url]), "/app/port\n");
    output(&["rm", "/app/port", "-u", url]);
    assert_eq!(server.get("/v1/keys/app/port").status, 404);
    assert!(output(&["member", "list", "-u", url]).contains(" leader "));
}

#[test]
fn refresh_extends_the_ttl_and_keeps_the_value() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    let refresh = |key| ["set", key, "--refresh", "--ttl", "2h", "-u", url];
    for (key, value) in [("/text", "a&b"), ("/empty", "")] {
        output(&["set", key, value, "--ttl", "1h", "-u", url]);
        assert_eq!(failure(&[&refresh(key)[..], &["--if-value", "other"]].concat()).0, 5);
        let json = output(&[&refresh(key)[..], &["--if-value", value, "--json"]].concat());
        assert!(json.starts_with(r#"{"action":"REFRESH""#), "{json}");
        assert_eq!(output(&refresh(key)), "");
        let found = server.get(&format!("/v1/keys{key}")).body;
        let found: serde_json::Value = serde_json::from_str(&found).unwrap();
        assert!(found["value"] == value && found["ttl"].as_u64().unwrap() > 3600, "{found}");
    }
    assert_eq!(failure(&refresh("/nothing")).0, 4);
    assert_eq!(failure(&["set", "/text", "--refresh", "-u", url]).0, 2);
    assert_eq!(failure(&[&refresh("/text")[..], &["new"]].concat()).0, 2);
}

/// `etcd set /db $UNSET` in a service or a cron job.
#[test]
fn missing_value_is_not_an_empty_one() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let (set, empty) = (["set", "/db", "-u", &server.url], dir.path().join("empty"));
    fs::write(&empty, "").unwrap();
    output(&[&set[..], &["kept"]].concat());
    let (status, error) = failure(&set);
    assert!(status == 2 && error.contains("no value"), "{status} {error}");
    assert_eq!(output(&["get", "/db", "-u", &server.url]), "kept\n");
    output(&[&set[..], &[""]].concat());
    output(&[&set[..], &["--file", empty.to_str().unwrap()]].concat());
    output(&[&set[..], &["--file", "/dev/null"]].concat());
    assert_eq!(server.get("/v1/history/db").body.matches(r#""value":"","#).count(), 3);
}

/// As after `cat missing | etcd set /db`.
#[test]
fn empty_input_is_refused() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    let (set, empty) = (["set", "/db", "-u", &server.url], dir.path().join("empty"));
    fs::write(&empty, "").unwrap();
    output(&[&set[..], &["kept"]].concat());

    let flags: [&[&str]; 4] =
        [&[], &["--file", "-"], &["--file", "/dev/stdin"], &["--if-value", "kept"]];
    let piped = flags.map(|flags| run(&[&set[..], flags].concat(), b""));
    let redirected = etcd(&set).stdin(fs::File::open(&empty).unwrap()).output().unwrap();
    for refused in piped.iter().chain([&redirected]) {
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("is empty"), "{refused:?}");
    }
    assert_eq!(output(&["get", "/db", "-u", &server.url]), "kept\n");
}

/// A condition names a value as the API shows it, whatever is written.
#[test]
fn conditions_can_name_empty_and_binary_values() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let set = |value: &[u8], condition: &str| {
        let set = run(&["set", "/a", "--if-value", condition, "-u", &server.url], value);
        set.status.code().unwrap()
    };
    output(&["set", "/a", "", "-u", &server.url]);
    assert_eq!(set(b"text", "other"), 5);
    assert_eq!(set(b"text", ""), 0);
    assert_eq!(set(b"\xff\0", "text"), 0);
    assert_eq!(set(b"\xff", "data:;base64,/wA="), 0);
    assert_eq!(set(b"text", "data:;base64,/w=="), 0);
    output(&["set", "/a", "", "--if-value", "text", "-u", &server.url]);
    output(&["delete", "/a", "--if-value", "", "-u", &server.url]);
    assert_eq!(server.get("/v1/keys/a").status, 404);
}

#[test]
fn empty_value_is_a_value_and_a_condition() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    output(&["set", "/a", "", "-u", url]);
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"","#));
    output(&["set", "/a", "1", "--if-value", "", "-u", url]);
    assert_eq!(output(&["get", "/a", "-u", url]), "1\n");
    for args in [&["set", "/a", "2"][..], &["delete", "/a"]] {
        let (status, error) = failure(&[args, &["--if-value", "", "-u", url]].concat());
        assert_eq!(status, 5, "{args:?}: {error}");
    }
    output(&["set", "/a", "", "-u", url]);
    output(&["delete", "/a", "--if-value", "", "-u", url]);
    assert_eq!(server.get("/v1/keys/a").status, 404);
}

#[test]
fn scripts_can_distinguish_failures_by_the_exit_status() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let (_reserved, unused) = unused_address();
    let url = &server.url;
    output(&["set", "/a", "1", "-u", url]);
    for (expected, why, args) in [
        (4, "/b does not exist; list the keys beside it with etcd list /", &["get", "b"][..]),
        (4, "list the keys beside it with etcd list / --at 3", &["get", "b", "--at", "3"]),
        (4, "/b has no history", &["history", "b"]),
        (4, "/b does not exist", &["list", "b"]),
        (4, "/b does not exist", &["delete", "b"]),
        (5, "condition failed: /a exists", &["set", "a", "2", "--if-absent"]),
        (5, "condition failed: /a has another value", &["set", "a", "2", "--if-value", "3"]),
        (5, "condition failed: /a has another value", &["delete", "a", "--if-value", "3"]),
        (2, "unexpected argument '--colour'", &["get", "a", "--colour"]),
    ] {
        let (status, error) = failure(&[args, &["-u", url]].concat());
        assert!(status == expected && error.contains(why), "{args:?}: {status} {error}");
    }
    let (status, error) = failure(&["get", "a", "-u", &unused]);
    assert_eq!(status, 6, "{error}");
    assert!(error.trim_end().ends_with("choose others with -u HOST:PORT"), "{error}");
    let (_also_reserved, second) = unused_address();
    let both = format!("{unused}, {second}");
    let (_, error) = failure(&["get", "a", "-u", &unused, "-u", &second]);
    assert!(error.contains(&both), "{error}");
    // The machine does not use TLS.
    let with_tls = url.replace("http://", "https://");
    let (status, error) = failure(&["get", "a", "-u", &with_tls]);
    assert!(status == 6 && error.contains("without TLS, use http://"), "{error}");
    output(&["set", "/a", "2", "--if-value", "1", "-u", url]);
    assert_eq!(output(&["get", "/a", "-u", url]), "2\n");
}

#[test]
fn next_machine_is_asked_if_one_is_gone() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let (_reserved, unused) = unused_address();
    let both = format!("{unused},{}", server.url);
    output(&["set", "/a", "1", "-u", &both]);
    assert_eq!(output(&["get", "/a", "-u", &unused, "-u", &server.url]), "1\n");
    assert_eq!(output(&["machine", "list", "-u", &both]).lines().count(), 2);
    // The key was written once.
    assert_eq!(server.get("/v1/history/a").body.lines().count(), 1);
}

/// The owner of the directory needs no address and no password.
#[test]
fn machine_of_a_data_directory_is_asked_through_its_socket() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let path = dir.path().to_str().unwrap();
    output(&["set", "/a", "1", "-d", path]);
    let from_environment = etcd(&["get", "/a"]).env("ETCD_DATA_DIR", path).output().unwrap();
    assert_eq!(from_environment.stdout, b"1\n", "{from_environment:?}");
    // The log tools ask the machine, too.
    let history = output(&["log", "history", "/a", "-d", path]);
    assert!(history.ends_with("  set /a = \"1\", by root, new\n"), "{history}");
    assert_eq!(output(&["log", "diff", "2", "-d", path]), "+ /a = \"1\"\n");
    assert_eq!(
        output(&["log", "show", "--key", "/a", "--json", "-u", &server.url]),
        output(&["log", "history", "/a", "--json", "-d", path])
    );
    assert!(server.stop("-TERM").0.success());
    let (status, error) = failure(&["get", "/a", "-d", path]);
    assert!(status == 6 && error.contains("no machine runs in "), "{status} {error}");
}

/// The machine at the default port may belong to another cluster.
#[test]
fn stopped_machine_of_the_environment_is_not_replaced_by_another_one() {
    let dir = TempDir::new().unwrap();
    let stopped = dir.path().join("stopped");
    assert!(Server::start(&stopped).stop("-TERM").0.success());
    let other = Server::start(&dir.path().join("other"));
    let port = other.url.rsplit(':').next().unwrap();
    let set = |data: &Path| {
        let mut set = etcd(&["set", "/a", "1"]);
        set.env("ETCD_DATA_DIR", data).env("ETCD_CLIENT_PORT", port).output().unwrap()
    };
    let refused = set(&stopped);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(refused.status.code() == Some(6) && error.contains("no machine runs in "), "{error}");
    assert_eq!(other.get("/v1/keys/a").status, 404);
    // A directory without a machine says nothing about the cluster.
    assert!(set(&dir.path().join("new")).status.success());
    assert_eq!(other.get("/v1/keys/a").status, 200);
}

#[test]
fn directories_are_listed_without_the_keys_of_the_system() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    for (key, value) in [("/app/port", "80"), ("/app/db/host", "a\tb"), ("/z", "},{\"action\"")] {
        output(&["set", key, value, "-u", url]);
    }
    assert_eq!(output(&["list", "-u", url]), "/app/\n/z\n");
    assert_eq!(output(&["get", "/app", "-u", url]), "/app/db/\n/app/port\n");
    assert_eq!(output(&["list", "-r", "-u", url]), "/app/db/host\n/app/port\n/z\n");
    let values = output(&["list", "app", "-r", "--values", "-u", url]);
    assert_eq!(values, "/app/db/host\ta\\tb\n/app/port\t80\n");
    let json = output(&["list", "--json", "-u", url]);
    let keys = json.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let keys: Vec<_> = keys.map(|line| line["key"].as_str().unwrap().to_owned()).collect();
    assert_eq!(keys, ["/app", "/z"]);
}

#[test]
fn earlier_values_are_read_compared_and_restored() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let url = &server.url;
    for value in ["80", "443"] {
        output(&["set", "/app/port", value, "-u", url]);
    }
    assert_eq!(output(&["get", "/app/port", "--at", "3", "-u", url]), "80\n");
    let history = output(&["history", "/app", "--reverse", "--limit", "1", "-u", url]);
    assert!(history.ends_with("  set /app/port = \"443\", was \"80\"\n"), "{history}");
    assert_eq!(output(&["history", "/app", "--reverse", "--limit", "1", "-u", url]), history);
    assert_eq!(output(&["history", "/app", "--to", "2", "-u", url]), "");
    let diff = output(&["diff", "/app", "--from", "3", "-u", url]);
    assert_eq!(diff, "~ /app/port = \"443\", was \"80\"\n");
    let undo = ["undo", "/app", "--at", "3", "--settle", "0ms", "-u", url];
    let preview = output(&[&undo[..], &["--dry-run"]].concat());
    assert!(preview.starts_with("~ /app/port = \"80\", was \"443\"\n1 key to undo"), "{preview}");
    assert_eq!(output(&["get", "/app/port", "-u", url]), "443\n");
    assert!(output(&[&undo[..], &["--yes"]].concat()).contains("undid 1 key in command 5"));
    assert_eq!(output(&["get", "/app/port", "-u", url]), "80\n");
}

#[test]
fn error_has_the_same_text_in_the_api_and_on_the_command_line() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    output(&["set", "/My Big App", "1", "-u", &server.url]);

    let (status, error) = failure(&["set", "/My Big App/port", "80", "-u", &server.url]);
    assert_eq!(error, "etcd: request refused: not a directory: /My Big App\n");
    assert_eq!(status, 1);

    let response = server.post("/v1/keys/My%20Big%20App/port", &[("value", "80")]);
    assert_eq!(response.body, "not a directory: /My Big App\n");
}
