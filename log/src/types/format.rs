//! The log format: the commands and fields that a log may contain.
//!
//! ```text
//! format 1   set, testAndSet, delete, deleteDir, sync, join, leave; checks that name an entry
//! format 2   create, testAndDelete, restore, upgrade; a sync that names its format
//! format 3   as: a command with a request id
//! format 4   user, role, token, auth; by: a command with its user
//! format 5   quota
//! format 6   deleteTree, refresh; from: a command with its client's address; empty values
//! format 7   txn, compact, lease, extendLeases; keys that are not clean paths
//! format 8   skip, alarm
//! format 9   setBytes, putBytes: binary values; keys of any bytes; stage, restoreStaged; shiftLeases; member
//!            erase, retain; tested, refused and placeholders, which erasures leave in earlier commands
//! format 10  restrictJoins, openMetrics, mirror; a second hash of a password; more than 100,000 leases
//!            a txn over 12 MiB; names of users and roles with any characters; advertise, a change of a member
//! format 11  skipBy: a skip that names its lengths
//! ```
//!
//! A machine stops at a command that it cannot read. So a machine proposes commands of a format
//! only after all members can read it. The *active format* is part of the log: `sync` sets it,
//! `upgrade` raises it. All formats are read, but a log takes writes only from
//! [`LogFormat::OLDEST_WRITTEN`] on.
//!
//! Not here: the layout of entries on disk (`segments`), which has a version of its own.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// The version of the log format. Each format includes all earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "NonZeroU32")]
pub struct LogFormat(
    /// The version, from 1.
    pub u32,
);

impl LogFormat {
    /// The first format, active if the log names none.
    pub const FIRST: Self = Self(1);

    /// The newest format that this version of the program reads.
    pub const NEWEST: Self = Self(11);

    /// The oldest format in which this version writes. An older log takes only what leads to its upgrade.
    pub const OLDEST_WRITTEN: Self = Self(10);

    /// The first format in which keys and values are any bytes.
    pub const BYTES: Self = Self(9);

    /// Returns the first version of the program that reads this format; `None` if that is newer
    /// than this one.
    pub fn read_since(self) -> Option<&'static str> {
        // Several builds are called 0.1.0. The earliest ones read format 1 only.
        const SINCE: [&str; LogFormat::NEWEST.0 as usize] = [
            "0.1.0", "0.2.0", "0.2.0", "0.2.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0",
            "0.7.0", "0.10.0",
        ];
        let at = usize::try_from(self.0).ok()?.checked_sub(1)?;
        SINCE.get(at).copied()
    }

    /// Returns whether this is the first format. serde calls it to skip the field.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
    pub(crate) fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

impl Default for LogFormat {
    fn default() -> Self {
        Self::FIRST
    }
}

impl From<NonZeroU32> for LogFormat {
    fn from(number: NonZeroU32) -> Self {
        Self(number.get())
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
