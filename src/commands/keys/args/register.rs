//! The arguments of `etcd register`.

use std::error::Error;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use clap::Args;

use super::run;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::ExactArg;
use crate::flags::values::parse_ttl;
use crate::keys::{self, CommandStatus, Registration};

/// An example, and the exit statuses.
pub(crate) const HELP: &str = "\
Announce a service for as long as it runs:
  etcd register /services/web/1 10.0.0.1:80 --ttl 10s -- ./server

The key is set before the command starts, or once it is --ready, and deleted
when it ends. Signals are passed on to the command. It keeps running if no
machine responds; if the key has expired meanwhile, it is set again.

Exit status: that of the command; 6 if no machine responds at the start,
unless the key waits for --ready.";

#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    /// Key to keep alive
    #[arg(value_name = "KEY")]
    key: String,
    /// Value, such as the address of a service
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    value: OsString,
    /// Let the key expire this long after its last
    /// renewal: 30, 30s or 1m
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, default_value = "10s")]
    #[arg(verbatim_doc_comment)]
    ttl: u64,
    /// Set the key only once this shell command
    /// succeeds; it is tried every half second
    #[arg(long, value_name = "CHECK", verbatim_doc_comment)]
    ready: Option<OsString>,
    #[command(flatten)]
    exact: ExactArg,
    #[command(flatten)]
    cluster: ClusterArg,
    /// Command to run, with its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<OsString>,
}

impl RegisterArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, value, ttl, ready, exact, cluster, command } = self;
        let name = exact.name(Some(&key))?;
        let (mut client, store) = cluster.machines_for_parent()?;
        let (key, value) = (name.key().clone(), value.into_vec());
        let registration = Registration { key, value, ttl, ready, command, store };
        let mut status = 0;
        run(async |_| {
            keys::check_write(&mut client, &name, None).await?;
            status = keys::register(&mut client, &registration).await?;
            Ok(())
        })?;
        CommandStatus::check(status)
    }
}
