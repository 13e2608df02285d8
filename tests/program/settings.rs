//! Configuration by flags, environment variables and a file, and notifications to the service
//! manager.

use std::fs;
use std::os::unix::net::UnixDatagram;

use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, etcd};

#[test]
fn flags_can_be_set_in_the_environment_and_in_a_file() {
    let dir = TempDir::new().unwrap();
    let (file, data) = (dir.path().join("etcd.toml"), dir.path().join("data"));
    fs::write(&file, "name = \"one\"\nclient-port = 1\npeer-port = 0\n").unwrap();
    let mut command = etcd(&["-c", "0"]);
    command.env("ETCD_CONFIG", &file).env("ETCD_DATA_DIR", &data).env("ETCD_PORT", "tcp://a:1");
    command.env("ETCD_NAME", "/web/etcd").env("ETCD_PEER_PORT", "").env("ETCD_BIN", "secret");
    let server = Server::start_command(&mut command);
    let log = server.startup_log.join("\n");
    assert!(log.contains("machine one ("), "{log}");
    let ignored = "WARN ignoring environment variables ETCD_NAME=/web/etcd, ETCD_PORT=tcp://a:1: set \
                   by a container link";
    assert!(log.contains(ignored), "{log}");
    assert!(log.contains("WARN ignoring unknown environment variable ETCD_BIN\n"), "{log}");
    assert!(data.join("node.json").exists());
    fs::write(&file, "colour = \"red\"").unwrap();
    let refused = etcd(&["--config", file.to_str().unwrap()]).output().unwrap();
    let printed = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(2), "{printed}");
    assert!(
        printed.ends_with("etcd.toml: colour: unknown flag; see etcd --help-all\n"),
        "{printed}"
    );
}

#[test]
fn data_directory_of_the_environment_applies_to_every_command() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(&data);
    let run = |args: &[&str]| {
        let mut command = etcd(args);
        let output = command.current_dir(dir.path()).env("ETCD_DATA_DIR", &data).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), printed)
    };
    for (args, expected) in [
        (&["user", "list"][..], "USER"),
        (&["machine", "list"], "data "),
        (&["quota", "list"], ""),
        (&["log", "history", "/a", "-u", &server.url], ""),
    ] {
        let (status, printed) = run(args);
        assert!(status == Some(0) && printed.contains(expected), "{args:?}: {printed}");
    }
    let (status, printed) = run(&["user", "list", "-d", "other"]);
    assert!(
        status == Some(1) && printed.contains("other"),
        "the command line takes precedence: {printed}"
    );
    assert!(server.stop("-TERM").0.success());
    let (status, printed) = run(&["log", "show"]);
    assert!(status == Some(0) && printed.contains("join data"), "{printed}");
    let (status, printed) = run(&["log", "fork", "--at", "2", "-d", "forked"]);
    assert!(status == Some(0) && dir.path().join("forked/node.json").exists(), "{printed}");
}

#[test]
fn tools_name_a_variable_that_they_ignore() {
    let dir = TempDir::new().unwrap();
    let _server = Server::start(dir.path());
    for (port, warning) in [
        ("tcp://a:1", "ETCD_CLIENT_PORT=tcp://a:1: set by a container link"),
        ("abc", "ETCD_CLIENT_PORT: not a port"),
    ] {
        let mut command = etcd(&["user", "list", "-d"]);
        command.arg(dir.path()).env("ETCD_CLIENT_PORT", port).env("ETCD_PORT", "tcp://a:1");
        let output = command.output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && printed.lines().count() == 1, "{printed}");
        assert!(printed.contains(&format!("ignoring environment variable {warning}")), "{printed}");
    }
}

/// As saved by editors and shells on Windows.
#[test]
fn password_files_may_have_a_byte_order_mark_and_any_line_end() {
    let dir = TempDir::new().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("password"));
    let server = Server::start(&data);
    let add = |name: &str, text: &[u8]| {
        fs::write(&file, text).unwrap();
        let mut command = etcd(&["user", "add", name, "--new-password-file"]);
        let output = command.arg(&file).arg("-d").arg(&data).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let utf16 = b"\xff\xfes\0e\0c\0r\0e\0t\0\r\0\n\0";
    let texts =
        [&b"\xef\xbb\xbfsecret"[..], utf16, b"secret\r\nmore", b"secret\r", b"secret\n", b"secret"];
    for (number, text) in texts.into_iter().enumerate() {
        let name = format!("u{number}");
        assert_eq!(add(&name, text), (Some(0), String::new()));
        // A user who authenticates with the password may change it.
        let mut command = etcd(&["user", "password", &name, "--user", &name, "-u", &server.url]);
        fs::write(&file, "secret").unwrap();
        let command =
            command.arg("--password-file").arg(&file).arg("--new-password-file").arg(&file);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{text:?}: {output:?}");
    }
    let (status, printed) = add("unmarked", b"s\0e\0c\0");
    assert_eq!(status, Some(2), "{printed}");
    assert!(printed.ends_with("the file is UTF-16; save it as UTF-8\n"), "{printed}");
}

/// Like the first etcd, the expiration of a key is in the time zone of the machine. All other times
/// are in UTC.
#[test]
fn times_for_programs_are_in_utc() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let (zone, local, utc) = ("IST-5:30", "+05:30\"", "+00:00\"");
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    let server = Server::start_command(command.arg(&data).env("TZ", zone));
    let set = server.put("/v1/keys/a", &[("value", "x"), ("ttl", "3600")]).body;
    assert!(set.contains(local), "{set}");
    assert!(server.get("/v1/keys/a").body.contains(local));
    for path in ["/v1/history/a", "/v1/keys/?recursive=true", "/v1/timeline"] {
        let lines = server.get(path).body;
        assert!(lines.contains(':') && !lines.contains(local), "{path}: {lines}");
    }
    assert!(server.stop("-TERM").0.success());
    for args in [&["log", "replay", "--json"][..], &["log", "history", "/a", "--json"]] {
        let output = etcd(args).arg("-d").arg(&data).env("TZ", zone).output().unwrap();
        let lines = String::from_utf8(output.stdout).unwrap();
        assert!(lines.contains(utc) && !lines.contains(local), "{args:?}: {lines}");
    }
}

/// As systemd does with `Type=notify` and a watchdog.
#[test]
fn service_manager_is_notified_of_start_watchdog_and_stop() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    command.arg(dir.path().join("data")).env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "200000");
    let server = Server::start_command(&mut command);
    let mut received = String::new();
    let mut until = |expected: &str| {
        while !received.contains(expected) {
            let mut message = [0; 1000];
            let length = socket.recv(&mut message).unwrap();
            received += &String::from_utf8_lossy(&message[..length]);
        }
        received.clone()
    };
    assert!(
        until("READY=1").find("WATCHDOG=1").is_none(),
        "READY=1 comes before the first WATCHDOG=1"
    );
    until("STATUS=serving");
    until("WATCHDOG=1");
    assert!(server.stop("-TERM").0.success());
    until("STOPPING=1");
}

/// Errors go to the journal, which more people can read than the file.
#[test]
fn invalid_secret_is_not_printed() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("etcd.toml");
    for (setting, why) in [
        ("cluster-secret = hidden", "line 2 is not valid TOML"),
        ("cluster-secret = \"hidden", "line 2 is not valid TOML"),
        ("cluster-secret = \"hidden\"", "expected the whole line"),
        ("join-token = \"hidden\"", "expected a token"),
    ] {
        fs::write(&file, format!("join = [\"127.0.0.1:1\"]\n{setting}\n")).unwrap();
        let ended = etcd(&["--config"]).arg(&file).output().unwrap();
        let printed = String::from_utf8(ended.stderr).unwrap();
        assert!(printed.contains(why) && !printed.contains("hidden"), "{setting}: {printed}");
    }
}
