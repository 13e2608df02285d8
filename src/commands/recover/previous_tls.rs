//! The TLS of a lost cluster, which the machine that replaces it must not drop unnoticed.
//!
//! The flags of a lost machine need not show that it used TLS: automatic certificates are in the data
//! directory, and not in a backup. The addresses in the log show it.

use std::io::{self, Write};
use std::path::Path;

use etcd_base::tls::authorities_of;
use etcd_log::Machine;
use etcd_storage::directory::data_dir::{DataDir, DataDirError};

/// The ports on which a cluster used TLS.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PreviousTls {
    peers: bool,
    clients: bool,
}

impl PreviousTls {
    /// Returns the ports on which any of these machines used TLS.
    pub(crate) fn of<'a>(machines: impl IntoIterator<Item = &'a Machine>) -> Self {
        machines.into_iter().fold(Self::default(), |others, machine| Self {
            peers: others.peers || machine.peer_url.starts_with("https://"),
            clients: others.clients
                || matches!(machine.client_url.split_once("://"), Some(("https" | "unixs", _))),
        })
    }

    /// Makes the machine in a directory use TLS between machines, if the cluster did.
    pub(crate) fn keep_in(self, data_dir: &DataDir) -> Result<(), DataDirError> {
        if self.peers { data_dir.require_peer_tls() } else { Ok(()) }
    }

    /// Prints what an operator must know to keep TLS, for the machine in a directory.
    pub(crate) fn report(self, dir: &Path, out: &mut impl Write) -> io::Result<()> {
        let has_authority = authorities_of(dir).is_ok_and(|known| known.is_some());
        if self.peers && has_authority {
            writeln!(
                out,
                "TLS between machines stays on, with the same CA; the others join with --cluster-secret, or with a new token from etcd join-token"
            )?;
        } else if self.peers {
            writeln!(
                out,
                "TLS between machines stays on: without --cluster-secret, --server-cert or the TLS flags of etcd, the machine creates a new CA, and the others join with a new token from etcd join-token"
            )?;
        }
        if self.clients {
            writeln!(
                out,
                "clients used TLS: keep --auto-tls, --client-cert or --cert-file among the flags"
            )?;
        }
        Ok(())
    }
}
