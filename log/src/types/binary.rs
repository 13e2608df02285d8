//! Binary values in commands (format 9).
//!
//! ```text
//! with text                                  with bytes
//! set, create, testAndSet                    setBytes
//! put and the target value of a txn          putBytes, bytes
//! set in a restore                           setBytes
//! ```
//!
//! Earlier commands hold a binary value as a data URL (`value`). Each has a counterpart that holds the
//! bytes, and does exactly the same. A machine proposes binary values only as bytes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::{Command, TestAndSet, Ttl};
use super::key_path::KeyPath;
use super::value::{Value, may_be_url};

/// The fields of [`Command::SetBytes`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetBytes {
    /// The key.
    pub key: KeyPath,
    /// The new value.
    pub value: Value,
    /// The lifetime in seconds; absent if the key does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Ttl>,
    /// What must hold; absent if the key is set in any case.
    #[serde(rename = "if", default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<SetIf>,
}

/// The condition of a [`SetBytes`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum SetIf {
    /// The key does not exist.
    Absent,
    /// The key has this value.
    Value(Value),
}

impl SetBytes {
    /// Returns the command that does the same, with text.
    pub fn to_text(&self) -> Command {
        let (key, value, ttl) = (self.key.clone(), Arc::from(&self.value), self.ttl);
        match &self.condition {
            None => Command::Set { key, value, ttl },
            Some(SetIf::Absent) => Command::Create { key, value, ttl },
            Some(SetIf::Value(prev)) => {
                Command::TestAndSet(TestAndSet { key, prev_value: prev.into(), value, ttl })
            }
        }
    }

    /// Returns the counterpart of a command that sets a key, if it has a binary value.
    fn of(command: &Command) -> Option<Self> {
        if matches!(command, Command::Set { value, .. } if !may_be_url(value)) {
            return None;
        }
        Self::from_text(command).filter(|set| {
            !set.value.is_text()
                || matches!(&set.condition, Some(SetIf::Value(prev)) if !prev.is_text())
        })
    }

    /// Returns the counterpart of a command that sets a key to a text.
    pub(super) fn from_text(command: &Command) -> Option<Self> {
        let (key, text, ttl, condition) = match command {
            Command::Set { key, value, ttl } => (key, value, ttl, None),
            Command::Create { key, value, ttl } => (key, value, ttl, Some(SetIf::Absent)),
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl }) => {
                (key, value, ttl, Some(SetIf::Value(prev_value.into())))
            }
            _ => return None,
        };
        Some(Self { key: key.clone(), value: text.into(), ttl: *ttl, condition })
    }
}

impl Command {
    /// Replaces the data URLs of the v1 API by their bytes.
    pub fn decode_values(&mut self) {
        let inner = self.inner_mut();
        if let Some(set) = SetBytes::of(inner) {
            *inner = Self::SetBytes(set);
        }
    }
}
