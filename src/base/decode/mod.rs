//! Values as people read them, for the commands and the web page.
//!
//! ```text
//! JSON, YAML, Kubernetes protobuf ─▶ tree ─▶ Secrets masked ─▶ printed, or compared by field
//! other text ────────────────────────────────────────────────▶ printed, or compared by line
//! other bytes, encrypted objects ────────────────────────────▶ described
//! ```
//!
//! [`Decoded::new`] alone decides what a value is. It never fails, and its work is bounded: a value that
//! is damaged or exceeds a limit is shown in a simpler form.
//!
//! Not here: escaping lines for a terminal or a page.

mod align;
mod compare;
mod decoded;
mod json;
mod kubernetes;
mod lines;
mod protobuf;
mod secrets;
#[cfg(test)]
mod tests;
mod tree;
mod yaml;

pub use decoded::{Decoded, difference};
pub use kubernetes::{
    Claim, Metadata, Owner, claims_of, encryption, field_manager, is_in_bitmap, is_object,
    is_terminating, service_of_address,
};
pub use lines::{Line, MAX_OUTPUT_BYTES, Sign};
pub use secrets::{Secrets, may_be_secret};
