//! The arguments of `etcd status`.

use std::error::Error;

use clap::Args;

use super::ClusterStatus;
use crate::flags::cluster_arg::ClusterArg;
use crate::keys::args::run;

#[derive(Debug, Args)]
#[command(after_help = "\
LAG     number of commands that a machine is behind the most advanced one
SIZE    size of all keys and values
BACKUP  time since the backup of --backup-to was last up to date
CERT    time until the first of the machine's certificates expires

With several addresses in -u, it is a problem if their clusters differ.

Exit status: 0 if the cluster is healthy, 9 if it works but has a problem, 6 if
it has no leader or no majority, or if no machine responds.")]
pub(crate) struct StatusArgs {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl StatusArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let mut client = self.cluster.machines()?;
        let mut health = Ok(());
        run(async |out| {
            let status = ClusterStatus::read(&mut client).await?;
            health = status.check();
            Ok(if self.json { status.write_json(out) } else { status.write_text(out) }?)
        })?;
        Ok(health?)
    }
}
