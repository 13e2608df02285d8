//! Skipped numbers: where a restored cluster has continued the history of a lost one.
//!
//! ```text
//! lost       … #40 #41 │ #42 #43          its clients have seen these
//! restored   … #40 #41 │ skip, #42 to #1000000041 │ sync, #1000000042 …
//!
//! /_etcd/skipped = times=1 index=1000000041 event=1000000038
//! ```

use std::fmt;

use etcd_log::{Command, EventNumber, Index};

use crate::keys::tree::KeyTree;
use crate::model::system_keys::skipped_key;

/// The skips of a history. The default is that of a history without any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// How many there were.
    pub times: u64,
    /// The last skipped index.
    pub index: Index,
    /// The last skipped event number.
    pub event: EventNumber,
}

impl Skipped {
    /// Returns the skips up to a state.
    pub fn of(tree: &KeyTree) -> Self {
        tree.value(&skipped_key())
            .and_then(|value| Self::parse(&value.encoded()))
            .unwrap_or_default()
    }

    /// Returns by how much the last index exceeds the number of commands. The same holds for events.
    pub fn unused_numbers(self) -> u64 {
        self.times * (Command::SKIPPED - 1)
    }

    pub(crate) fn parse(value: &str) -> Option<Self> {
        let mut numbers = value.split(' ').map(|field| field.split_once('=')?.1.parse().ok());
        let mut next = || numbers.next().flatten();
        Some(Self { times: next()?, index: Index(next()?), event: EventNumber(next()?) })
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "times={} index={} event={}", self.times, self.index.0, self.event.0)
    }
}
