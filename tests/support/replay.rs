//! A process that serves a replayed log.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;

use super::{KillOnDrop, Reply, WAIT_TIMEOUT, agent, etcd};

/// A running `etcd log replay --serve`. It is killed when this is dropped.
pub struct Replay {
    _process: KillOnDrop,
    pub url: String,
}

impl Replay {
    /// Serves a log, whose path may be relative to the repository.
    pub fn serve(log: &Path, flags: &[&str]) -> Self {
        Self::run(&mut Self::command(log, flags))
    }

    pub fn command(log: &Path, flags: &[&str]) -> Command {
        let mut command = etcd(&["log", "replay", "--serve", "0"]);
        command.current_dir(env!("CARGO_MANIFEST_DIR")).arg(log).args(flags);
        command
    }

    /// Runs such a command, and waits until it names its address.
    pub fn run(command: &mut Command) -> Self {
        let mut process = KillOnDrop(command.spawn().unwrap());
        let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        let hint = lines.nth(1).expect("the replay is served").unwrap();
        let url = &hint[hint.find("http://").unwrap()..hint.find("/v1/").unwrap()];
        Self { _process: process, url: url.to_owned() }
    }

    pub fn get(&self, path: &str) -> Reply {
        Reply::read(agent(WAIT_TIMEOUT).get(format!("{}{path}", self.url)).call()).unwrap()
    }

    pub fn post(&self, path: &str, body: &str) -> Reply {
        Reply::read(agent(WAIT_TIMEOUT).post(format!("{}{path}", self.url)).send(body)).unwrap()
    }
}
