//! The objects that the API server of Kubernetes stores.

mod envelope;
mod fields;
mod schema;

pub(super) use envelope::{MAGIC, encryption, parse, title};
