//! A process that serves a replayed log.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;

use super::{Credentials, KillOnDrop, Reply, WAIT_TIMEOUT, agent_of, etcd};

/// A running `etcd log replay --serve`. It is killed when this is dropped.
pub struct Replay {
    _process: KillOnDrop,
    /// Its URL, without a token.
    pub url: String,
    /// The token that it asks for. [`Self::get`] and [`Self::post`] send it.
    pub token: Option<String>,
    /// The address that it has printed for curl.
    pub for_curl: String,
    /// The address that it has printed for a browser.
    pub for_browser: String,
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
        let mut next_address = || {
            let line = lines.find(|line| line.as_ref().unwrap().contains("http://"));
            let line = line.expect("the replay is served").unwrap();
            line.split(' ').find(|word| word.starts_with("http://")).unwrap().to_owned()
        };
        let for_curl = next_address();
        let for_browser = next_address();

        let (url, token) = match for_browser.split_once("/#token=") {
            Some((url, token)) => (url.to_owned(), Some(token.to_owned())),
            None => (for_browser.clone(), None),
        };
        Self { _process: process, url, token, for_curl, for_browser }
    }

    pub fn get(&self, path: &str) -> Reply {
        Reply::read(self.agent().get(format!("{}{path}", self.url)).call()).unwrap()
    }

    pub fn post(&self, path: &str, body: &str) -> Reply {
        Reply::read(self.agent().post(format!("{}{path}", self.url)).send(body)).unwrap()
    }

    fn agent(&self) -> ureq::Agent {
        agent_of(WAIT_TIMEOUT, None, self.token.as_deref().map(Credentials::token).as_ref())
    }
}
