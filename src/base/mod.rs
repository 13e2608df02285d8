//! What all other parts build on.

pub mod decode;
pub mod health;
pub mod memory;
pub mod metrics;
pub mod retention_types;
pub mod tls;
pub mod util;
pub mod v3_messages;
