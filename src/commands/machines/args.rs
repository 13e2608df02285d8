//! The arguments of `etcd machine`.

use std::error::Error;

use clap::Subcommand;
use etcd_log::MemberRole;

use super::MachineChange;
use super::damage;
use crate::flags::cluster_arg::ClusterArg;
use crate::machines;
use crate::shared::output::wait;

#[derive(Debug, Subcommand)]
pub(crate) enum MachineCommand {
    /// List all machines, with their roles and how far each is behind
    #[command(after_help = COLUMNS)]
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Let a new machine join; run this before it starts
    #[command(after_help = ADD)]
    Add {
        /// Peer address of the new machine
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Give it no vote until it is promoted
        #[arg(long)]
        learner: bool,
        /// Make it a read replica, without a vote
        #[arg(long, conflicts_with = "learner")]
        replica: bool,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Make a machine the leader, without an outage
    Lead {
        /// Name of the machine, as in the list
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Give a learner or a replica a vote
    Promote {
        /// Name of the machine, as in the list
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Remove a machine for good; its directory becomes unusable
    #[command(alias = "rm")]
    Remove {
        /// Name of the machine, as in the list
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Delete old history with a damaged file that no machine has
    #[command(after_help = DROP_DAMAGED)]
    DropDamaged {
        /// Delete the history up to this command
        #[arg(long, value_name = "INDEX")]
        up_to: Option<u64>,
        #[command(flatten)]
        cluster: ClusterArg,
    },
}

const ADD: &str = "\
Examples:
  etcd machine add 10.0.0.4:7001 -d /var/lib/etcd
  etcd -n node4 -a 10.0.0.4 -C 10.0.0.1:7001

With authentication, and without TLS between machines, only a machine that
root has added can join. Start it before you add the next one.";

const DROP_DAMAGED: &str = "\
Without --up-to, the command only says what would go. It concerns the one
machine that runs in the directory of -d, by default ./default.etcd.";

/// The columns of the list of machines.
const COLUMNS: &str = "\
ROLE     leader; follower, with a vote; learner, without a vote yet;
         replica, without a vote; unstarted, if it was added before its start;
         or unreachable, as seen by the machine that responds
PEERS    address for other machines
CLIENTS  address for clients
INDEX    index of the last command that it has applied
LAG      number of commands that it is behind the most advanced machine

Unless -u, -d or ETCD_CLI_* name a store, the command goes to 127.0.0.1:4001.";

impl MachineCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (change, name, cluster) = match self {
            Self::List { cluster } => {
                let mut client = cluster.machines()?;
                return wait(async |out| machines::list(&mut client, out).await);
            }
            Self::Add { address, learner, replica, cluster } => {
                let role = match (learner, replica) {
                    (true, _) => MemberRole::Learner,
                    (_, true) => MemberRole::Replica,
                    _ => MemberRole::Voter,
                };
                let mut client = cluster.machines()?;
                return wait(async |out| machines::add(&mut client, &address, role, out).await);
            }
            Self::DropDamaged { up_to, cluster } => {
                let mut client = cluster.endpoint_or_socket()?;
                return wait(async |out| match up_to {
                    Some(last) => damage::drop_up_to(&mut client, last, out).await,
                    None => damage::show(&mut client, out).await,
                });
            }
            Self::Lead { name, cluster } => (MachineChange::Lead, name, cluster),
            Self::Promote { name, cluster } => (MachineChange::Promote, name, cluster),
            Self::Remove { name, cluster } => {
                let mut client = cluster.machines()?;
                return wait(async |out| machines::remove(&mut client, &name, out).await);
            }
        };
        let mut client = cluster.machines()?;
        wait(async |out| machines::change(&mut client, change, &name, out).await)
    }
}
