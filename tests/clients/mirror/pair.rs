//! An etcd of one member and its mirror, either of which can be killed and started again.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::checks::{compact, logged};
use crate::clients::caller::{Caller, bytes, revision};
use crate::support::etcd3::as_only_member;
use crate::support::port::{kept_address, kept_port};
use crate::support::require::{ETCD_3_4, require};
use crate::support::{KillOnDrop, Server, etcd, eventually, program};

/// An etcd that keeps its addresses, and so its ids, also on another data directory.
pub(crate) struct SourceEtcd {
    /// The folder of its programs.
    pub(crate) folder: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) url: String,
    pub(crate) peer: String,
    pub(crate) process: Option<KillOnDrop>,
}

impl SourceEtcd {
    /// Starts it, and waits until it serves.
    pub(crate) fn start(&mut self) {
        let command = program(&self.folder.join("etcd"), &["--bcrypt-cost", "4"]);
        let mut command = as_only_member(command, &self.url, &self.peer);
        command.arg("--data-dir").arg(&self.dir).stdout(Stdio::null()).stderr(Stdio::null());
        self.process = Some(KillOnDrop(command.spawn().unwrap()));
        let read = || self.caller().try_call("kv/range", &json!({"key": bytes("a")}));
        // With authentication, it refuses the read.
        eventually("etcd serves", || read().is_ok_and(|(status, _)| status < 500));
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Replaces its data by a snapshot, with one of its programs, and starts it.
    pub(crate) fn restore(&mut self, tool: &str, snapshot: &Path, flags: &[&str]) {
        self.restore_as(&self.peer.clone(), tool, snapshot, flags);
    }

    /// The same, with the ids of the etcd at a peer address.
    pub(crate) fn restore_as(&mut self, peer: &str, tool: &str, snapshot: &Path, flags: &[&str]) {
        self.kill();
        std::fs::remove_dir_all(&self.dir).unwrap();
        let peer = format!("http://{peer}");
        let mut restore = program(&self.folder.join(tool), &["snapshot", "restore"]);
        restore.arg(snapshot).args(flags).arg("--data-dir").arg(&self.dir);
        restore.args(["--initial-advertise-peer-urls", &peer]);
        restore.args(["--initial-cluster", &format!("default={peer}")]);
        let output = restore.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        self.start();
    }

    pub(crate) fn caller(&self) -> Caller {
        Caller::of(&self.url)
    }
}

pub(crate) struct Pair {
    pub(crate) source: SourceEtcd,
    pub(crate) mirror: Option<Server>,
    ports: [String; 2],
    /// It has the data directories, `source` and `mirror`.
    pub(crate) dir: TempDir,
}

impl Pair {
    /// Requires etcd 3.4, and starts it with a mirror that has its first copy.
    pub(crate) fn start() -> Self {
        let mut pair = Self::without_mirror(require(&ETCD_3_4).as_path());
        pair.start_mirror(&[]);
        pair.catch_up();
        pair
    }

    /// Starts the etcd in a folder.
    pub(crate) fn without_mirror(folder: &Path) -> Self {
        let (dir, url) = (TempDir::new().unwrap(), format!("http://{}", kept_address()));
        let (folder, peer) = (folder.to_owned(), kept_address());
        let mut source =
            SourceEtcd { folder, dir: dir.path().join("source"), url, peer, process: None };
        source.start();
        Self { source, mirror: None, ports: [(); 2].map(|()| kept_port().to_string()), dir }
    }

    /// Returns the command of the mirror, with further flags.
    pub(crate) fn mirror_command(&self, flags: &[&str]) -> Command {
        let [clients, peers] = &self.ports;
        let mut command = etcd(&["-c", clients, "-s", peers, "--mirror", &self.source.url]);
        command.args(flags).arg("-d").arg(self.mirror_dir());
        command
    }

    /// Starts the mirror, after killing one that runs.
    pub(crate) fn start_mirror(&mut self, flags: &[&str]) {
        self.kill_mirror();
        self.mirror = Some(Server::start_command(&mut self.mirror_command(flags)));
    }

    /// Starts a machine on the directory of the mirror, without `--mirror`.
    pub(crate) fn start_without_flag(&mut self) {
        self.kill_mirror();
        let [clients, peers] = &self.ports;
        let mut command = etcd(&["-c", clients, "-s", peers, "-d"]);
        self.mirror = Some(Server::start_command(command.arg(self.mirror_dir())));
    }

    pub(crate) fn kill_mirror(&mut self) {
        if let Some(mirror) = self.mirror.take() {
            mirror.kill();
        }
    }

    pub(crate) fn mirror_dir(&self) -> PathBuf {
        self.dir.path().join("mirror")
    }

    pub(crate) fn server(&self) -> &Server {
        self.mirror.as_ref().unwrap()
    }

    /// Returns the first log line of the mirror with a text, once there is one.
    pub(crate) fn logged(&mut self, text: &str) -> String {
        logged(self.mirror.as_mut().unwrap(), text)
    }

    /// Returns a client of etcd.
    pub(crate) fn etcd(&self) -> Caller {
        self.source.caller()
    }

    /// Returns a client of the mirror's API of etcd v3.
    pub(crate) fn copy(&self) -> Caller {
        Caller::of(&self.server().url)
    }

    /// Waits until the mirror has the revision of etcd, and returns that. Neither may need credentials.
    pub(crate) fn catch_up(&self) -> u64 {
        let request = json!({"key": bytes("a"), "serializable": true});
        let current = revision(&self.etcd().succeed("kv/range", &request));
        let has_it =
            |(status, response): (u16, Value)| status == 200 && revision(&response) >= current;
        eventually("the mirror has caught up", || has_it(self.copy().call("kv/range", &request)));
        current
    }

    /// Makes a gap: kills the mirror, lets `write` change etcd at least twice, compacts, and starts the mirror.
    /// Returns the revisions before and after the gap.
    pub(crate) fn leave_gap(&mut self, write: impl FnOnce(&Caller)) -> (u64, u64) {
        let before = self.catch_up();
        self.kill_mirror();
        write(&self.etcd());
        let after = revision(&self.etcd().succeed("kv/range", &json!({"key": bytes("a")})));
        compact(&self.etcd(), after);
        self.start_mirror(&[]);
        (before, self.catch_up())
    }

    pub(crate) fn save_snapshot(&self) -> PathBuf {
        let snapshot = self.dir.path().join("snapshot.db");
        self.etcd().save_snapshot(&snapshot);
        snapshot
    }

    /// Runs a command of this program against the mirror.
    pub(crate) fn run(&self, args: &[&str]) -> Output {
        etcd(args).env("ETCD_CLI_URL", &self.server().url).current_dir(&self.dir).output().unwrap()
    }
}

/// Returns all keys with their values, revisions and leases, at a revision or with 0 at the newest.
pub(crate) fn all_keys(caller: &Caller, revision: u64) -> Value {
    let all = bytes("\0");
    let request = json!({"key": all, "range_end": all, "revision": revision, "serializable": true});
    caller.succeed("kv/range", &request)["kvs"].take()
}
