//! The outline of a machine's history, by which another machine tells whether they share one.

use etcd_log::{Check, ClusterId, LogId, NodeId, Term};
use serde::{Deserialize, Serialize};

/// How far a machine has applied the log, and with what result. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Outline {
    /// The random number that identifies the process.
    pub process: u64,
    /// Its leader, if it has one.
    pub leader: Option<NodeId>,
    /// The latest term that it knows.
    pub term: Term,
    /// The last entry that it has applied.
    pub applied: Option<LogId>,
    /// Its state after that entry.
    pub state: Option<Check>,
    /// Its state after the entry in the request; absent unless it still knows that.
    pub requested_state: Option<Check>,
    /// Whether it has passed a read barrier since the request.
    pub is_linearizable: bool,
    /// The clusters that it was restored or recovered from.
    pub replaces: Vec<ClusterId>,
}
