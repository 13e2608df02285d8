//! What the metrics are: their names, kinds, labels and help texts.
//!
//! Many readings exist only at times, such as those of a mirror or a backup. So they are declared here, where the
//! manual can list them without a machine. The comment of each is its help text.

use std::borrow::Cow;

/// What a metric is, whatever its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// Its name.
    pub name: Cow<'static, str>,
    /// Its type in Prometheus.
    pub kind: MetricKind,
    /// The names of its labels.
    pub labels: Cow<'static, [Cow<'static, str>]>,
    /// Its help text.
    pub help: Cow<'static, str>,
}

/// The type of a metric in Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A number that only rises.
    Counter,
    /// A number that rises and falls.
    Gauge,
    /// A distribution.
    Histogram,
}

impl MetricKind {
    /// Returns its name in the text format.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

macro_rules! readings {
    ($(#[doc = $help:literal] $reading:ident = $name:literal, $kind:ident $(, $label:literal)*;)*) => {
        $(
            #[doc = $help]
            pub static $reading: Description = Description {
                name: Cow::Borrowed($name),
                kind: MetricKind::$kind,
                labels: Cow::Borrowed(&[$(Cow::Borrowed($label)),*]),
                help: Cow::Borrowed($help.trim_ascii_start()),
            };
        )*

        /// All readings.
        pub(super) static READINGS: &[&Description] = &[$(&$reading),*];
    };
}

readings! {
    /// Whether this machine reports a condition, which etcd status describes.
    CONDITION = "etcd_condition", Gauge, "code", "severity";
    /// Version of this machine.
    SERVER_VERSION = "etcd_server_version", Gauge, "server_version";
    /// Id of this machine.
    SERVER_ID = "etcd_server_id", Gauge, "server_id";
    /// Whether a leader is known.
    HAS_LEADER = "etcd_server_has_leader", Gauge;
    /// Whether this machine is the leader.
    IS_LEADER = "etcd_server_is_leader", Gauge;
    /// Whether this machine is a learner, without a vote.
    IS_LEARNER = "etcd_server_is_learner", Gauge;
    /// Index of the last committed entry of the Raft log.
    PROPOSALS_COMMITTED = "etcd_server_proposals_committed_total", Counter;
    /// Index of the last applied entry of the Raft log.
    PROPOSALS_APPLIED = "etcd_server_proposals_applied_total", Counter;
    /// Requests that wait to be proposed.
    PROPOSALS_PENDING = "etcd_server_proposals_pending", Gauge;
    /// Bytes written to the log since the start.
    WAL_WRITTEN_BYTES = "etcd_disk_wal_write_bytes_total", Gauge;
    /// Members that this machine knows.
    KNOWN_PEERS = "etcd_network_known_peers", Gauge, "Local", "Remote";
    /// Whether a member responds to this leader; on a follower, its leader.
    ACTIVE_PEERS = "etcd_network_active_peers", Gauge, "Local", "Remote";
    /// Alarms that are raised.
    ALARMS = "etcd_debugging_server_alarms", Gauge, "server_id", "alarm_type";
    /// Log lines that were dropped because standard error was not read.
    DROPPED_LOG_LINES = "etcd_stderr_dropped_lines_total", Counter;

    /// Revision of the keys.
    CURRENT_REVISION = "etcd_debugging_mvcc_current_revision", Gauge;
    /// Revision of the last compaction, or 0.
    COMPACT_REVISION = "etcd_debugging_mvcc_compact_revision", Gauge;
    /// Revision of users and roles.
    AUTH_REVISION = "etcd_debugging_auth_revision", Gauge;
    /// Number of keys and directories.
    KEYS = "etcd_debugging_mvcc_keys_total", Gauge;
    /// Number of active watches.
    WATCHES = "etcd_debugging_mvcc_watcher_total", Gauge;
    /// Time by which the next expiry is overdue.
    EXPIRY_LAG = "etcd_expiry_lag_seconds", Gauge;

    /// Size of all keys and values, in bytes.
    DATA_SIZE = "etcd_mvcc_db_total_size_in_bytes", Gauge;
    /// Size of all keys and values, in bytes.
    DATA_SIZE_IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes", Gauge;
    /// Size of all keys and values at the quota or the data limit, in bytes.
    QUOTA_BACKEND = "etcd_server_quota_backend_bytes", Gauge;
    /// Estimated memory of all keys and values, in bytes.
    FOOTPRINT = "etcd_data_footprint_bytes", Gauge;
    /// Footprint from which writes that add data are refused: the lowest of all voters.
    DATA_LIMIT = "etcd_data_limit_bytes", Gauge;
    /// Share of each pool in the memory of the machine, in bytes.
    POOL_SHARE = "etcd_memory_pool_bytes", Gauge, "pool";
    /// Estimated use of each pool, with what it has borrowed, in bytes.
    POOL_USED = "etcd_memory_pool_used_bytes", Gauge, "pool";
    /// Whether the disk is nearly full, so that the machine refuses writes if it leads.
    DISK_IS_SHORT = "etcd_disk_is_short", Gauge;

    /// Index of the last applied command.
    LOG_INDEX = "etcd_log_index", Gauge;
    /// Index of the oldest command that is kept.
    OLDEST_INDEX = "etcd_log_oldest_index", Gauge;
    /// Unix time from which on all changes can be read.
    OLDEST_TIME = "etcd_log_oldest_time_seconds", Gauge;
    /// Why the history begins where it does.
    HISTORY_LIMIT = "etcd_log_history_limit", Gauge, "limit";
    /// Whether the disk has room for the history that --retain asks for.
    RETAIN_FITS = "etcd_log_retain_fits", Gauge;
    /// Size of the sealed files, in bytes.
    ARCHIVE_BYTES = "etcd_log_archive_bytes", Gauge;
    /// Whether a sealed file is damaged.
    IS_DAMAGED = "etcd_log_is_damaged", Gauge;
    /// Name of the damaged sealed file.
    DAMAGED_FILE = "etcd_log_damaged_file", Gauge, "file";
    /// Whether events are stored, to read and watch the past.
    EVENTS_ARE_STORED = "etcd_log_events_are_stored", Gauge;

    /// Time since the backup was last up to date.
    BACKUP_LAG = "etcd_backup_lag_seconds", Gauge;
    /// Oldest index that a restore reaches.
    BACKUP_OLDEST_INDEX = "etcd_backup_oldest_index", Gauge;
    /// Unix time of the oldest state that a restore reaches.
    BACKUP_OLDEST_TIME = "etcd_backup_oldest_time_seconds", Gauge;
    /// Time within which all that the newest state needs was read back.
    BACKUP_VERIFIED_AGE = "etcd_backup_verified_age_seconds", Gauge;

    /// Whether the mirror has stopped, because its source has another history.
    MIRROR_IS_DIVERGED = "etcd_mirror_is_diverged", Gauge;
    /// Number of gaps that lack changes, without the first copy.
    MIRROR_GAPS = "etcd_mirror_gaps", Gauge;
    /// Unix time at which the last gap that lacks changes was closed.
    MIRROR_LAST_GAP_TIME = "etcd_mirror_last_gap_time_seconds", Gauge;
    /// Unix time at which all keys were last compared with the source, or copied.
    MIRROR_COMPARED_TIME = "etcd_mirror_compared_time_seconds", Gauge;
    /// Whether this leader records each change of the source.
    MIRROR_IS_FOLLOWING = "etcd_mirror_is_following", Gauge;
    /// Time for which changes of the source may be missing.
    MIRROR_LAG = "etcd_mirror_lag_seconds", Gauge;
    /// Revisions that the source has reported, and the mirror lacks.
    MIRROR_LAG_REVISIONS = "etcd_mirror_lag_revisions", Gauge;

    /// Number of open file descriptors.
    OPEN_FDS = "process_open_fds", Gauge;
    /// Number of open file descriptors.
    OS_FD_USED = "os_fd_used", Gauge;
    /// Maximum number of open file descriptors.
    MAX_FDS = "process_max_fds", Gauge;
    /// Maximum number of open file descriptors.
    OS_FD_LIMIT = "os_fd_limit", Gauge;
    /// Limit of the virtual memory in bytes.
    VIRTUAL_MEMORY_MAX = "process_virtual_memory_max_bytes", Gauge;
    /// Virtual memory size in bytes.
    VIRTUAL_MEMORY = "process_virtual_memory_bytes", Gauge;
    /// Resident memory size in bytes.
    RESIDENT_MEMORY = "process_resident_memory_bytes", Gauge;
    /// Total user and system CPU time spent in seconds.
    CPU_SECONDS = "process_cpu_seconds_total", Counter;
    /// Number of OS threads in the process.
    THREADS = "process_threads", Gauge;
    /// Start time of the process since unix epoch in seconds.
    START_TIME = "process_start_time_seconds", Gauge;
}
