//! The projections that restrict clients: users, roles, tokens and quotas.

pub(crate) mod access;
pub(crate) mod quotas;
pub(crate) mod values;
