//! The flag `--stale` of the commands that only look.

use std::error::Error;

use clap::Args;
use etcd_follow::Client;

use crate::shared::advised::Advised;

/// Whether a command needs a majority.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct StaleArg {
    /// Read even without a majority
    #[arg(long)]
    stale: bool,
}

impl StaleArg {
    /// Runs a command with a client. If it fails for lack of a majority, the error names the flag.
    pub(crate) fn run(
        self,
        client: Client,
        command: impl FnOnce(&mut Client) -> Result<(), Box<dyn Error>>,
    ) -> Result<(), Box<dyn Error>> {
        const ADVICE: &str = "to read what this machine has, which may be outdated, add --stale";
        let mut client = client.stale(self.stale);
        match command(&mut client) {
            Err(error) if client.lacks_majority() && !self.stale => {
                Err(Advised { error, advice: ADVICE }.into())
            }
            done => done,
        }
    }
}
