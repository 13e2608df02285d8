//! Contact: which machines respond, and how fast. `leadership` decides what follows from that.

pub(super) mod heartbeat;
pub(super) mod liveness;
pub(super) mod probe;
pub(super) mod round_trip;
