//! What to measure, and where.

use std::time::Duration;

use etcd_follow::Client;
use etcd_log::KeyPath;

/// The HTTP API of the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    /// The API of this program.
    V1,
    /// The API of etcd 2.
    V2,
    /// The JSON gateway of etcd 3.
    V3,
}

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// They write random keys.
    Put,
    /// They read random keys.
    Get,
    /// They do both.
    Mixed {
        /// The share of reads, in percent.
        reads: u64,
    },
    /// They receive the events of other clients.
    Watch {
        /// The number of clients that write.
        writers: usize,
    },
    /// They compete for one lock.
    Lock,
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// What the clients do.
    pub workload: Workload,
    /// The API of the machines.
    pub api: Api,
    /// The machines and the credentials. The connections are spread over them.
    pub client: Client,
    /// The number of clients, which have one connection each.
    pub connections: usize,
    /// The number of threads.
    pub threads: usize,
    /// How long to measure.
    pub duration: Duration,
    /// The requests per second of all clients; `None` for as many as possible.
    pub rate: Option<u32>,
    /// The directory of all keys that are written.
    pub prefix: KeyPath,
    /// The number of keys.
    pub keys: u64,
    /// The length of a value.
    pub value_bytes: usize,
    /// Whether a machine may serve reads from its own state.
    pub(crate) is_stale: bool,
    /// Whether to use the keys of an earlier run.
    pub(crate) has_keys: bool,
    /// Whether to remove the keys afterwards.
    pub(crate) cleans: bool,
    /// A random number, so that the locks of several runs have different owners.
    pub id: u32,
}

impl Plan {
    /// Returns the path of the directory, to which `/` and a name can be appended.
    pub(super) fn directory(&self) -> &str {
        self.prefix.as_str().trim_end_matches('/')
    }

    /// Returns whether the clients read.
    pub(super) fn reads(&self) -> bool {
        matches!(self.workload, Workload::Get | Workload::Mixed { .. })
    }
}

impl Api {
    /// Returns the name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V2 => "v2",
            Self::V3 => "v3",
        }
    }
}

impl Workload {
    /// Returns the name on the command line.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Mixed { .. } => "mixed",
            Self::Watch { .. } => "watch",
            Self::Lock => "lock",
        }
    }
}
