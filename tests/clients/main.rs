//! Clients of etcd v3 against real processes: the JSON gateway, calls over HTTP/2, etcdctl, and the same
//! requests to etcd itself.

mod any_keys;
mod caller;
mod calls;
mod choices;
mod differential;
mod etcdctl;
mod failover;
mod gateway;
mod kubernetes;
mod leases;
mod lock_command;
mod locks;
mod members;
mod permissions;
mod ports;
mod snapshots;
#[path = "../support/mod.rs"]
mod support;
mod tools;
mod upgrade;
mod watches;
