//! Validation: what is refused before openraft sees it.

pub(super) mod leader_validation;
pub(super) mod message_validation;
