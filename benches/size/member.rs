//! A process of this store or of etcd, with a connection to it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};

use crate::client::{Client, Query};
use crate::support::kit::etcd3::as_only_member;
use crate::support::kit::port::kept_address;
use crate::support::kit::process::{KillOnDrop, cpu_time, process_number, reset_peak};
use crate::support::{command, program};

/// The store to measure.
#[derive(Clone)]
pub(crate) enum Program {
    This,
    Etcd(OsString),
}

/// A running member of a cluster.
pub(crate) struct Member {
    dir: PathBuf,
    /// The address for other members.
    peer: String,
    pub(crate) url: String,
    command: Command,
    process: KillOnDrop,
    pub(crate) client: Client,
}

impl Member {
    /// Creates a cluster, with further flags.
    pub(crate) async fn start(program: &Program, dir: &Path, flags: &[&str]) -> Self {
        let member = Self::launch(program, dir, flags).await;
        member.until_ready().await;
        member
    }

    /// Adds a member to a cluster of this store.
    pub(crate) async fn add(&self, dir: &Path) -> Self {
        Self::launch(&Program::This, dir, &["-C", &self.peer]).await
    }

    async fn launch(kind: &Program, dir: &Path, flags: &[&str]) -> Self {
        let (url, peer) = (format!("http://{}", kept_address()), kept_address());
        let mut command = match kind {
            Program::This => {
                let [url, peer] = [&url, &peer].map(|address| address.rsplit_once(':').unwrap().1);
                let mut command = command(program());
                command.args(["-c", url, "-s", peer]);
                command
            }
            Program::Etcd(program) => {
                let mut command = as_only_member(command(program), &url, &peer);
                command.args(["--quota-backend-bytes", &(64_u64 << 30).to_string()]);
                command
            }
        };
        command.arg("--data-dir").arg(dir).args(flags).stderr(Stdio::null());
        let (process, client) = spawn(&mut command, &url).await;
        Self { dir: dir.to_owned(), peer, url, command, process, client }
    }

    /// Waits for a linearizable read.
    pub(crate) async fn until_ready(&self) {
        while self.client.range(Query::key("/none")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Kills the process, removes these folders of its data, and returns how long the next start takes.
    pub(crate) async fn kill_and_start(&mut self, removed: &[&str]) -> Duration {
        self.process.0.kill().unwrap();
        self.process.0.wait().unwrap();
        for folder in removed {
            std::fs::remove_dir_all(self.dir.join(folder)).unwrap();
        }
        let begun = Instant::now();
        (self.process, self.client) = spawn(&mut self.command, &self.url).await;
        self.until_ready().await;
        begun.elapsed()
    }

    /// Backs up a member of this store.
    pub(crate) fn back_up(&self, to: &Path) {
        let mut backup = command(program());
        backup.args(["backup", "make"]).arg(to).arg("-d").arg(&self.dir);
        assert!(backup.stdout(Stdio::null()).status().unwrap().success());
    }

    /// Starts a new cluster with the state in such a backup.
    pub(crate) async fn restore(backup: &Path, dir: &Path) -> Self {
        let mut restore = command(program());
        restore.args(["restore", "--history", "0"]).arg(backup).arg("-d").arg(dir);
        assert!(restore.stdout(Stdio::null()).status().unwrap().success());
        Self::start(&Program::This, dir, &[]).await
    }

    /// Puts a directory of this store back as it was at a time.
    pub(crate) fn undo(&self, key: &str, at: DateTime<Utc>) -> Result<(), String> {
        let mut undo = command(program());
        undo.args(["undo", key, "--at", &at.to_rfc3339(), "-u", &self.url]);
        undo.args(["--yes", "--settle", "0ms"]);
        let output = undo.stdout(Stdio::null()).output().unwrap();
        let error = || String::from_utf8_lossy(&output.stderr).trim().to_owned();
        output.status.success().then_some(()).ok_or_else(error)
    }

    /// Returns the size of the files in a folder of its data.
    pub(crate) fn bytes_in(&self, folder: &str) -> u64 {
        let files = std::fs::read_dir(self.dir.join(folder)).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    }

    /// Waits until the process is idle. Returns its resident memory and the peak since the last call, in
    /// bytes.
    pub(crate) async fn memory(&self) -> [u64; 2] {
        let pid = self.process.0.id();
        loop {
            let before = cpu_time(pid);
            tokio::time::sleep(Duration::from_secs(2)).await;
            if cpu_time(pid) < before + Duration::from_millis(100) {
                break;
            }
        }
        let memory = ["VmRSS:", "VmHWM:"].map(|name| process_number(pid, "status", name) << 10);
        reset_peak(pid);
        memory
    }

    /// Returns the processor time of the process.
    pub(crate) fn time(&self) -> Duration {
        cpu_time(self.process.0.id())
    }

    /// Returns the bytes that the process has caused to be written to the disk.
    pub(crate) fn bytes_written(&self) -> u64 {
        process_number(self.process.0.id(), "io", "write_bytes:")
    }
}

/// Starts a process, and connects to it.
async fn spawn(command: &mut Command, url: &str) -> (KillOnDrop, Client) {
    let mut process = KillOnDrop(command.spawn().unwrap());
    loop {
        if let Some(client) = Client::connect(url).await {
            return (process, client);
        }
        assert_eq!(process.0.try_wait().unwrap(), None, "{command:?} has ended");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
