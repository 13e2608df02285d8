//! An error of a command, followed by advice that only the command line can give.

use std::error::Error;

use etcd_base::util::error_chain::ErrorChain;

/// An error with advice. Its text has the whole chain of the error, so it has no source.
#[derive(Debug, thiserror::Error)]
#[error("{}; {advice}", ErrorChain(&**.error))]
pub(crate) struct Advised {
    /// The error, which decides the exit status.
    pub error: Box<dyn Error>,
    pub advice: &'static str,
}
