//! Clients of etcd v3 against real processes: the JSON gateway, calls over HTTP/2, etcdctl, and the same
//! requests to etcd itself.

mod any_bytes;
mod any_keys;
mod caller;
mod calls;
mod choices;
mod connections;
mod data_limit;
mod differential;
mod etcdctl;
mod failover;
mod gateway;
mod gateway_forms;
mod go_client;
mod http2;
mod jwt;
mod kubernetes;
mod large;
mod leases;
mod link;
mod lock_command;
mod locks;
mod members;
mod monitoring;
mod old_revisions;
mod permissions;
mod ports;
mod probes;
mod proxies;
mod restricted_joins;
mod served_data;
mod snapshot_settings;
mod snapshots;
mod take_over;
mod upgrade;
mod watches;
