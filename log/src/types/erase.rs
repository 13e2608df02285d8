//! Erasures: the command after which earlier values of some keys are removed from history (format 9).
//!
//! ```text
//! {"erase":{"range":"/a,/a%00","anchor":{"salt":"…"}}}      as it is proposed
//! {"erase":{"range":"/a,/a%00","anchor":{"digest":"…"}}}    once the log before it is redacted
//! ```

use serde::{Deserialize, Serialize};

use super::key_range::KeyRange;
use super::numbers::{Digest, EventNumber, Index};

/// Erases the values that the keys of a range had, except those that they have at a point in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Erase {
    /// The keys. Those of the system are never erased.
    pub range: KeyRange,
    /// That point in time; absent for the one before this command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upto: Option<EraseBound>,
    /// Whether it enforces the retention of the range. Then it is refused if the range has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retention: bool,
    /// How the digest continues.
    pub anchor: Anchor,
}

/// The last command and the last event that an erasure covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EraseBound {
    /// The command.
    pub index: Index,
    /// The event.
    pub event: EventNumber,
}

/// How the digest continues after an erasure.
///
/// A digest covers all earlier values, so it would confirm a guess at an erased one. The salt is a
/// one-time pad for it: once the salt is gone, no later digest tells anything about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Anchor {
    /// These random bits are added to the digest.
    Salt(Digest),
    /// The digest that has resulted from that.
    Digest(Digest),
}

impl Erase {
    /// Creates an erasure on request, with a new salt.
    pub fn new(range: KeyRange, upto: Option<EraseBound>) -> Self {
        Self { range, upto, retention: false, anchor: Anchor::Salt(Digest::random()) }
    }
}
