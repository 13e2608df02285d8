//! The settings that bound the history of a machine.

use etcd_log::{Retain, WalOptions};

/// What the operator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// An explicit `--retain`. Unlike the default, it does not give way to a small disk.
    pub retain: Option<Retain>,
    /// The size of a segment.
    pub segment_bytes: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { retain: None, segment_bytes: WalOptions::SEGMENT_BYTES.into() }
    }
}

impl Settings {
    /// Returns the retention in force.
    pub fn policy(&self) -> Retain {
        self.retain.unwrap_or(Retain::DEFAULT)
    }
}
