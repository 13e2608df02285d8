//! A client of the API of etcd v3, for the commands that check an etcd, mirror it, or write to it.

mod channel;
mod connection;
mod endpoint;
mod pages;
mod txn;
mod v2;
mod watch;

pub(crate) use channel::{CallError, code, look_up};
pub(crate) use connection::socket_of;
pub use connection::{Connection, Login};
pub(crate) use endpoint::Endpoint;
pub(crate) use txn::{GuardedWrite, TxnError, Written};
pub(crate) use watch::{Event, Watch, WatchItem};
