//! Hazards: the closed list of reasons why writing the past back may do harm, and the steps outside the store.
//!
//! An undo leaves a key with a hazard alone, unless that is included.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// A kind of harm. Its name never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hazard {
    /// The key has or had a lease or a TTL, so a running program owns it.
    Lease,
    /// The source of a mirror may have written the key since its restore.
    Rewritten,
    /// In Kubernetes, no current value of the resource is encrypted like this one.
    Encryption,
    /// An object would lack its owner, its namespace or its definition.
    Orphan,
    /// An object would be in the middle of its deletion.
    Terminating,
    /// Another Service has the address or the port.
    Taken,
    /// The address or the port is not recorded as allocated.
    Unallocated,
}

/// The number of changed keys with each hazard.
pub type HazardCounts = BTreeMap<Hazard, usize>;

/// A hazard of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// Its kind.
    pub hazard: Hazard,
    /// What was found, for people.
    pub reason: String,
}

/// What the operator has to do outside the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutsideStep {
    /// The API server fails to list a resource with one value that it cannot decrypt.
    ConfigureEncryption,
    /// The garbage collector remembers deleted owners, and deletes their dependents again.
    StopControllers,
    /// An API server records the addresses and ports of all Services at its start, and every three minutes.
    RepairAllocations,
}

/// The text is not the name of a hazard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {}", itertools::join(Hazard::ALL, ", "))]
pub struct UnknownHazard;

impl Hazard {
    /// All hazards.
    pub const ALL: [Self; 7] = [
        Self::Lease,
        Self::Rewritten,
        Self::Encryption,
        Self::Orphan,
        Self::Terminating,
        Self::Taken,
        Self::Unallocated,
    ];

    /// Returns its name in the API and in `--include`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Rewritten => "rewritten",
            Self::Encryption => "encryption",
            Self::Orphan => "orphan",
            Self::Terminating => "terminating",
            Self::Taken => "taken",
            Self::Unallocated => "unallocated",
        }
    }

    /// Returns what may happen if such a key is written.
    pub fn harm(self) -> &'static str {
        match self {
            Self::Lease => "a running program may lose its lock, or wait for a holder that is gone",
            Self::Rewritten => "a write after the restore may be lost",
            Self::Encryption => "the API server may fail to list the resource, and to start",
            Self::Orphan => "Kubernetes may delete objects again, or lose track of them",
            Self::Terminating => "Kubernetes will complete the deletion",
            Self::Taken => "two Services may get the same address or port",
            Self::Unallocated => "Kubernetes may give the address or port out again",
        }
    }

    pub(in crate::past) fn because(self, reason: impl Into<String>) -> Warning {
        Warning { hazard: self, reason: reason.into() }
    }

    /// Returns the step that prevents its harm, if there is one.
    pub(in crate::past) fn step(self) -> Option<OutsideStep> {
        match self {
            Self::Encryption => Some(OutsideStep::ConfigureEncryption),
            Self::Unallocated => Some(OutsideStep::RepairAllocations),
            Self::Lease | Self::Rewritten | Self::Orphan | Self::Terminating | Self::Taken => None,
        }
    }
}

impl OutsideStep {
    /// Returns what to do before the keys are written.
    pub fn before(self) -> &'static str {
        match self {
            Self::ConfigureEncryption => {
                "add the earlier key or provider to the encryption configuration of each API server"
            }
            Self::StopControllers => {
                "stop kube-controller-manager on all nodes, or it may delete objects again"
            }
            Self::RepairAllocations => "pause whatever creates Services",
        }
    }

    /// Returns what to do afterwards.
    pub fn after(self) -> Option<&'static str> {
        match self {
            Self::ConfigureEncryption => None,
            Self::StopControllers => Some("start kube-controller-manager again"),
            Self::RepairAllocations => Some(
                "restart one API server, or wait three minutes, before a Service is created: it then records the addresses and ports",
            ),
        }
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Hazard {
    type Err = UnknownHazard;

    fn from_str(text: &str) -> Result<Self, UnknownHazard> {
        let is_named = |hazard: &Self| hazard.name().eq_ignore_ascii_case(text.trim());
        Self::ALL.into_iter().find(is_named).ok_or(UnknownHazard)
    }
}
