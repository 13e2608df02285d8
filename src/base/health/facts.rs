//! Facts: what is known of one machine at one moment. They are measurements, and none says whether it is bad.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use etcd_log::Index;
use etcd_log::LogFormat;
use serde::{Deserialize, Serialize};

/// The facts of a machine. The default is one without any condition.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent measurements")]
pub struct Facts {
    pub name: String,
    /// The time on its clock.
    pub now: DateTime<Utc>,

    /// For how long it has heard no leader with a majority; `None` if it hears one.
    pub leaderless_for: Option<Duration>,
    /// Its longest election timeout.
    pub election_timeout: Duration,
    /// Whether the cluster waits for its first majority.
    pub is_founding: bool,
    /// Whether it leads, and its entries reach no majority.
    pub is_undelivered: bool,
    /// The members with a fault. Among the machines, only the leader knows them.
    pub faulty_members: Vec<Member>,
    pub has_vote: bool,
    pub probes: ProbeFacts,

    /// The name of a file of the data directory that is gone.
    pub vanished_file: Option<String>,
    /// `None` if its disk has space.
    pub full_disk: Option<FullDisk>,
    /// `None` before the first plan.
    pub disk_for_data: Option<DiskForData>,
    pub is_disk_hanging: bool,
    pub lacks_event_store: bool,
    pub damaged_file: Option<String>,
    /// What a planned deletion would have lost.
    pub refused_deletion: Option<String>,
    /// Why its `--retain` does not fit the disk.
    pub retain_shortfall: Option<String>,
    /// Whether it leads, and a retention by prefix waits for compactions that do not come.
    pub is_retention_stalled: bool,
    /// Why erased values stay in its files.
    pub erasure_failure: Option<String>,
    /// Why they stay in its backup.
    pub backup_obstacle: Option<String>,
    /// Whether that reason returns with later erasures, each time that an operator removes it.
    pub is_obstacle_recurring: bool,
    pub backup: Option<BackupFacts>,

    /// Its own data limit.
    pub data_limit: Option<Limit>,
    /// The limit of a voter that cannot report it, if that binds the cluster. Only the leader knows it.
    pub absent_limit: Option<AbsentLimit>,
    /// The quota of all keys.
    pub root_quota: Option<Limit>,
    /// The fullest quota of a prefix.
    pub prefix_quota: Option<Limit>,

    /// When the certificate of each port with TLS expires.
    pub certificates: BTreeMap<String, DateTime<Utc>>,
    /// When the first CA of each port expires.
    pub authorities: BTreeMap<String, DateTime<Utc>>,
    /// How far the logged time is ahead of its clock.
    pub log_ahead: Duration,
    /// How far the time that the leader would log is behind its clock.
    pub log_behind: Duration,

    /// Whether authentication is disabled, and the password of `root` is locked.
    pub has_lost_root_password: bool,
    /// How many passwords lack a hash for etcd although they should have one, and whether that of `root` does.
    pub passwords_without_bcrypt: (usize, bool),
    /// How joins are less restricted than they seem, and the remedy.
    pub open_joins: Option<String>,
    /// The release in `--compatible-with`, and the newest log format that it reads.
    pub compatible_with: Option<(String, LogFormat)>,
    pub log_format: LogFormat,

    /// Whether it was started with `--mirror`.
    pub has_mirror_flag: bool,
    /// `None` unless the cluster is a mirror.
    pub mirror: Option<MirrorFacts>,
}

/// What a machine does with requests while its disk lacks space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullDisk {
    /// It leads, or has no other machine.
    RefusesWrites,
    ForwardsWrites,
    /// It needs the leader's checkpoint, which does not fit.
    CannotCatchUp,
}

impl FullDisk {
    /// Returns its description in the condition, and in `/readyz`.
    pub fn text(self) -> &'static str {
        match self {
            Self::RefusesWrites => "disk nearly full: writes are refused",
            Self::ForwardsWrites => {
                "disk nearly full: it forwards writes, and stops once its log has no space"
            }
            Self::CannotCatchUp => {
                "disk nearly full: it cannot catch up with the leader, so requests are refused"
            }
        }
    }
}

/// The disk space for the data, without any history, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskForData {
    pub needed: u64,
    /// The part of that which an empty store would need too.
    pub fixed: u64,
    /// Its own files and the free space, less the reserve.
    pub available: u64,
    /// Whether `--retain` is set, and history takes a part of that space.
    pub retains_history: bool,
}

/// Another member, and what is wrong with it.
#[derive(Clone, Debug)]
pub struct Member {
    pub name: String,
    pub peer_url: String,
    pub fault: MemberFault,
}

/// What can be seen of a member from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFault {
    Unreachable,
    /// It responds to heartbeats, but gets no entries.
    Undelivered,
    /// It lacks an entry that it has acknowledged.
    SetBack,
    /// It has committed entries that the leader does not have.
    OtherHistory,
}

/// What a machine has found in its last round of probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeFacts {
    /// The voters that have not responded, and that the leader does not report.
    pub missed_voters: Vec<MissedVoter>,
    /// The peer addresses at which its cluster id has another history, or a second group.
    pub split_from: Vec<String>,
    /// The peer addresses at which a cluster responds that its own was restored from.
    pub replaced_at: Vec<String>,
}

/// A voter that does not respond to the probes of a follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedVoter {
    pub name: String,
    pub peer_url: String,
    /// In how many rounds since its last response it was known to run.
    pub rounds: u32,
}

/// The facts of a mirror. Only its leader knows how it records.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct MirrorFacts {
    pub is_diverged: bool,
    pub is_copying: bool,
    /// Whether any client may read it, although its source has a private socket.
    pub is_exposed: bool,
    /// The time since the last gap in which the source was restored.
    pub since_restore: Option<Duration>,
    /// What keeps it from recording.
    pub interruption: Option<String>,
    /// Whether an attempt to follow the source has failed, and none has succeeded since.
    pub has_failed: bool,
    /// For how long changes of the source may be missing.
    pub lag: Option<Duration>,
    /// The time since the last gap that lacks changes was closed.
    pub since_gap: Option<Duration>,
    /// The time since all keys were compared with the source, or copied.
    pub since_comparison: Option<Duration>,
}

/// How current and how complete a continuous backup is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupFacts {
    /// The time since it was last up to date; before the first backup, since the machine's start.
    pub age_seconds: u64,
    /// The interval between backups.
    pub interval_seconds: u64,
    /// Whether no backup has succeeded since the machine's start.
    pub pending: bool,
    /// The oldest index that a restore reaches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_index: Option<Index>,
    /// Its logged time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_time: Option<DateTime<Utc>>,
    /// The time within which all that the newest state needs was read back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_seconds: Option<u64>,
    /// The same; before the first check, the time since the machine's start.
    #[serde(skip)]
    pub unverified_seconds: u64,
    /// The interval between checks.
    #[serde(skip)]
    pub check_seconds: u64,
    /// Why the newest state cannot be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unusable: Option<String>,
    /// Why earlier states cannot be. A remedy may follow a semicolon.
    #[serde(skip)]
    pub damage: Option<String>,
    /// Why it cannot be checked, repaired or shortened.
    #[serde(skip)]
    pub failure: Option<String>,
}

/// A limit for the data, and how much of it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Limit {
    /// What sets it.
    pub kind: LimitKind,
    /// What counts against it: the footprint, or for a quota the size of all keys and values.
    pub used_bytes: u64,
    /// From this size on, writes that add data are refused.
    pub max_bytes: u64,
}

/// The data limit of a voter that is unreachable.
#[derive(Clone, Debug)]
pub struct AbsentLimit {
    pub machine: String,
    pub used_bytes: u64,
    pub max_bytes: u64,
}

/// What sets a limit for the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitKind {
    /// The flag `--data-limit`.
    DataLimit,
    /// The flag `--quota-backend-bytes`.
    QuotaBackendBytes,
    /// The quota of all keys.
    Quota,
    /// The memory of the machine. Also stands for a kind of a later version.
    #[serde(other)]
    Memory,
}

/// How much of a limit is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Normal,
    /// Four fifths or more.
    High,
    /// Writes that add data are refused.
    Full,
}

impl Usage {
    pub fn of(used: u64, max: u64) -> Self {
        if used >= max {
            Self::Full
        } else if used >= max - max / 5 {
            Self::High
        } else {
            Self::Normal
        }
    }
}

impl Limit {
    /// Returns the limit of which the larger part is used; this one if they are equally full.
    pub fn fuller(self, other: Self) -> Self {
        let part = |one: Self, of: Self| u128::from(one.used_bytes) * u128::from(of.max_bytes);
        if part(other, self) > part(self, other) { other } else { self }
    }
}
