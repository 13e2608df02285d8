//! The identity of the cluster and its log format, stored in the key `/_etcd/cluster`.
//!
//! The command `sync` sets the key, and `upgrade` updates it.
//!
//! ```text
//! /_etcd/cluster = 00000000000000c1             the first log format
//! /_etcd/cluster = 00000000000000c1 format=2    a later one
//! ```

use std::fmt;

use etcd_log::{ClusterId, LogFormat};

/// The value of the cluster's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterValue {
    /// The identity of the cluster.
    pub cluster: ClusterId,
    /// The active log format.
    pub format: LogFormat,
}

impl ClusterValue {
    /// Parses the value of the key; `None` if it is invalid.
    pub fn parse(value: &str) -> Option<Self> {
        let (cluster, format) = value.split_once(" format=").unwrap_or((value, "1"));
        Some(Self { cluster: cluster.parse().ok()?, format: LogFormat(format.parse().ok()?) })
    }

    /// Parses the value of the key in a state.
    ///
    /// # Panics
    ///
    /// If the value is invalid. Clients cannot write the key.
    pub(crate) fn read(value: &str) -> Self {
        Self::parse(value).expect("the key holds a cluster id and a format")
    }
}

impl fmt::Display for ClusterValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cluster.fmt(f)?;
        if self.format == LogFormat::FIRST { Ok(()) } else { write!(f, " format={}", self.format) }
    }
}
