//! Tests of the client through the public API.

mod faults;
mod requests;
#[path = "../../../tests/support/timeout.rs"]
mod timeout;
