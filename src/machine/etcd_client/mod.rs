//! A client of the API of etcd v3, for the commands that check an etcd, mirror it, or write to it.

mod channel;
mod connection;
mod endpoint;
mod pages;
mod txn;
mod v2;
mod watch;

pub(crate) use channel::look_up;
pub use channel::{CallError, code};
pub use connection::socket_of;
pub use connection::{Connection, Login};
pub use endpoint::Endpoint;
pub use txn::{GuardedWrite, TxnError, Written};
pub use watch::Watch;
pub(crate) use watch::{Event, WatchItem};
