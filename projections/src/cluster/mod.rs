//! The projections that describe the cluster. Each is held by keys of the system.

pub(crate) mod alarms;
pub(crate) mod erasures;
pub(crate) mod identity;
pub(crate) mod joins;
pub(crate) mod machines;
pub(crate) mod members;
pub(crate) mod metrics;
