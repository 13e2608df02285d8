//! Backups in S3, with moto as the server. The tests need the feature `s3`:
//!
//! ```text
//! pip install 'moto[server]' && cargo test --features s3 --test processes bucket
//! ```
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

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

/// A mock S3 server with one bucket.
struct Bucket {
    server: Child,
    address: String,
}

impl Bucket {
    fn start() -> Self {
        let port = kept_port();
        let server = Command::new("moto_server")
            .args(["-H", "127.0.0.1", "-p", &port.to_string()])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let server = server.expect("moto_server is installed: pip install 'moto[server]'");
        let bucket = Self { server, address: format!("http://127.0.0.1:{port}") };
        let made =
            || agent(WAIT_TIMEOUT).put(format!("{}/backups", bucket.address)).send_empty().is_ok();
        eventually("the bucket is created", made);
        bucket
    }

    /// Sets the endpoint and the credentials of a command.
    fn admit<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command
            .env("AWS_ENDPOINT", &self.address)
            .env("AWS_ACCESS_KEY_ID", "x")
            .env("AWS_SECRET_ACCESS_KEY", "x")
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

    /// Returns the response to an unsigned request.
    fn get(&self, query: &str) -> String {
        let response = agent(WAIT_TIMEOUT).get(format!("{}/backups?{query}", self.address)).call();
        response.unwrap().body_mut().read_to_string().unwrap()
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
                if let Some((request, _)) = line.split_once("?partNumber=2") {
                    agent(WAIT_TIMEOUT)
                        .put(request.replace("PUT ", &address))
                        .send("rival")
                        .unwrap();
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
    let listed = bucket.get("prefix=alone").replace("&quot;", "\"");
    assert!(listed.contains("-2\"</ETag>"), "the tag counts the parts: {printed}{listed}");
    let verified = bucket.run(&["backup", "verify", "s3://backups/alone"]);
    assert!(verified.contains("good: "), "{verified}");

    let mut command = etcd(&make("s3://backups/raced"));
    let raced = bucket.admit(&mut command).env("AWS_ENDPOINT", bucket.with_rival()).output();
    let printed = String::from_utf8(raced.unwrap().stderr).unwrap();
    assert!(printed.contains("another process writes to this backup"), "{printed}");
    assert!(bucket.get("prefix=raced").contains("<Size>5</Size>"));
    assert!(!bucket.get("uploads").contains("<Upload>"), "the parts are deleted");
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
#[ignore = "slow"]
fn upload_takes_as_long_as_its_link_needs() {
    let dir = log_for_slow_link();
    let bucket = Bucket::start();
    let make = ["backup", "make", "s3://backups/etcd", "-d", dir.path().to_str().unwrap()];
    let printed = bucket.run_over_slow_link(&make);
    let verified = bucket.run(&["backup", "verify", "s3://backups/etcd"]);
    assert!(verified.contains("good: "), "{printed}{verified}");
}

#[test]
#[ignore = "slow"]
fn download_takes_as_long_as_its_link_needs() {
    let dir = log_for_slow_link();
    let bucket = Bucket::start();
    bucket.run(&["backup", "make", "s3://backups/etcd", "-d", dir.path().to_str().unwrap()]);
    let verified = bucket.run_over_slow_link(&["backup", "verify", "s3://backups/etcd"]);
    assert!(verified.contains("good: "), "{verified}");
}
