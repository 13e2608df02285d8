//! Commands for people, as `etcd log show` and the view of the log list them. No text has a secret hash.

mod accounts;
mod action;
mod commands;
mod key;

pub use action::Action;
pub use commands::{AddressText, CommandText, EventText};
pub use key::key_of_command;
