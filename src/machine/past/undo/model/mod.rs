//! What a plan is made of, and what it can say of one key.

pub(super) mod hazard;
pub(in crate::past) mod inputs;
pub(super) mod key;
pub(super) mod plan_id;
pub(in crate::past) mod present;
pub(super) mod query;
