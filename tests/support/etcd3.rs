//! A process of etcd itself: version 3.7, the reference, or version 3.4.

use std::path::Path;
use std::process::{Command, Stdio};

use super::port::kept_address;
use super::require::{ETCD_3_4, ETCD_3_7, require};
use super::{KillOnDrop, WAIT_TIMEOUT, agent, eventually, program};

/// A running etcd.
pub struct Etcd {
    _process: KillOnDrop,
    pub url: String,
}

impl Etcd {
    /// Requires etcd 3.4, and starts it on a data directory.
    pub fn start(dir: &Path) -> Self {
        Self::start_with(require(&ETCD_3_4).as_path(), dir, &[])
    }

    /// Requires etcd 3.7, and starts it on a data directory.
    pub fn start_reference(dir: &Path) -> Self {
        Self::start_with(
            require(&ETCD_3_7).as_path(),
            dir,
            &["--bcrypt-cost", "4", "--unsafe-no-fsync"],
        )
    }

    /// Starts the program in a folder with further flags.
    pub fn start_with(folder: &Path, dir: &Path, flags: &[&str]) -> Self {
        let url = format!("http://{}", kept_address());
        let mut command =
            as_only_member(program(&folder.join("etcd"), flags), &url, &kept_address());
        command.arg("--data-dir").arg(dir).stdout(Stdio::null()).stderr(Stdio::null());
        let process = KillOnDrop(command.spawn().unwrap());
        eventually("etcd is healthy", || {
            agent(WAIT_TIMEOUT)
                .get(format!("{url}/health"))
                .call()
                .is_ok_and(|it| it.status() == 200)
        });
        Self { _process: process, url }
    }
}

/// Adds the flags for a cluster of one member, with a client URL and a peer address.
pub fn as_only_member(mut command: Command, url: &str, peer: &str) -> Command {
    let peer = format!("http://{peer}");
    command.args(["--listen-client-urls", url, "--advertise-client-urls", url]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    command.args(["--initial-cluster", &format!("default={peer}")]);
    command
}
