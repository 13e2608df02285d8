//! The advice in errors and alerts helps: each test provokes a message, takes the command or flag from
//! it, and runs that.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::support::advised::arguments;
use crate::support::cluster::Cluster;
use crate::support::port::kept_port;
use crate::support::{Server, etcd, eventually};

const FREE_PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs a command in a directory. Returns its output, or its error.
fn run(dir: &Path, args: &[&str]) -> Result<String, String> {
    let mut command = etcd(args);
    // A machine at the default port would be of another cluster than the default directory.
    command.current_dir(dir).env("ETCD_CLIENT_PORT", kept_port().to_string());
    let output = command.output().unwrap();
    let [out, error] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    if output.status.success() { Ok(out) } else { Err(error) }
}

/// Returns the arguments of the command that a message advises, with values for its placeholders.
fn advised<'a>(message: &'a str, command: &'a str, values: &[(&str, &'a str)]) -> Vec<&'a str> {
    let value = |word| values.iter().find(|(name, _)| *name == word).map_or(word, |it| it.1);
    command.split(' ').skip(1).chain(arguments(message, command).into_iter().map(value)).collect()
}

/// Returns the flags in a message after these words, up to the end of the clause.
fn flags_after<'a>(message: &'a str, words: &str) -> Vec<&'a str> {
    let (_, rest) = message.rsplit_once(words).unwrap_or_else(|| panic!("no {words}: {message}"));
    let clause = rest.split([',', ';', ')', '\n']).next().unwrap();
    let flags: Vec<_> = clause.split(' ').filter(|word| word.starts_with('-')).collect();
    assert!(!flags.is_empty(), "no flag after {words}: {message}");
    flags
}

/// Returns the remedy of an alert.
fn remedy_of(alert: &str) -> &'static str {
    let (_, rule) = include_str!("../../ops/alerts.yml").split_once(alert).unwrap();
    rule.split_once("todo: \"").unwrap().1.split('"').next().unwrap()
}

fn start(dir: &Path, args: &[&str]) -> Server {
    Server::start_with(dir, &[&FREE_PORTS, args].concat())
}

fn failed_start(dir: &Path, args: &[&str]) -> String {
    run(dir, &[&FREE_PORTS, &["-d", text(dir)][..], args].concat()).unwrap_err()
}

/// Starts a machine with an empty directory, and the flag that a message advises for the address of a member.
fn start_empty(message: &str, dir: &Path, member: &str) -> Server {
    assert!(message.contains("an empty directory"), "{message}");
    fs::remove_dir_all(dir).unwrap();
    start(dir, &[&flags_after(message, "as before, with")[..], &[member]].concat())
}

fn set(server: &Server, key: &str) -> u16 {
    server.post(&format!("/v1/keys{key}"), &[("value", &"x".repeat(200))]).status
}

fn damage_log(dir: &Path) {
    let mut bytes = fs::read(dir.join("wal/wal-1")).unwrap();
    bytes[50] ^= 1;
    fs::write(dir.join("wal/wal-1"), bytes).unwrap();
}

#[test]
fn damaged_member_is_replaced() {
    let mut cluster = Cluster::start(3, &[]);
    set(cluster.server(0), "/kept");
    cluster.kill(2);
    let dir = cluster.dir(2);
    let running = cluster.dir(cluster.leader_without(2));
    damage_log(&dir);
    let error = failed_start(&dir, &[]);
    let values = [("NAME", dir.file_name().unwrap().to_str().unwrap()), ("DIR", text(&running))];
    let remove = advised(&error, "etcd machine remove", &values);
    assert!(
        remove.contains(&text(&running)),
        "the default address may be the damaged machine: {error}"
    );
    run(&dir, &remove).unwrap();
    let server = start_empty(&error, &dir, &cluster.peer_address(0));
    assert_eq!(server.get("/v1/keys/kept").status, 200);
}

#[test]
fn damaged_single_machine_is_restored_from_a_backup_or_a_copy() {
    let home = TempDir::new().unwrap();
    let (home, dir) = (home.path(), home.path().join("old"));
    let server = start(&dir, &[]);
    set(&server, "/kept");
    run(home, &["backup", "make", "backups", "-d", "old"]).unwrap();
    server.stop("-TERM");
    damage_log(&dir);
    let error = failed_start(&dir, &[]);
    run(home, &advised(&error, "etcd log verify", &[("COPY", "old")])).unwrap_err();
    run(home, &advised(&error, "etcd restore", &[("BACKUPS", "backups"), ("DIR", "new")])).unwrap();
    run(home, &advised(&error, "etcd log verify", &[("COPY", "new")])).unwrap();
    assert_eq!(start(&home.join("new"), &[]).get("/v1/keys/kept").status, 200);
}

#[test]
fn machine_that_lost_its_disk_joins_again() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.kill(2);
    let dir = cluster.dir(2);
    let running = cluster.dir(cluster.leader_without(2));
    fs::remove_dir_all(&dir).unwrap();
    fs::create_dir(&dir).unwrap();
    let join = ["-C", &cluster.peer_address(0)];
    let error = failed_start(&dir, &join);
    let command = format!("etcd machine remove {}", dir.file_name().unwrap().display());
    run(&dir, &advised(&error, &command, &[("DIR", text(&running))])).unwrap();
    assert_eq!(set(&start(&dir, &join), "/a"), 200);
}

#[test]
fn removed_machine_joins_again() {
    let home = TempDir::new().unwrap();
    let (first, dir) = (start(&home.path().join("first"), &[]), home.path().join("second"));
    let address = first.peer_url.trim_start_matches("http://");
    let mut second = start(&dir, &["-C", address]);
    run(&dir, &["machine", "remove", "second", "-u", &first.url]).unwrap();
    second.wait();
    let error = failed_start(&dir, &[]);
    assert_eq!(set(&start_empty(&error, &dir, address), "/a"), 200);
}

#[test]
fn directory_of_another_owner_is_started_empty() {
    let other_name = |dir: &Path| drop(start(dir, &["-n", "other"]).stop("-TERM"));
    let other_etcd = |dir: &Path| fs::create_dir(dir.join("member")).unwrap();
    let cases = [(&other_name as &dyn Fn(&Path), "anew with"), (&other_etcd, "once with")];
    for (prepare, words) in cases {
        let dir = TempDir::new().unwrap();
        prepare(dir.path());
        let error = failed_start(dir.path(), &["-n", "mine"]);
        let flags = [&["-n", "mine"][..], &flags_after(&error, words)].concat();
        assert_eq!(set(&start(dir.path(), &flags), "/a"), 200);
    }
}

#[test]
fn directory_without_an_identity_is_moved_away() {
    let home = TempDir::new().unwrap();
    let dir = home.path().join("data");
    start(&dir, &[]).stop("-TERM");
    fs::remove_file(dir.join("node.json")).unwrap();
    let error = failed_start(&dir, &[]);
    assert!(error.contains("to start anew, move the data away"), "{error}");
    fs::rename(&dir, home.path().join("away")).unwrap();
    assert_eq!(set(&start(&dir, &[]), "/a"), 200);
}

#[test]
fn machine_with_automatic_tls_gets_what_it_needs_to_join() {
    let home = TempDir::new().unwrap();
    let dir = home.path().join("default.etcd");
    let first = start(&dir, &["--peer-auto-tls"]);
    let join = ["--peer-auto-tls", "-C", first.peer_url.trim_start_matches("https://")];
    let error = failed_start(TempDir::new().unwrap().path(), &join);
    let commands = ["etcd ca export", "etcd join-token"];
    for (flag, command) in flags_after(&error, "requires").into_iter().zip(commands) {
        let secret = run(home.path(), &advised(&error, command, &[("DIR", text(&dir))])).unwrap();
        let new = home.path().join(flag.trim_start_matches('-'));
        let server = start(&new, &[&join[..], &[flag, secret.trim()]].concat());
        assert_eq!(set(&server, "/a"), 200);
        run(&dir, &["machine", "remove", flag.trim_start_matches('-'), "-u", &first.url]).unwrap();
    }
}

#[test]
fn certificates_are_created_and_renewed() {
    let dir = TempDir::new().unwrap();
    let (dir, create) = (dir.path(), ["cert", "client", "alice", "-d", "elsewhere"]);
    let error = run(dir, &create).unwrap_err();
    let init = error.trim_end().split_once("with etcd ").unwrap().1;
    run(dir, &init.split(' ').collect::<Vec<_>>()).unwrap();
    run(dir, &create).unwrap();
    let error = run(dir, &create).unwrap_err();
    run(dir, &[&create[..], &flags_after(&error, "use")].concat()).unwrap();
}

#[test]
fn flags_advised_by_tools_make_them_succeed() {
    let home = TempDir::new().unwrap();
    let (home, dir) = (home.path(), home.path().join("default.etcd"));
    let server = start(&dir, &[]);
    set(&server, "/app/a");
    let export = run(home, &["log", "export"]).unwrap();
    fs::write(home.join("cut.jsonl"), export.rsplit_once("{\"end\"").unwrap().0).unwrap();
    fs::write(home.join("empty"), "").unwrap();
    let url = &*server.url;
    for (command, words) in [
        (&["log", "stats", "-d", "cut.jsonl"][..], "use"),
        (&["log", "import", "cut.jsonl", "-d", "new"], "use"),
        (&["import", "empty", "-u", url], "failed;"),
        (&["delete", "/app", "-u", url], "directory;"),
    ] {
        let error = run(home, command).unwrap_err();
        run(home, &[command, &flags_after(&error, words)].concat()).unwrap();
    }
}

#[test]
fn each_format_advised_by_import_reads_the_file() {
    let home = TempDir::new().unwrap();
    let (home, server) = (home.path(), start(&home.path().join("data"), &[]));
    let import = ["import", "keys", "-u", &server.url];
    let files: [&[u8]; 6] = [
        b"/a\t\"quoted\"\n",
        b"/b\t\"open\n",
        b"/c\tone\ttwo\n",
        b"/d\tone\t\n",
        b"/e\tone\n/f\ttwo\rthree\n",
        b"/g\t\xff\n",
    ];
    for (number, file) in files.into_iter().enumerate() {
        fs::write(home.join("keys"), file).unwrap();
        let error = run(home, &import).unwrap_err();
        let formats: Vec<_> = error.split("--format ").skip(1).collect();
        assert!(!formats.is_empty(), "{error}");
        for format in formats.iter().filter_map(|rest| rest.split_whitespace().next()) {
            let prefix = format!("/{number}/{format}");
            run(home, &[&import[..], &["--format", format, "--prefix", &prefix]].concat()).unwrap();
        }
    }
}

#[test]
fn keys_beside_a_missing_one_are_listed() {
    let dir = TempDir::new().unwrap();
    let (dir, server) = (dir.path(), start(dir.path(), &[]));
    set(&server, "/app/port");
    let url = ["-u", &server.url];
    for when in [&[][..], &["--at", "3"]] {
        let error = run(dir, &[&["get", "/app/prot"], when, &url].concat()).unwrap_err();
        let listed = run(dir, &[&advised(&error, "etcd list", &[])[..], &url].concat());
        assert!(listed.unwrap().contains("/app/port"));
    }
}

#[test]
fn stopped_machine_is_started_for_a_command() {
    let dir = TempDir::new().unwrap();
    let (dir, list) = (dir.path(), ["user", "list", "-d", text(dir.path())]);
    start(dir, &[]).stop("-TERM");
    let error = run(dir, &list).unwrap_err();
    // A command without the machine's flags would move it to other addresses, without TLS and backup.
    assert!(error.contains("start it as before") && !error.contains("etcd -d"), "{error}");
    let _server = start(dir, &[]);
    run(dir, &list).unwrap();
}

#[test]
fn refused_host_name_is_allowed() {
    let dir = TempDir::new().unwrap();
    let ask = |server: &Server| server.ask("GET", "/v1/keys/", &[("host", "store.example")]);
    let server = start(dir.path(), &[]);
    let error = ask(&server).body;
    server.stop("-TERM");
    let flags = [&flags_after(&error, "add it to")[..], &["store.example"]].concat();
    assert_eq!(ask(&start(dir.path(), &flags)).status, 200);
}

#[test]
fn alert_of_an_absent_machine_removes_it() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.kill(2);
    let dir = cluster.dir(2);
    let running = cluster.dir(cluster.leader_without(2));
    let name = dir.file_name().unwrap().to_str().unwrap();
    let values = [("NAME", name), ("DIR", text(&running))];
    let remove = advised(remedy_of("EtcdMachineAway"), "etcd machine remove", &values);
    assert!(remove.contains(&text(&running)), "the default address may be the absent machine");
    run(&dir, &remove).unwrap();
    assert!(!run(&dir, &["machine", "list", "-d", text(&running)]).unwrap().contains(name));
}

#[test]
fn alert_of_overload_finds_the_busiest_key_and_limits_its_client() {
    let dir = TempDir::new().unwrap();
    let (dir, server, remedy) = (dir.path(), start(dir.path(), &[]), remedy_of("EtcdOverloaded"));
    assert!((0..20).all(|_| set(&server, "/busy") == 200));
    let top = run(dir, &advised(remedy, "etcd top", &[("DIR", text(dir))])).unwrap();
    assert!(top.lines().any(|row| row.starts_with("20 ") && row.ends_with(" /busy")), "{top}");
    server.stop("-TERM");
    let server = start(dir, &[&flags_after(remedy, "clients (")[..], &["1"]].concat());
    eventually("the client is limited", || set(&server, "/busy") == 429);
}

#[test]
fn alert_of_a_full_quota_raises_it() {
    let dir = TempDir::new().unwrap();
    let (dir, server) = (dir.path(), start(dir.path(), &[]));
    run(dir, &["quota", "set", "100B", "-u", &server.url]).unwrap();
    assert_ne!(set(&server, "/a"), 200);
    let values = [("SIZE", "1MiB"), ("DIR", text(dir))];
    run(dir, &advised(remedy_of("EtcdQuotaFull"), "etcd quota set", &values)).unwrap();
    assert_eq!(set(&server, "/a"), 200);
}

#[test]
fn alert_of_the_data_limit_raises_it() {
    let dir = TempDir::new().unwrap();
    let flag = flags_after(remedy_of("EtcdDataLimitReached"), "a higher")[0].trim_end_matches('.');
    assert!(failed_start(dir.path(), &[flag, "0"]).contains("expected a size above 0"));
    for (size, status) in [("1KiB", 507), ("1MiB", 200)] {
        let server = start(dir.path(), &[flag, size]);
        assert_eq!(set(&server, "/a"), status);
        server.kill();
    }
}

#[test]
fn alert_of_a_full_disk_frees_space() {
    let dir = TempDir::new().unwrap();
    let often = ["--segment-bytes", "4KiB", "--checkpoint-bytes", "2KiB"];
    let files = || fs::read_dir(dir.path().join("archive")).unwrap().count();
    let server = start(dir.path(), &often);
    eventually("there is history", || set(&server, "/a") == 200 && files() > 20);
    server.stop("-TERM");
    let full = ["--disk-reserve", "900TiB"];
    let retain = flags_after(remedy_of("EtcdDiskFull"), "a lower")[0].trim_end_matches('.');
    let _server = start(dir.path(), &[&often[..], &full, &[retain, "1KiB"]].concat());
    eventually("history is deleted", || files() < 20);
}

#[test]
#[ignore = "slow_machine"]
fn alert_of_an_expiring_certificate_renews_it() {
    let home = TempDir::new().unwrap();
    let home = home.path();
    run(home, &["cert", "init"]).unwrap();
    run(home, &["cert", "machine", "one", "--host", "127.0.0.1", "--days", "1"]).unwrap();
    let (cert, key) = (home.join("certs/one.crt"), home.join("certs/one.key"));
    let tls = ["--client-cert", text(&cert), "--client-key", text(&key)];
    let mut server = start(&home.join("data"), &tls);
    let values = [("NAME", "one"), ("HOST", "127.0.0.1")];
    run(home, &advised(remedy_of("EtcdCertificateEnds"), "etcd cert machine", &values)).unwrap();
    server.wait_for_log("loaded new certificates");
}
