//! The arguments of `etcd quota`.

use std::error::Error;
use std::num::NonZeroU64;

use clap::Subcommand;
use etcd_log::KeyPath;

use crate::flags::cluster_arg::ClusterArg;
use crate::flags::values::{parse_key, parse_size};
use crate::quotas;
use crate::shared::output::wait;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A quota limits the bytes of keys and values. A write that would exceed it is
refused. A write that makes its key smaller, or a delete, is always accepted:
  etcd quota set 2GiB
  etcd quota set /app 100MiB
  etcd quota list

Unless -u, -d or ETCD_CLI_* name a store, the command goes to the machine in
./default.etcd as root, or else to 127.0.0.1:4001.")]
pub(crate) enum QuotaCommand {
    /// List all quotas, and how much of each is used
    List {
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Limit the size of a key and all keys below it
    #[command(allow_missing_positional = true)]
    Set {
        /// Key to limit
        #[arg(value_name = "KEY", default_value = "/", value_parser = parse_key)]
        prefix: KeyPath,
        /// Limit for keys and values
        #[arg(value_name = "SIZE", value_parser = parse_quota)]
        bytes: NonZeroU64,
        #[command(flatten)]
        cluster: ClusterArg,
    },
    /// Remove the quota of a key
    Remove {
        /// Key of the quota
        #[arg(value_name = "KEY", default_value = "/", value_parser = parse_key)]
        prefix: KeyPath,
        #[command(flatten)]
        cluster: ClusterArg,
    },
}

fn parse_quota(text: &str) -> Result<NonZeroU64, String> {
    NonZeroU64::new(parse_size(text)?).ok_or_else(|| "expected a size above 0".to_owned())
}

impl QuotaCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (change, cluster) = match self {
            Self::List { cluster } => (None, cluster),
            Self::Set { prefix, bytes, cluster } => (Some((prefix, Some(bytes))), cluster),
            Self::Remove { prefix, cluster } => (Some((prefix, None)), cluster),
        };
        let mut client = cluster.endpoint_or_socket()?;
        wait(async |out| match &change {
            Some((prefix, bytes)) => quotas::set(&mut client, prefix, *bytes, out).await,
            None => quotas::list(&mut client, out).await,
        })
    }
}
