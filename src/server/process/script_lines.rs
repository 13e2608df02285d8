//! Log lines in the words of etcd, for which its start scripts wait.
//!
//! Before a restart, the script of Bitnami's image runs a member until it logs one of several lines. The line about
//! a connection means that the member stays. After any other, the script deletes the data and adds the member again,
//! so of those only the one about a removal is logged: another cluster at the same addresses needs an operator.

use etcd_machine::operations::Node;

use super::error::ServeError;

/// Logs that a machine serves. A leader has confirmed by then that it is a member.
pub(super) fn log_ready(node: &Node) {
    if node.current().state.machines().iter().nth(1).is_some() {
        tracing::info!("established TCP streaming connection with remote peers");
    }
    tracing::info!("ready to serve client requests");
}

/// Logs why a machine has ended, if scripts react to that.
pub(super) fn log_end(error: &ServeError) {
    if matches!(error, ServeError::Removed | ServeError::WasRemoved(_)) {
        tracing::warn!("the member has been permanently removed from the cluster");
    }
}
