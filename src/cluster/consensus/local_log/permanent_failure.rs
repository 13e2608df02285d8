//! The failure that recurs after a restart: the log has an entry that this program cannot read or
//! apply.
//!
//! openraft keeps only the text of an error, and may end with the text of a later one. So the log
//! and the state machine note the reason here before openraft ends. The exit status of the process
//! depends on it.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::sync::{Arc, OnceLock};

use etcd_base::util::error_chain::ErrorChain;

/// The reason of the first permanent failure, if there was one. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PermanentFailure {
    reason: Arc<OnceLock<String>>,
}

impl PermanentFailure {
    /// Notes an error with which openraft is about to end. Returns the error.
    pub(in crate::consensus) fn noted<E: Display>(&self, error: E) -> E {
        self.reason.get_or_init(|| error.to_string());
        error
    }

    /// Returns the reason, if there was a permanent failure.
    pub(in crate::consensus) fn reason(&self) -> Option<&str> {
        self.reason.get().map(String::as_str)
    }
}

/// Converts an error for openraft, which ends with it.
pub(in crate::consensus) fn fatal(error: impl Error + 'static) -> io::Error {
    io::Error::other(ErrorChain(&error).to_string())
}
