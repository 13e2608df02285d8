//! Alarms: notes about machines that clients of etcd v3 raise, list and clear.
//!
//! ```text
//! {"alarm":{"alarm":{"machine":"00000000000000a1","kind":"noSpace"},"raised":true}}
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};

use super::numbers::NodeId;

/// An alarm. It has no effect on other commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Alarm {
    /// The machine that it concerns, which need not be a member.
    pub machine: NodeId,
    /// What is wrong.
    pub kind: AlarmKind,
}

/// The kinds of alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum AlarmKind {
    /// The disk is full.
    NoSpace,
    /// Data is damaged.
    Corrupt,
}

impl AlarmKind {
    fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "noSpace",
            Self::Corrupt => "corrupt",
        }
    }
}

impl Alarm {
    /// Parses the text form, `MACHINE-KIND`; `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let (machine, name) = text.split_once('-')?;
        let mut kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter();
        Some(Self { machine: machine.parse().ok()?, kind: kinds.find(|kind| kind.name() == name)? })
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.machine, self.kind.name())
    }
}
