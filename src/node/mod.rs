//! A machine of the cluster: proposing commands, reading the state, watching events, managing
//! members.
//!
//! The API (`api`) uses only the handles that this module exports.

mod accounts;
pub mod assemble;
mod certificate_authority;
mod client;
mod cluster_events;
mod error;
mod founding;
mod handle;
mod keep_alive;
mod leader_clock;
mod leases;
mod login;
mod operator;
mod permit;
mod proposed;
mod proposer;
mod read_barrier;
mod readings;
mod reads;
mod redact;
mod rpc;
#[cfg(test)]
mod scripts;
mod shutdown;
mod startup_gate;
mod store_clock;
mod transactions;
mod view;
mod writes;

pub use certificate_authority::{PeerAutoTls, RotateError};
pub use client::Client;
pub use error::{ReadError, Unavailable, WriteError};
pub use handle::Node;
pub use leases::{KeptAlive, LeaseStatus};
pub use login::Visitor;
pub use operator::BackUpError;
pub use reads::Freshness;
pub use shutdown::Shutdown;
pub use transactions::{AnsweredBy, RaftStatus, RefusedTxn, TxnError, TxnResult};
pub use view::{ReadPermit, View};

pub use crate::members::{JoinError, LeaveError, MemberStatus};
#[expect(deprecated, reason = "programs may use the former name")]
pub use crate::past::LivesOn;
pub use crate::past::{
    Cursor, Diff, HistoryQuery, NetChange, PastError, PastEvents, PointInTime, RangeChange,
    RangeWatch, RestoreQuery, Restored, Seen, Start, TimelinePart, TtlPolicy, Watch, WatchError,
};

pub(crate) use accounts::Accounts;
pub(crate) use permit::{Permit, authored};
pub(crate) use proposed::Proposed;
pub(crate) use proposer::{Proposer, concerns, is_confirmed};
pub(crate) use read_barrier::Barrier;
pub(crate) use redact::is_removed;
pub(crate) use view::Views;
