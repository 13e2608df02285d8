//! An etcd of three members, and a mirror of it.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::client::{Client, Query};
use crate::cluster::{Cluster, Layout};
use crate::load::runtime;
use crate::support::kit::port::kept_port;
use crate::support::kit::process::cpu_time;
use crate::support::{Server, command, program};

/// A mirror has caught up once a linearizable read takes less than this.
const CURRENT: Duration = Duration::from_secs(1);
/// How long a mirror may take to catch up before the benchmark continues without that.
const PATIENCE: Duration = Duration::from_mins(10);

pub(crate) struct SourceCluster {
    cluster: Cluster,
    leader: usize,
    /// The follower that is watched.
    watched: usize,
    dir: TempDir,
}

impl SourceCluster {
    pub(crate) fn start(etcd: &OsStr) -> Self {
        let dir = TempDir::new().unwrap();
        let cluster = Cluster::of_etcd(etcd, dir.path(), Layout { members: 3, delay: None });
        let leader = cluster.leader();
        Self { cluster, leader, watched: (leader + 1) % 3, dir }
    }

    pub(crate) fn leader_url(&self) -> &str {
        &self.cluster.urls[self.leader]
    }

    pub(crate) fn watched_url(&self) -> &str {
        &self.cluster.urls[self.watched]
    }

    /// Returns a counter of the processor time of the watched member.
    pub(crate) fn watched_time(&self) -> Duration {
        cpu_time(self.cluster.pid(self.watched))
    }

    /// Waits until the members have finished their work in the background.
    pub(crate) fn wait_until_idle(&self) {
        self.cluster.time_when_idle();
    }

    /// Starts a mirror in a new directory, with a memory limit in KiB or without one.
    pub(crate) fn start_mirror(&self, memory: Option<u64>) -> Mirror {
        let limit = memory.map_or_default(|kib| format!("ulimit -d {kib} && "));
        let [clients, peers] = [(); 2].map(|()| kept_port().to_string());
        let dir = self.dir.path().join(format!("mirror-{clients}"));
        let mut command = command("sh");
        command.arg("-c").arg(format!(r#"{limit}exec "$0" "$@""#)).arg(program());
        command.args(["-c", &clients, "-s", &peers, "--mirror", self.watched_url()]);
        let server = Server::start_command(command.arg("-d").arg(&dir));
        Mirror { server, command, dir }
    }
}

pub(crate) struct Mirror {
    pub(crate) server: Server,
    command: Command,
    dir: PathBuf,
}

impl Mirror {
    /// Waits for the end of the process, and starts it again.
    pub(crate) fn start_again(&mut self) {
        self.server.wait();
        self.server = Server::start_command(&mut self.command);
    }

    /// Waits until it has caught up, and returns whether it has.
    pub(crate) fn catch_up(&mut self) -> bool {
        let (runtime, begun) = (runtime(), Instant::now());
        while begun.elapsed() < PATIENCE {
            assert!(!self.server.has_ended(), "the mirror has ended");
            if runtime.block_on(is_current(&self.server.url)) {
                return true;
            }
            sleep(Duration::from_millis(100));
        }
        false
    }

    /// Returns the causes of its gaps.
    pub(crate) fn gaps(&self) -> Vec<String> {
        let status: Value = serde_json::from_str(&self.server.get("/v1/mirror").body).unwrap();
        let gaps = status["gaps"].as_array().unwrap();
        gaps.iter().map(|gap| gap["cause"].as_str().unwrap().to_owned()).collect()
    }

    /// Compares all keys with etcd, which must be equal.
    pub(crate) fn verify(&self) {
        let mut verify = command(program());
        verify.args(["mirror", "verify", "-d"]).arg(&self.dir).stdout(Stdio::null());
        assert!(verify.status().unwrap().success(), "the comparison has failed");
    }
}

async fn is_current(url: &str) -> bool {
    let read = async { Client::connect(url).await?.range(Query::key("/none")).await.ok() };
    timeout(CURRENT, read).await.is_ok_and(|page| page.is_some())
}
