//! Clusters of real processes: joining, leaving and moving, temporary and lasting faults, and
//! invalid or forged messages on the peer ports.
//!
//! Each test has a cluster of its own on reserved ports, so the tests can run in parallel.

mod added_machines;
mod backup;
mod cluster_faults;
mod commits;
mod containers;
mod copies;
mod damage;
pub(crate) mod erasing;
mod erasing_without_effect;
pub(crate) mod expiry;
mod feeds;
mod following;
mod forged_messages;
mod founding;
mod full_follower;
mod handover;
mod history_reports;
mod join_tokens;
mod last_release;
mod lasting_faults;
#[path = "../support/linearizability/mod.rs"]
mod linearizability;
mod lost_majority;
mod old_history;
mod old_log;
mod other_history;
mod outdated;
mod past;
mod probes;
mod production;
mod protocol;
mod quotas;
mod remedies;
mod replicas;
mod slow_links;
mod slow_names;
mod three_machines;
mod tls;
mod upgrade;
mod users;
mod vanished_files;
mod way_back;
