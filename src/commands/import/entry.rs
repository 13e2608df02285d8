//! An entry of an export, and the reasons for not importing one.

use std::fmt;

use chrono::{DateTime, SecondsFormat, Utc};
use etcd_base::util::printable::Printable;
use etcd_log::KeyPath;

/// The format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Lines of `key<TAB>value`, in which the value is everything after the first tab.
    Lines,
    /// Two columns, separated by tabs, with the quotes of a spreadsheet.
    Tsv,
    /// The lines of JSON of `etcd list -r --json`, or of `/v1/keys/?recursive=true`.
    Etcd,
    /// The JSON of `consul kv export`, or of `/v1/kv/?recurse`.
    Consul,
    /// The JSON of etcd 2's `/v2/keys/?recursive=true`.
    Etcd2,
    /// The JSON of `etcdctl get -w json`, or of the gateway of etcd 3. Also its snapshots.
    Etcd3,
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lines | Self::Tsv => "lines of key<TAB>value",
            Self::Etcd => "a listing of etcd list --json",
            Self::Consul => "an export of Consul",
            Self::Etcd2 => "an export of etcd 2",
            Self::Etcd3 => "an export of etcd 3",
        })
    }
}

/// The place of an entry in the input: the number of a line, or a path for `jq`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InputPosition {
    /// A line, from 1.
    Line(u64),
    /// A revision in a snapshot.
    Revision(u64),
    /// An element of JSON: `.kvs[3]`, `.node.nodes[0].nodes[2]`.
    Json {
        /// The path of the outermost value that contains entries.
        root: &'static str,
        /// The field of each array below it; empty if the value itself is the array.
        field: &'static str,
        /// The position in each array, from 0.
        at: Box<[usize]>,
    },
}

impl fmt::Display for InputPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Json { root, field, at } => {
                f.write_str(root)?;
                at.iter().try_for_each(|at| write!(f, "{field}[{at}]"))
            }
        }
    }
}

/// A key of an export, as its program stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The format in which it was found.
    pub(super) format: Format,
    pub(super) place: InputPosition,
    pub(super) key: Vec<u8>,
    pub(super) content: Result<Content, SkipReason>,
}

/// The value of a key, and its lifetime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) value: Vec<u8>,
    /// When the key expires; `None` for never.
    pub(super) expires: Option<DateTime<Utc>>,
    /// Whether the key expires with a lease, whose TTL the export does not contain.
    pub(super) has_lease: bool,
}

impl Content {
    /// Returns the content of a key that does not expire.
    pub(super) fn lasting(value: impl Into<Vec<u8>>) -> Self {
        Self { value: value.into(), ..Self::default() }
    }
}

/// The reason why an entry is not imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SkipReason {
    #[error("no tab between key and value")]
    NoTab,
    #[error("a header row")]
    Header,
    #[error("not valid Base64")]
    NotBase64,
    #[error("the key is not UTF-8; --exact imports it")]
    KeyNotUtf8,
    #[error("not a valid path: it is too long, or has an empty part, . or ..")]
    NotAPath,
    /// The path that the key probably means.
    #[error("not a valid path: write {} if that is meant, or use --exact", Printable(.0))]
    UncleanPath(KeyPath),
    #[error("not a valid key: it is empty, or has only slashes")]
    NotAKey,
    /// `a` and `/a` are two keys of an export, and one as a path or below a prefix.
    #[error("another key of the export has the same path")]
    SamePath,
    #[error("reserved for the system")]
    Reserved,
    /// A key such as `/_etcd/machines/a`, which describes the cluster that was listed.
    #[error("belongs to the system of the other cluster")]
    System,
    #[error("other keys are below it, and a directory has no value; --exact imports both")]
    IsDirectory,
    #[error("the value has more than {} KiB", .0 >> 10)]
    TooLarge(usize),
    #[error("expired at {}", .0.to_rfc3339_opts(SecondsFormat::Secs, true))]
    Expired(DateTime<Utc>),
    #[error("it has a lease, whose TTL is not in the export; set one with --lease-ttl")]
    Lease,
    #[error("an empty directory, or one exported without recursive=true")]
    EmptyDirectory,
    #[error("the export is incomplete: export without --limit")]
    Incomplete,
    /// A key such as `app/` without a value, which marks a directory in Consul.
    #[error("a directory, which exists once it has keys")]
    DirectoryMark,
    #[error("its value is erased")]
    Erased,
    #[error("the key exists")]
    Exists,
    /// The text of the cluster's response.
    #[error("refused: {0}")]
    Refused(String),
    /// The same, if the cluster lacks space. Most of the following entries are refused too.
    #[error("refused: {0}")]
    NoSpace(String),
}

impl SkipReason {
    /// Returns whether the import is complete without the entry.
    pub(super) fn is_harmless(&self) -> bool {
        matches!(
            self,
            Self::System
                | Self::Header
                | Self::Expired(_)
                | Self::EmptyDirectory
                | Self::DirectoryMark
                | Self::Exists
        )
    }
}
