//! The objects that the API server of Kubernetes stores.

mod claims;
mod envelope;
mod fields;
mod metadata;
mod schema;

pub use claims::{Claim, claims_of, is_in_bitmap, service_of_address};
pub use envelope::encryption;
pub(super) use envelope::{MAGIC, parse, title};
pub use metadata::{Metadata, Owner, field_manager, is_object, is_terminating};
