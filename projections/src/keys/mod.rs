//! The projections of keys: their values and revisions, their leases and deadlines, the latest changes.

mod attachments;
mod directories;
pub(crate) mod expiry;
pub(crate) mod lease_clock;
pub(crate) mod lease_offset;
pub(crate) mod leases;
pub(crate) mod placeholders;
pub(crate) mod revisions;
pub(crate) mod sorted_map;
pub(crate) mod staged;
pub(crate) mod tree;
pub(crate) mod watch_ring;
