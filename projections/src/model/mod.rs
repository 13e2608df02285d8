//! The types in which the fold reports what happened. They depend on no projection.

pub(crate) mod cluster_value;
pub(crate) mod commit;
pub(crate) mod denied;
pub(crate) mod erasure;
pub(crate) mod event;
pub(crate) mod key_change;
pub(crate) mod key_value;
pub(crate) mod mirror;
pub(crate) mod position;
pub(crate) mod refusal;
pub(crate) mod request;
pub(crate) mod revisions;
pub(crate) mod skipped;
pub(crate) mod system_keys;
pub(crate) mod unknown;
