//! The lengths of a skip (format 11).
//!
//! ```text
//! {"skipBy":{"indexes":32326151000000,"events":32326151000003,"revisions":32326151000039}}
//! ```
//!
//! Not here: how a restore chooses them (`src/commands/shared/new_cluster/numbers.rs`).

use std::num::NonZeroU64;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::command::Command;

/// By how much a skip raises each number. The default is that of [`Command::Skip`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SkipLengths {
    /// The indexes that it takes.
    #[serde(deserialize_with = "length")]
    pub indexes: NonZeroU64,
    /// The event numbers that it takes.
    #[serde(deserialize_with = "length")]
    pub events: NonZeroU64,
    /// The revisions that the next command skips, if that gives the cluster a new identity.
    #[serde(deserialize_with = "length")]
    pub revisions: NonZeroU64,
}

impl SkipLengths {
    /// The maximum of each length: 2^53, up to which every reader of JSON has exact numbers.
    pub const MAX: u64 = 1 << 53;
}

impl Default for SkipLengths {
    fn default() -> Self {
        let length = NonZeroU64::new(Command::SKIPPED).expect("it is not 0");
        Self { indexes: length, events: length, revisions: length }
    }
}

fn length<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NonZeroU64, D::Error> {
    let length = NonZeroU64::deserialize(deserializer)?;
    if length.get() > SkipLengths::MAX {
        return Err(D::Error::custom("a skip takes at most 2^53 numbers"));
    }
    Ok(length)
}
