//! Commands with the address of their client, for histories without users.
//!
//! ```text
//! {"from":{"address":"10.0.0.7","do":{"set":{"key":"/a","value":"b"}}}}
//! ```
//!
//! The address has no effect on the command.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::command::Command;

/// A command, and the address of the client that sent it. Deserialization fails for commands that
/// have a user, and for those that only machines send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Read")]
pub struct AddressedCommand {
    /// The address.
    pub address: IpAddr,
    /// The command.
    #[serde(rename = "do")]
    pub command: Box<Command>,
}

/// The unchecked JSON form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    address: IpAddr,
    #[serde(rename = "do")]
    command: Box<Command>,
}

impl TryFrom<Read> for AddressedCommand {
    type Error = &'static str;

    fn try_from(Read { address, command }: Read) -> Result<Self, Self::Error> {
        command.check_takes_author()?;
        Ok(Self { address, command })
    }
}
