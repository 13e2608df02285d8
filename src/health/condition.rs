//! Conditions: the closed list of what can be wrong, and how much each kind matters.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Something that an operator should know of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The name of its [`Code`]. A later version may report one that this version lacks.
    pub code: String,
    /// How much it matters.
    pub severity: Severity,
    /// The machine that it concerns; empty if it concerns the whole cluster.
    pub machine: String,
    /// What was found, for people. Any user may read it, so it names no key, and no other user than `root`.
    pub facts: String,
    /// What to do, for people.
    pub remedy: String,
}

/// How much a condition matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster is healthy, but not as its operator may assume.
    Warning,
    /// A promise is not kept, or soon will not be.
    Problem,
    /// The machine refuses writes, or data is lost unless an operator acts at once.
    Critical,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = $name:literal, $severity:ident;)*) => {
        /// The kind of a condition. Its name never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($(#[$doc])* $code,)*
        }

        impl Code {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            /// Returns its name in the API, the metric and the manual.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            /// Returns how much it matters.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$code => Severity::$severity,)*
                }
            }
        }
    };
}

codes! {
    /// The machine hears no leader with a majority.
    NoLeader = "no-leader", Critical;
    /// A majority of a new cluster has not joined yet.
    NewCluster = "new-cluster", Critical;
    /// The entries of the leader reach no majority, and no other machine can take over.
    WritesStuck = "writes-stuck", Critical;
    /// Files of the data directory were removed or replaced under the running machine.
    FilesVanished = "files-vanished", Critical;
    /// Less than the reserve is free.
    DiskFull = "disk-full", Critical;
    /// A write to the log has not finished.
    DiskStalled = "disk-stalled", Critical;
    /// A voter refuses writes that add data.
    DataLimitReached = "data-limit-reached", Critical;
    /// The source of a mirror has another history.
    MirrorDiverged = "mirror-diverged", Critical;

    /// A member does not respond.
    MachineUnreachable = "machine-unreachable", Problem;
    /// A member responds to heartbeats, but gets no entries.
    MachineStuck = "machine-stuck", Problem;
    /// A member lacks entries that it has acknowledged, and has not stopped.
    MachineSetBack = "machine-set-back", Problem;
    /// Four fifths of the data limit are used, or all of that of a machine without a vote.
    DataLimitNear = "data-limit-near", Problem;
    /// The event store cannot be opened or written.
    EventsNotStored = "events-not-stored", Problem;
    /// A sealed file is damaged.
    ArchiveDamaged = "archive-damaged", Problem;
    /// A planned deletion has failed its check, so history is not shortened.
    DeletionRefused = "deletion-refused", Problem;
    /// Erased values stay in the files of the machine, or in its backup.
    NotErased = "not-erased", Problem;
    /// The continuous backup is overdue.
    BackupBehind = "backup-behind", Problem;
    /// Its newest state cannot be restored, or was not verified for long.
    BackupUnusable = "backup-unusable", Problem;
    /// The certificate of a port has expired, or soon will.
    CertificateExpires = "certificate-expires", Problem;
    /// A mirror does not record.
    MirrorInterrupted = "mirror-interrupted", Problem;
    /// A fault that a machine of an earlier release reports only as text.
    OtherProblem = "other-problem", Problem;

    /// The quota of all keys is nearly used up.
    QuotaNear = "quota-near", Warning;
    /// The disk is too small for the checkpoints of the data.
    DataOutgrowsDisk = "data-outgrows-disk", Warning;
    /// The disk is too small for `--retain`.
    RetainDoesNotFit = "retain-does-not-fit", Warning;
    /// The continuous backup has lost history that the machine cannot replace.
    BackupDamaged = "backup-damaged", Warning;
    /// It cannot be checked, repaired or shortened.
    BackupUpkeepFails = "backup-upkeep-fails", Warning;
    /// A trusted CA has expired, or soon will.
    CaExpires = "ca-expires", Warning;
    /// The logged time is far ahead of the machine's clock.
    ClockBehindLog = "clock-behind-log", Warning;
    /// A mirror is copying, or far behind its source.
    MirrorLagging = "mirror-lagging", Warning;
    /// The history of a mirror has a new gap.
    MirrorGap = "mirror-gap", Warning;
    /// The source of a mirror was restored, and the mirror has followed.
    MirrorSourceRestored = "mirror-source-restored", Warning;
    /// Any local user can read a mirror, but not its source.
    MirrorOpen = "mirror-open", Warning;
    /// A mirror was not compared with its source for long.
    MirrorNotCompared = "mirror-not-compared", Warning;
    /// Authentication is disabled, as after a restore that has lost the password of `root`.
    RootPasswordLost = "root-password-lost", Warning;
    /// Some passwords would not work in etcd.
    PasswordsNotPortable = "passwords-not-portable", Warning;
    /// Machines can join that the operator may not expect to.
    JoinsOpen = "joins-open", Warning;
    /// `--compatible-with` was set too late.
    NoWayBack = "no-way-back", Warning;
    /// A warning that a machine of an earlier release reports only as text.
    OtherWarning = "other-warning", Warning;
}

impl Code {
    /// Returns a condition of this kind.
    pub(crate) fn of(
        self,
        machine: &str,
        facts: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Condition {
        Condition {
            code: self.name().to_owned(),
            severity: self.severity(),
            machine: machine.to_owned(),
            facts: facts.into(),
            remedy: remedy.into(),
        }
    }
}

impl Condition {
    /// Returns whether it has one of these codes.
    pub fn is_any(&self, codes: &[Code]) -> bool {
        codes.iter().any(|code| code.name() == self.code)
    }
}

/// Shows its facts and its remedy.
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.facts)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}

impl Severity {
    /// Returns its name in the API and the metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Problem => "problem",
            Self::Critical => "critical",
        }
    }
}
