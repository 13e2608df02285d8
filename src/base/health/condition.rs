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

/// What the manual says of a kind of condition, in Markdown.
#[derive(Clone, Copy, Debug)]
pub struct Documentation {
    /// What is wrong.
    pub meaning: &'static str,
    /// How soon a machine reports it.
    pub noticed_within: &'static str,
    /// The page below `docs/` that says what to do.
    pub page: &'static str,
}

macro_rules! codes {
    ($(
        $(#[doc = $doc:literal])+
        $code:ident = $name:literal, $severity:ident, noticed $noticed:literal, see $page:literal;
    )*) => {
        /// The kind of a condition. Its name never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code {
            $($(#[doc = $doc])+ $code,)*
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

            /// Returns its row in the manual.
            pub fn documentation(self) -> Documentation {
                match self {
                    $(Self::$code => Documentation {
                        meaning: concat!($($doc),+).trim_ascii_start(),
                        noticed_within: $noticed,
                        page: $page,
                    },)*
                }
            }
        }
    };
}

codes! {
    /// The machine hears no leader with a majority.
    NoLeader = "no-leader", Critical,
        noticed "3 s, or two election timeouts",
        see "runbooks.md#lost-quorum";
    /// A majority of a new cluster has not joined yet.
    NewCluster = "new-cluster", Critical,
        noticed "at once",
        see "runbooks.md#lost-quorum";
    /// The entries of the leader reach no majority, and no other machine can take over.
    WritesStuck = "writes-stuck", Critical,
        noticed "two attempts to send a write",
        see "runbooks.md#writes-hang-while-all-machines-are-up";
    /// A voter or an address in `-C` has the id of this cluster, but another history or a leader of its own.
    ClusterSplit = "cluster-split", Critical,
        noticed "a minute; by `etcd status` with addresses of both sides at once",
        see "runbooks.md#two-clusters-run";
    /// The cluster that this one was restored or recovered from responds at an address in `-C`.
    ReplacedClusterRuns = "replaced-cluster-runs", Critical,
        noticed "a minute",
        see "runbooks.md#two-clusters-run";
    /// Files of the data directory were removed or replaced under the running machine.
    FilesVanished = "files-vanished", Critical,
        noticed "each write, and a second",
        see "runbooks.md#the-data-directory-was-deleted";
    /// Less than `--disk-reserve` is free, or the leader's checkpoint does not fit.
    DiskFull = "disk-full", Critical,
        noticed "a second",
        see "runbooks.md#the-disk-is-full";
    /// A write to the log has not finished within 3 s.
    DiskStalled = "disk-stalled", Critical,
        noticed "a second",
        see "runbooks.md#the-disk-is-slow";
    /// The data limit is reached, so writes that add data are refused.
    DataLimitReached = "data-limit-reached", Critical,
        noticed "at once",
        see "runbooks.md#database-space-exceeded";
    /// The source of a mirror has another history.
    MirrorDiverged = "mirror-diverged", Critical,
        noticed "the next comparison, at most a day",
        see "runbooks.md#the-mirror-does-not-follow";

    /// A member does not respond.
    MachineUnreachable = "machine-unreachable", Problem,
        noticed "3 s, or two election timeouts; by `etcd status` at once",
        see "runbooks.md#a-member-is-down";
    /// A follower cannot reach another voter, although that one runs.
    LinkBroken = "link-broken", Problem,
        noticed "90 s",
        see "runbooks.md#two-members-cannot-reach-each-other";
    /// The addresses that `etcd status` was given belong to different clusters.
    DifferentClusters = "different-clusters", Problem,
        noticed "at once, and only by that command",
        see "runbooks.md#two-clusters-run";
    /// A member responds to heartbeats, but gets no entries.
    MachineStuck = "machine-stuck", Problem,
        noticed "two attempts to send a write",
        see "runbooks.md#writes-hang-while-all-machines-are-up";
    /// A member lacks entries that it has acknowledged.
    MachineSetBack = "machine-set-back", Problem,
        noticed "the next heartbeat or write",
        see "runbooks.md#a-member-must-stay-out-of-its-cluster";
    /// A member has committed writes that the leader does not have.
    MachineContradicts = "machine-contradicts", Problem,
        noticed "a second",
        see "runbooks.md#a-member-has-another-history";
    /// 80 % of the data limit is used, or all of that of a machine without a vote.
    DataLimitNear = "data-limit-near", Problem,
        noticed "at once",
        see "runbooks.md#database-space-exceeded";
    /// The event store cannot be opened or written.
    EventsNotStored = "events-not-stored", Problem,
        noticed "the next write",
        see "runbooks.md#history-cannot-be-read";
    /// A sealed file is damaged.
    ArchiveDamaged = "archive-damaged", Problem,
        noticed "10 s if it is deleted; otherwise an hour, and a second for each file",
        see "runbooks.md#history-cannot-be-read";
    /// A planned deletion has failed its check, so history is not shortened.
    DeletionRefused = "deletion-refused", Problem,
        noticed "a second",
        see "runbooks.md#old-files-are-not-deleted";
    /// Erased values stay in the files of the machine, or in its backup.
    NotErased = "not-erased", Problem,
        noticed "its next attempt",
        see "runbooks.md#an-erased-secret-is-still-on-disk";
    /// A setting of `etcd retain` erases nothing, since nothing compacts.
    RetentionStalled = "retention-stalled", Problem,
        noticed "at once; if compactions end, after the age of the setting, and at least an hour",
        see "runbooks.md#an-erased-secret-is-still-on-disk";
    /// The continuous backup is five minutes overdue.
    BackupBehind = "backup-behind", Problem,
        noticed "at once",
        see "runbooks.md#the-backup-is-old";
    /// The newest state of the backup cannot be restored, or was not verified for two days.
    BackupUnusable = "backup-unusable", Problem,
        noticed "the next check of the backup",
        see "runbooks.md#the-backup-is-damaged";
    /// The certificate of a port has expired, or expires within a week.
    CertificateExpires = "certificate-expires", Problem,
        noticed "10 s",
        see "runbooks.md#a-certificate-expires";
    /// A mirror does not record.
    MirrorInterrupted = "mirror-interrupted", Problem,
        noticed "5 s",
        see "runbooks.md#the-mirror-does-not-follow";

    /// 90 % of the quota of all keys, or of a prefix, is used.
    QuotaNear = "quota-near", Warning,
        noticed "at once",
        see "runbooks.md#database-space-exceeded";
    /// The disk is too small for the checkpoints of the data.
    DataOutgrowsDisk = "data-outgrows-disk", Warning,
        noticed "a second",
        see "runbooks.md#the-disk-is-full";
    /// The disk is too small for `--retain`.
    RetainDoesNotFit = "retain-does-not-fit", Warning,
        noticed "a second for a size; a day for `30d`",
        see "operate/disk.md#how-much-history-to-keep";
    /// The continuous backup has lost history that its settings would keep.
    BackupDamaged = "backup-damaged", Warning,
        noticed "the next check of the backup",
        see "runbooks.md#the-backup-is-damaged";
    /// The continuous backup cannot be checked, repaired or shortened.
    BackupUpkeepFails = "backup-upkeep-fails", Warning,
        noticed "the next check of the backup",
        see "runbooks.md#the-backup-is-damaged";
    /// No machine can carry out an erasure in a backup: it is that of a removed machine and has none of the
    /// values, or it is encrypted and lacks only erasures of `etcd retain`.
    BackupNotCleaned = "backup-not-cleaned", Warning,
        noticed "its next attempt",
        see "operate/erasing.md#clean-a-backup";
    /// A trusted CA has expired, or expires within a week.
    CaExpires = "ca-expires", Warning,
        noticed "10 s",
        see "runbooks.md#a-certificate-expires";
    /// The logged time is over a minute ahead of the machine's clock.
    ClockBehindLog = "clock-behind-log", Warning,
        noticed "at once",
        see "runbooks.md#the-times-are-wrong";
    /// The leader logs times that are over a minute behind the machine's clock.
    ClockAheadOfLog = "clock-ahead-of-log", Warning,
        noticed "a second; on a follower, 5 s",
        see "runbooks.md#the-times-are-wrong";
    /// A mirror is copying all keys, or is a minute behind its source.
    MirrorLagging = "mirror-lagging", Warning,
        noticed "at once",
        see "runbooks.md#the-mirror-does-not-follow";
    /// The history of a mirror has a gap that was closed within the last hour.
    MirrorGap = "mirror-gap", Warning,
        noticed "at once",
        see "with-etcd/mirror.md#gaps";
    /// The source of a mirror was restored within the last day, and the mirror has followed.
    MirrorSourceRestored = "mirror-source-restored", Warning,
        noticed "the end of the gap",
        see "with-etcd/mirror-undo.md#after-a-restore-of-etcd";
    /// Any local user can read a mirror, but not its source.
    MirrorOpen = "mirror-open", Warning,
        noticed "at once",
        see "with-etcd/mirror.md#who-may-read-a-mirror";
    /// A mirror was not compared with its source for two days.
    MirrorNotCompared = "mirror-not-compared", Warning,
        noticed "at once",
        see "runbooks.md#the-mirror-does-not-follow";
    /// Authentication is disabled, as after a restore that has lost the password of `root`.
    RootPasswordLost = "root-password-lost", Warning,
        noticed "at once",
        see "with-etcd/snapshots.md#users-and-passwords";
    /// Some passwords would be missing if etcd restored a snapshot.
    PasswordsNotPortable = "passwords-not-portable", Warning,
        noticed "at once",
        see "with-etcd/snapshots.md#users-and-passwords";
    /// A machine that was not added can join, and read all keys despite authentication.
    JoinsOpen = "joins-open", Warning,
        noticed "at once",
        see "operate/security.md#who-may-join";
    /// `--compatible-with` was set too late: the named release cannot read the log.
    NoWayBack = "no-way-back", Warning,
        noticed "at once",
        see "operate/upgrades.md#going-back";
}

impl Code {
    /// Returns a condition of this kind.
    pub fn of(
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
