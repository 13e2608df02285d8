//! A machine whose oldest history is deleted, after seeded writes of every kind.

use std::fs;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_log::Index;
use etcd_projections::{Position, WatchRing};
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{run, text};
use crate::support::{Server, WAIT_TIMEOUT, eventually};

/// A value that is in the oldest state, and that is erased later.
pub(super) const SECRET: &str = "hunter2";

/// Arguments for frequent sealing and checkpoints.
const OFTEN: [&str; 8] =
    ["-c", "0", "-s", "0", "--segment-bytes", "4KiB", "--checkpoint-bytes", "2KiB"];

/// The number of random writes before the middle of the kept history, and after it.
const WRITES: usize = 40;

pub(super) struct OldStore {
    pub(super) server: Server,
    /// The index and the time of a command within the kept history.
    pub(super) middle: Position,
    home: TempDir,
}

impl OldStore {
    pub(super) fn make(seed: u64) -> Self {
        let home = TempDir::new().unwrap();
        let start = |retain| {
            Server::start_with(
                &home.path().join("data"),
                &[&OFTEN[..], &["--retain", retain]].concat(),
            )
        };
        let mut writer = Writer { seed, draws: 0 };
        let server = start("2000B");
        server.post("/v1/keys/first", &[("value", "kept")]);
        server.post("/v1/keys/password", &[("value", SECRET)]);
        // The ring would still serve the watch. To overwrite it may take longer than any wait.
        let ring = WatchRing::DEFAULT_CAPACITY as u64;
        while server.get("/v1/keys/first").number("x-etcd-event") < ring {
            writer.write(&server);
        }
        eventually("the oldest history is deleted", || {
            writer.write(&server);
            server.get("/v1/watch/?index=10&timeout=0").status == 410
        });
        assert!(server.stop("-TERM").0.success());

        let mut server = start("forever");
        (0..WRITES).for_each(|_| writer.write(&server));
        let reply = server.post("/v1/keys/k/1/middle", &[("value", "x")]);
        let time = reply.header("x-etcd-time").parse().unwrap();
        let middle =
            Position { index: Index(reply.number("x-etcd-index")), time, ..Position::default() };
        server.post("/v1/keys/password", &[("value", "new"), ("prevValue", SECRET)]);
        (0..WRITES).for_each(|_| writer.write(&server));
        assert_eq!(server.post("/v1/erase/password", &[]).status, 200);
        server.wait_for_log("from all files");

        // From here on, the keys stay as they are.
        eventually("all keys with a lifetime have expired", || {
            !server.get("/v1/keys/?exact=&recursive=true&leases=true").body.contains("expiration")
        });
        server.post("/v1/keys/last", &[("value", "x")]);
        Self { server, middle, home }
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.home.path().join("data")
    }

    /// Exports the log to a new file.
    pub(super) fn export(&self, flags: &[&str]) -> PathBuf {
        let (_, path) = NamedTempFile::new_in(&self.home).unwrap().keep().unwrap();
        let (lines, _) = run(&[&["log", "export", text(&self.dir())], flags].concat());
        fs::write(&path, lines).unwrap();
        path
    }

    /// Makes a backup, and returns the directory of its series.
    pub(super) fn backup(&self) -> PathBuf {
        let place = self.home.path().join("backups");
        run(&["backup", "make", text(&place), "-d", text(&self.dir())]);
        let mut machines = fs::read_dir(place.join(self.server.cluster())).unwrap();
        machines.find_map(|entry| Some(entry.unwrap().path()).filter(|path| path.is_dir())).unwrap()
    }

    /// Stops the machine. Returns the folder with all files, and the data directory in it.
    pub(super) fn stop(self) -> (TempDir, PathBuf) {
        let dir = self.dir();
        assert!(self.server.stop("-TERM").0.success());
        (self.home, dir)
    }
}

struct Writer {
    seed: u64,
    draws: u64,
}

impl Writer {
    fn below(&mut self, max: u64) -> u64 {
        self.draws += 1;
        xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed) % max
    }

    /// Sends one write, which may be refused.
    fn write(&mut self, server: &Server) {
        let key = format!("/k/{}/{}", self.below(3), self.below(4));
        let path = format!("/v1/keys{key}");
        let value = format!("{:0100}", self.below(3));
        match self.below(10) {
            0 => drop(server.delete(&path)),
            1 => drop(server.post(&path, &[("value", &value), ("ttl", "1")])),
            2 => drop(server.post(&path, &[("refresh", "true"), ("ttl", "2")])),
            3 => drop(server.post(&path, &[("value", "swapped"), ("prevValue", &value)])),
            4 => self.put_with_lease(server, &key),
            5 => transact(server, &key),
            6 => {
                let now = server.get("/v1/keys/first").number("x-etcd-index");
                server.post(&format!("/v1/undo/k?at={}", now - self.below(4)), &[]);
            }
            _ => drop(server.post(&path, &[("value", &value)])),
        }
    }

    fn put_with_lease(&mut self, server: &Server, key: &str) {
        let id = self.draws;
        call(server, "lease/grant", &json!({"ID": id, "TTL": 2}));
        call(server, "kv/put", &json!({"key": STANDARD.encode(key), "value": "/w==", "lease": id}));
        if self.below(2) == 0 {
            call(server, "lease/revoke", &json!({"ID": id}));
        }
    }
}

/// Moves a key to one that is no path and no text.
fn transact(server: &Server, key: &str) {
    let other = STANDARD.encode([b"\xff", key.as_bytes()].concat());
    let steps = json!([
        {"request_delete_range": {"key": STANDARD.encode(key)}},
        {"request_put": {"key": other, "value": ""}},
    ]);
    call(server, "kv/txn", &json!({"success": steps}));
}

/// A lease may have expired meanwhile, so the result does not matter.
fn call(server: &Server, method: &str, request: &serde_json::Value) {
    let url = format!("{}/v3/{method}", server.url);
    let reply = server.agent(WAIT_TIMEOUT).post(url).send(request.to_string()).unwrap();
    assert!(matches!(reply.status().as_u16(), 200 | 404), "{method}: {}", reply.status());
}
