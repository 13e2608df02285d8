//! The entries that this machine cannot read for others. `purge` replaces them by a checkpoint.

use std::fmt::Display;
use std::sync::Arc;

use etcd_base::util::rate_limit::RateLimit;
use etcd_log::RaftIndex;
use tokio::sync::watch;

/// The entries that could not be read for other machines. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct Unreadable {
    pub(in crate::consensus) upto: watch::Sender<RaftIndex>,
    log_limit: Arc<RateLimit>,
}

impl Unreadable {
    /// Notes a failed read, and the last entry that fails for the same cause.
    pub(in crate::consensus) fn note(&self, upto: RaftIndex, cause: impl Display) {
        self.upto.send_replace(upto);
        if self.log_limit.is_due() {
            tracing::error!("cannot read entries, sending a checkpoint instead: {cause}");
        }
    }
}
