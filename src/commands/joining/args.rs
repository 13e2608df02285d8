//! The arguments of `etcd join-token` and `etcd ca`, for clusters with automatic certificates.

use std::error::Error;

use clap::{Args, Subcommand};

use crate::flags::store::DirArg;
use crate::flags::values::parse_life;
use crate::joining;
use crate::shared::output::wait;

/// For how long a new machine is let in.
#[derive(Debug, Args)]
#[command(after_help = "\
Add a machine to a cluster with automatic TLS:
  etcd join-token -d node1
  etcd -a 10.0.0.4 -C 10.0.0.1:7001 --join-token TOKEN -d node4

Anyone who has the token can add a machine to the cluster until it expires.
etcd token list shows join tokens, etcd token remove removes them.")]
pub(crate) struct JoinTokenArgs {
    #[command(flatten)]
    dir: DirArg,
    /// Expire after this time: 90s, 15m, 8h, 30d
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_life)]
    ttl: u64,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Create the CAs of a new cluster, and print them as a cluster secret
    #[command(after_help = "\
Run this command once, and start all machines with its output:
  export ETCD_CLUSTER_SECRET=$(etcd ca create)
  etcd --auto-tls --peer-auto-tls -a 10.0.0.1 \\
    -C 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001

Anyone who has the secret can add a machine to the cluster.")]
    Create,
    /// Print the CAs of a machine as a cluster secret
    Export {
        #[command(flatten)]
        dir: DirArg,
    },
    /// Replace the CA of all machines that run with --peer-auto-tls
    #[command(after_help = "\
Run this command on the leader (see etcd machine list). It takes a few seconds,
and the cluster stays available. All machines must be reachable; if one is not,
run the command again later, and it continues where it stopped.")]
    Rotate {
        #[command(flatten)]
        dir: DirArg,
    },
}

impl JoinTokenArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let dir = self.dir.path()?;
        wait(async |out| joining::add_token(&dir, self.ttl, out).await)
    }
}

impl CaCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Create => wait(async |out| joining::create_secret(out)),
            Self::Export { dir } => {
                let dir = dir.path()?;
                wait(async |out| joining::export_secret(&dir, out))
            }
            Self::Rotate { dir } => {
                let dir = dir.path()?;
                wait(async |out| joining::rotate(&dir, out).await)
            }
        }
    }
}
