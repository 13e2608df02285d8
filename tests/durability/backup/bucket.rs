//! Backups in S3, with a real server. `.ci/run s3` installs it, and builds with the feature `s3`.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use tempfile::TempDir;

use crate::support::port::kept_port;
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually};

const USER: &str = "tester";
const PASSWORD: &str = "only-for-tests";

/// A server with one bucket.
struct Bucket {
    server: Child,
    address: String,
    _dir: TempDir,
}

/// Sends a signed request. Returns the body of the response, if it has succeeded.
fn request(method: &str, url: &str, body: &str) -> Option<String> {
    let output = Command::new("curl")
        .args(["--silent", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"])
        .args(["--user", &format!("{USER}:{PASSWORD}"), "--request", method, url])
        .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--data-binary", body])
        .args(["--header", "content-type: application/xml"])
        .output()
        .unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Returns the texts of the elements with a name.
fn elements<'x>(xml: &'x str, name: &str) -> Vec<&'x str> {
    xml.split(&format!("<{name}>")).skip(1).map(|rest| rest.split('<').next().unwrap()).collect()
}

impl Bucket {
    fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let address = format!("127.0.0.1:{}", kept_port());
        let server = Command::new("minio")
            .args(["server", "--quiet", "--address", &address, "--certs-dir", "certs", "data"])
            .current_dir(&dir)
            .envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)])
            .envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off"), ("MINIO_CI_CD", "on")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let server = server.expect("minio is installed, as by .ci/run s3");
        let bucket = Self { server, address: format!("http://{address}"), _dir: dir };
        eventually("the bucket is created", || bucket.request("PUT", "", "").is_some());
        bucket
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Option<String> {
        request(method, &format!("{}/backups{path}", self.address), body)
    }

    /// Sets the endpoint and the credentials of a command.
    fn admit<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command
            .env("AWS_ENDPOINT", &self.address)
            .env("AWS_ACCESS_KEY_ID", USER)
            .env("AWS_SECRET_ACCESS_KEY", PASSWORD)
            .env("AWS_REGION", "us-east-1")
    }

    /// Runs a command, and returns all its output.
    fn run(&self, args: &[&str]) -> String {
        let output = self.admit(&mut etcd(args)).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn start_machine(&self, data: &Path, target: &str, flags: &[&str]) -> Server {
        let mut command =
            etcd(&[flags, &["-c", "0", "-s", "0", "--backup-to", target, "-d"]].concat());
        Server::start_command(self.admit(command.arg(data).args(["--backup-interval", "100ms"])))
    }

    fn get(&self, query: &str) -> String {
        self.request("GET", &format!("?{query}"), "").unwrap()
    }

    /// Returns the address of a proxy that creates each object just before its second part arrives.
    fn with_rival(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = format!("http://{}", listener.local_addr().unwrap());
        let address = self.address.clone();
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let mut line = Vec::new();
                let mut byte = [0];
                while byte != *b"\n" && client.read_exact(&mut byte).is_ok() {
                    line.extend(byte);
                }
                let line = String::from_utf8(line).unwrap();
                if let Some((start, _)) = line.split_once("?partNumber=2") {
                    request("PUT", &start.replace("PUT ", &address), "rival").unwrap();
                }
                let mut server = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
                server.write_all(line.as_bytes()).unwrap();
                let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
                for (mut from, mut to) in [back, (client, server)] {
                    thread::spawn(move || {
                        let _ended = io::copy(&mut from, &mut to);
                        to.shutdown(Shutdown::Write)
                    });
                }
            }
        });
        proxy
    }

    /// Runs a command over a link of 10 kB/s, and returns all its output.
    fn run_over_slow_link(&self, args: &[&str]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = format!("http://{}", listener.local_addr().unwrap());
        let address = self.address.trim_start_matches("http://").to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(&address).unwrap();
                let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
                for (from, to) in [back, (client, server)] {
                    thread::spawn(move || trickle(from, to));
                }
            }
        });
        let output = self.admit(&mut etcd(args)).env("AWS_ENDPOINT", proxy).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn signal(&self, signal: &str) {
        let pid = self.server.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        let _killed = self.server.kill();
        let _status = self.server.wait();
    }
}

/// Copies one direction of a connection at 10 kB/s.
fn trickle(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    let mut piece = [0; 1000];
    loop {
        let length = from.read(&mut piece)?;
        if length == 0 {
            return to.shutdown(Shutdown::Write);
        }
        to.write_all(&piece[..length])?;
        thread::sleep(Duration::from_millis(100));
    }
}

/// The backup of the only machine in a list: `CLUSTER/MACHINE`.
fn listed_machine(list: &str) -> String {
    let line = list.lines().nth(1).unwrap();
    line.split_whitespace().take(2).collect::<Vec<_>>().join("/")
}

/// While the bucket is unreachable, clients are served. Afterwards, the backup catches up.
#[test]
fn backup_catches_up_after_the_bucket_was_unreachable() {
    let dir = TempDir::new().unwrap();
    let (data, found) = (dir.path().join("data"), dir.path().join("found"));
    let bucket = Bucket::start();
    let target = "s3://backups/etcd";
    let server = bucket.start_machine(&data, target, &[]);
    let set = |key: &str| {
        let reply = server.put(&format!("/v1/keys/{key}"), &[("value", "x")]);
        assert_eq!(reply.status, 200);
        reply.number("x-etcd-index")
    };
    let run = |args: &[&str]| bucket.run(args);
    let has = |last: u64| run(&["backup", "list", target]).contains(&format!(" to {last} "));
    let last = set("a");
    eventually("the command is in the backup", || has(last));
    bucket.signal("-STOP");
    eventually("the metrics show the lag of the backup", || {
        set("while-away");
        let metrics = server.get("/metrics").body;
        let lag = metrics.lines().find_map(|line| line.strip_prefix("etcd_backup_lag_seconds "));
        lag.unwrap().parse::<f64>().unwrap() > 2.0
    });
    bucket.signal("-CONT");
    let last = set("b");
    eventually("the backup has caught up", || has(last));
    let verified = run(&["backup", "verify", target]);
    assert!(verified.contains("good: "), "{verified}");
    drop(server);
    let machine = listed_machine(&run(&["backup", "list", target]));
    let printed = run(&["restore", &format!("{target}/{machine}"), "-d", found.to_str().unwrap()]);
    assert!(printed.contains(&format!("restored up to index #{last}, at ")), "{printed}");
    let server = Server::start(&found);
    assert_eq!(server.get("/v1/keys/while-away").status, 200);
}

#[test]
fn erased_value_leaves_the_bucket() {
    let (dir, bucket, target) = (TempDir::new().unwrap(), Bucket::start(), "s3://backups/etcd");
    let server = bucket.start_machine(&dir.path().join("data"), target, &[]);
    for value in ["hunter2", "rotated"] {
        server.put("/v1/keys/password", &[("value", value)]);
    }
    let values_in_backup = |name: &str| {
        let restored = dir.path().join(name);
        bucket.run(&["restore", target, "-d", restored.to_str().unwrap()]);
        let log = bucket.run(&["log", "export", "-d", restored.to_str().unwrap()]);
        ["hunter2", "rotated"].map(|value| log.contains(value))
    };
    eventually("it is backed up", || bucket.run(&["backup", "list", target]).contains(" to 4 "));
    assert_eq!(values_in_backup("before"), [true, true]);
    assert_eq!(server.post("/v1/erase/password", &[]).status, 200);
    eventually("it is clean", || {
        bucket.run(&["status", "-u", &server.url]).contains("backup clean")
    });
    assert_eq!(values_in_backup("after"), [false, true]);
}

#[test]
fn versioned_bucket_is_not_clean_while_it_has_old_versions() {
    let dir = TempDir::new().unwrap();
    let bucket = Bucket::start();
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    bucket.request("PUT", "?versioning=", enabled).unwrap();
    let server = bucket.start_machine(dir.path(), "s3://backups", &[]);
    for value in ["hunter2", "rotated"] {
        server.put("/v1/keys/password", &[("value", value)]);
    }
    assert_eq!(server.post("/v1/erase/password", &[]).status, 200);
    let status = || bucket.run(&["status", "-u", &server.url]);
    eventually("it is reported", || status().contains("not clean: the bucket keeps old versions"));
    let printed = bucket.run(&["backup", "erase", "s3://backups"]);
    assert!(printed.contains("not clean: the bucket keeps old versions"), "{printed}");

    for version in bucket.get("versions=").split("<Version>").skip(1) {
        let [key, id, is_latest] =
            ["Key", "VersionId", "IsLatest"].map(|it| elements(version, it)[0]);
        if is_latest == "false" {
            bucket.request("DELETE", &format!("/{key}?versionId={id}"), "").unwrap();
        }
    }
    eventually("it is clean", || status().contains("backup clean"));
}

#[test]
fn damaged_and_emptied_bucket_is_filled_again() {
    let dir = TempDir::new().unwrap();
    let bucket = Bucket::start();
    let server = bucket.start_machine(dir.path(), "s3://backups", &[]);
    server.put("/v1/keys/a", &[("value", "x")]);
    let is_good =
        || bucket.run(&["backup", "verify", "s3://backups"]).contains("last command is #3 ");
    eventually("it is backed up", is_good);
    for (method, names) in [("PUT", ".sealed"), ("DELETE", "")] {
        let listed = bucket.get("list-type=2");
        for key in elements(&listed, "Key").iter().filter(|key| key.ends_with(names)) {
            bucket.request(method, &format!("/{key}"), names).unwrap();
        }
        eventually("it is repaired", is_good);
    }
}

#[test]
fn no_setting_of_a_bucket_ends_the_machine() {
    let bucket = Bucket::start();
    for (name, value, expected) in [
        ("AWS_REGION", "us-east-1\n", "restores back to #1"),
        ("AWS_ACCESS_KEY_ID", "tester\r\n", "restores back to #1"),
        (
            "AWS_ENDPOINT",
            bucket.address.trim_start_matches("http://"),
            "AWS_ENDPOINT must be a URL",
        ),
        ("AWS_SESSION_TOKEN", "two\nlines", "AWS_SESSION_TOKEN must be one word"),
        ("AWS_CONDITIONAL_PUT", "disabled", "s3://backups lacks conditional writes"),
    ] {
        let dir = TempDir::new().unwrap();
        let mut command =
            etcd(&["-c0", "-s0", "--backup-to=s3://backups", "--backup-interval=100ms"]);
        bucket.admit(&mut command).env(name, value).arg("-d").arg(dir.path());
        let server = Server::start_command(&mut command);
        eventually(expected, || bucket.run(&["status", "-u", &server.url]).contains(expected));
    }
}

/// Writes so many times 750 kB that do not compress.
fn fill(server: &Server, count: usize) {
    let mut bytes = vec![0; 750_000];
    for key in 0..count {
        getrandom::fill(&mut bytes).unwrap();
        let request = agent(WAIT_TIMEOUT).put(format!("{}/v1/keys/{key}", server.url));
        let body = format!("value={}", BASE64_URL_SAFE_NO_PAD.encode(&bytes));
        let response = request.content_type("application/x-www-form-urlencoded").send(body);
        assert_eq!(response.unwrap().status(), 200);
    }
}

#[test]
fn large_file_goes_in_parts_and_never_replaces_that_of_another_writer() {
    let dir = TempDir::new().unwrap();
    let bucket = Bucket::start();
    let server = Server::start(dir.path());
    fill(&server, 13);
    server.stop("-TERM");
    let make = |target| ["backup", "make", target, "-d", dir.path().to_str().unwrap()];
    let printed = bucket.run(&make("s3://backups/alone"));
    let listed = bucket.get("prefix=alone").replace("&#34;", "\"");
    assert!(listed.contains("-2\"</ETag>"), "the tag counts the parts: {printed}{listed}");
    let verified = bucket.run(&["backup", "verify", "s3://backups/alone"]);
    assert!(verified.contains("good: "), "{verified}");

    let mut command = etcd(&make("s3://backups/raced"));
    let raced = bucket.admit(&mut command).env("AWS_ENDPOINT", bucket.with_rival()).output();
    let printed = String::from_utf8(raced.unwrap().stderr).unwrap();
    assert!(printed.contains("another process writes to this backup"), "{printed}");
    assert!(bucket.get("prefix=raced").contains("<Size>5</Size>"));
    assert!(!bucket.get("uploads=").contains("<Upload>"), "the parts are deleted");
}

#[test]
fn old_history_leaves_the_bucket() {
    let dir = TempDir::new().unwrap();
    let bucket = Bucket::start();
    let target = "s3://backups/etcd";
    let flags = ["--backup-retain", "1s", "--checkpoint-bytes", "1MiB"];
    let server = bucket.start_machine(dir.path(), target, &flags);
    eventually("the first file is deleted", || {
        fill(&server, 1);
        let list = bucket.run(&["backup", "list", target]);
        list.contains("COMMANDS") && !list.contains(" 1 to ")
    });
    server.kill();
    let restored = dir.path().join("restored");
    let printed = bucket.run(&["restore", target, "--at", "-1s", "-d", restored.to_str().unwrap()]);
    assert!(printed.contains("restored up to index"), "{printed}");
    let file = dir.path().join("snapshot.db");
    let printed =
        bucket.run(&["snapshot", "--backup", target, "--at", "-1s", file.to_str().unwrap()]);
    assert!(printed.starts_with("wrote ") && file.exists(), "{printed}");
}

/// Returns the directory of a stopped machine whose log needs 150 s on the slow link: longer than a bucket may be
/// silent.
fn log_for_slow_link() -> TempDir {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    fill(&server, 2);
    server.stop("-TERM");
    dir
}

#[test]
#[ignore = "s3: slow"]
fn upload_takes_as_long_as_its_link_needs() {
    let dir = log_for_slow_link();
    let bucket = Bucket::start();
    let make = ["backup", "make", "s3://backups/etcd", "-d", dir.path().to_str().unwrap()];
    let printed = bucket.run_over_slow_link(&make);
    let verified = bucket.run(&["backup", "verify", "s3://backups/etcd"]);
    assert!(verified.contains("good: "), "{printed}{verified}");
}

#[test]
#[ignore = "s3: slow"]
fn download_takes_as_long_as_its_link_needs() {
    let dir = log_for_slow_link();
    let bucket = Bucket::start();
    bucket.run(&["backup", "make", "s3://backups/etcd", "-d", dir.path().to_str().unwrap()]);
    let verified = bucket.run_over_slow_link(&["backup", "verify", "s3://backups/etcd"]);
    assert!(verified.contains("good: "), "{verified}");
}
