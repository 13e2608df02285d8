//! The keys that are reserved for the system. Clients cannot write them.
//!
//! ```text
//! /_etcd
//! ├─ alarms/a1-noSpace   an alarm about the machine `a1`
//! ├─ auth                users, roles and tokens
//! │  ├─ enabled          whether authentication is enabled
//! │  ├─ roles/dev        the role `dev`
//! │  ├─ tokens/f1        the token with the id `f1`
//! │  └─ users/alice      the user `alice`; names are escaped: `system%3Amaster`
//! ├─ cluster             the identity of the cluster and the log format
//! ├─ compacted           the first revision that clients of etcd v3 can read
//! ├─ erasures/c0         the last erasure of a range, named after a hash of that
//! ├─ joins               exists if machines must be added before they join
//! ├─ leases/e1           the lease `e1`, with its lifetime in seconds
//! │  └─ %2Fapp%2Fa       the key `/app/a` has this lease
//! ├─ leases/offset       how far all leases are shifted beyond the deadlines of their keys
//! ├─ machines
//! │  ├─ node1            the machine `node1`
//! │  └─ node2
//! ├─ members/a4          the role and the URLs of the member `a4`
//! ├─ metrics             exists if the cluster was created with metrics that need no user
//! ├─ mirror              the source and the gaps, if the cluster mirrors an etcd
//! ├─ quotas/%2Fapp       the quota of the subtree `/app`
//! ├─ retention/c0        how long the replaced values of a range are kept
//! ├─ shifted             the time up to which the leases are shifted
//! └─ skipped             where numbers were last skipped, after a restore
//! ```
//!
//! Not here: the format of the values (`machines`, `accounts`).

use std::borrow::Cow;
use std::io::Write as _;

use etcd_log::{KeyPath, LeaseId, NodeId, RoleName, TokenId, UserName};
use percent_encoding::{AsciiSet, percent_decode_str, percent_encode, utf8_percent_encode};

/// The directory with all keys of the system.
const SYSTEM_KEY: &str = "/_etcd";

/// The first key below it, and the first one after those.
pub(crate) const SYSTEM_BOUNDS: [&[u8]; 2] = [b"/_etcd/", b"/_etcd0"];

/// The key with the identity of the cluster and the log format.
pub const CLUSTER_KEY: &str = "/_etcd/cluster";

/// The key with the first revision that clients of etcd v3 can read.
const COMPACTED_KEY: &str = "/_etcd/compacted";

/// The key that records the last shift of the leases.
const SHIFTED_KEY: &str = "/_etcd/shifted";

/// The key that records the last skip of numbers.
pub(crate) const SKIPPED_KEY: &str = "/_etcd/skipped";

/// The directory with a key for each raised alarm.
const ALARMS_KEY: &str = "/_etcd/alarms";

/// The directory with a key for each lease, which is also a directory.
const LEASES_KEY: &str = "/_etcd/leases";

/// The key with the offset of the leases.
pub(crate) const LEASE_OFFSET_KEY: &str = "/_etcd/leases/offset";

/// The directory with a key for each machine.
const MACHINES_KEY: &str = "/_etcd/machines";

/// The directory with a key for each member that has settings.
const MEMBERS_KEY: &str = "/_etcd/members";

/// The directory with what a mirror knows of its source and its gaps.
pub(crate) const MIRROR_KEY: &str = "/_etcd/mirror";

/// The directory with the keys for users, roles, tokens and authentication.
const AUTH_KEY: &str = "/_etcd/auth";

/// The directory with a key for each quota.
const QUOTAS_KEY: &str = "/_etcd/quotas";

/// Encoded in a key that becomes a single part of another key.
const PARTED: &AsciiSet = &AsciiSet::EMPTY.add(b'/').add(b'%');

/// An object of access control that has a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Account {
    /// The setting whether authentication is enabled.
    Enabled,
    /// A user.
    User(UserName),
    /// A role.
    Role(RoleName),
    /// A token.
    Token(TokenId),
}

impl Account {
    /// Returns its key.
    ///
    /// # Panics
    ///
    /// Never: escaped names are short and a single part of a key.
    pub fn key(&self) -> KeyPath {
        let path = match self {
            Self::Enabled => format!("{AUTH_KEY}/enabled"),
            Self::User(name) => format!("{AUTH_KEY}/users/{}", name.escaped()),
            Self::Role(name) => format!("{AUTH_KEY}/roles/{}", name.escaped()),
            Self::Token(id) => format!("{AUTH_KEY}/tokens/{id}"),
        };
        KeyPath::clean(&path).expect("names are short, and one part of a key")
    }
}

/// Returns the object that a key belongs to; `None` if it is another key.
pub fn account_of(key: &KeyPath) -> Option<Account> {
    let rest = key.as_text()?.strip_prefix(AUTH_KEY)?.strip_prefix('/')?;
    let account = match rest.split_once('/') {
        None => return (rest == "enabled").then_some(Account::Enabled),
        Some(("users", name)) => Account::User(UserName::from_escaped(name).ok()?),
        Some(("roles", name)) => Account::Role(RoleName::from_escaped(name).ok()?),
        Some(("tokens", id)) => Account::Token(id.parse().ok()?),
        Some(_) => return None,
    };
    Some(account)
}

// The directories leave space for names.
const _: () = assert!(CLUSTER_KEY.len() <= KeyPath::MAX_BYTES);
const _: () = assert!(MACHINES_KEY.len() < KeyPath::MAX_BYTES);
// A character has up to four bytes, and the escape of each has three.
const _: () =
    assert!(AUTH_KEY.len() + "/users/".len() + 12 * UserName::MAX_CHARS <= KeyPath::MAX_BYTES);

/// Returns whether a key is reserved for the system.
pub fn is_reserved(key: &KeyPath) -> bool {
    matches!(key.as_bytes().strip_prefix(SYSTEM_KEY.as_bytes()), Some([] | [b'/', ..]))
}

/// Returns the key of a machine; `None` if the name is not a valid single part of a key.
pub fn machine_key(name: &str) -> Option<KeyPath> {
    let key = KeyPath::clean(&format!("{MACHINES_KEY}/{name}")).ok()?;
    let length = MACHINES_KEY.len() + 1 + name.len();
    (key.name() == name && key.as_str().len() == length).then_some(key)
}

/// Returns the key with the settings of a member.
///
/// # Panics
///
/// Never: the key is short.
pub fn member_key(node: NodeId) -> KeyPath {
    KeyPath::clean(&format!("{MEMBERS_KEY}/{node}")).expect("the system's keys are short")
}

/// Returns the directories with the machines, and with the settings of members.
pub(crate) fn member_directories() -> [KeyPath; 2] {
    [MACHINES_KEY, MEMBERS_KEY].map(|key| KeyPath::clean(key).expect("the system's keys are short"))
}

/// Returns the member whose settings a key has; `None` if it is another key.
pub(crate) fn member_of(key: &KeyPath) -> Option<NodeId> {
    let name = key.as_bytes().strip_prefix(MEMBERS_KEY.as_bytes())?.strip_prefix(b"/")?;
    str::from_utf8(name).ok()?.parse().ok()
}

/// Returns the key of the quota for a subtree; `None` if it would be too long, or the subtree is no path.
pub fn quota_key(prefix: &KeyPath) -> Option<KeyPath> {
    let name = utf8_percent_encode(prefix.as_text().filter(|_| prefix.is_path())?, PARTED);
    KeyPath::clean(&format!("{QUOTAS_KEY}/{name}")).ok()
}

/// Returns the subtree that a quota's key belongs to; `None` if it is another key.
pub(crate) fn quota_of(key: &KeyPath) -> Option<KeyPath> {
    let name = key.as_text()?.strip_prefix(QUOTAS_KEY)?.strip_prefix('/')?;
    KeyPath::clean(&percent_decode_str(name).decode_utf8().ok()?).ok()
}

/// Returns the directory with all keys of the system.
pub(crate) fn system_key() -> KeyPath {
    KeyPath::clean(SYSTEM_KEY).expect("the system's keys are short")
}

/// Returns the key with the identity of the cluster.
pub(crate) fn cluster_key() -> KeyPath {
    KeyPath::clean(CLUSTER_KEY).expect("the system's keys are short")
}

/// Returns the key that records the last shift of the leases.
pub(crate) fn shifted_key() -> KeyPath {
    KeyPath::clean(SHIFTED_KEY).expect("the system's keys are short")
}

/// Returns the key that records the last skip of numbers.
pub(crate) fn skipped_key() -> KeyPath {
    KeyPath::clean(SKIPPED_KEY).expect("the system's keys are short")
}

/// Returns the directory with the alarms.
pub(crate) fn alarms_key() -> KeyPath {
    KeyPath::clean(ALARMS_KEY).expect("the system's keys are short")
}

/// Returns the key that exists while joins are restricted.
pub(crate) fn joins_key() -> KeyPath {
    system_key().child("joins")
}

/// Returns the key that exists in a cluster that was created with open metrics.
pub(crate) fn metrics_key() -> KeyPath {
    system_key().child("metrics")
}

/// Returns the directory of a mirror.
pub(crate) fn mirror_key() -> KeyPath {
    KeyPath::clean(MIRROR_KEY).expect("the system's keys are short")
}

/// Returns whether a key records a gap of a mirror.
pub(crate) fn is_of_gap(key: &KeyPath) -> bool {
    key.as_bytes()
        .strip_prefix(MIRROR_KEY.as_bytes())
        .is_some_and(|rest| rest.starts_with(b"/gaps/"))
}

/// Returns the directory with the erasures.
pub(crate) fn erasures_key() -> KeyPath {
    system_key().child("erasures")
}

/// Returns the directory with the retention settings.
pub(crate) fn retention_key() -> KeyPath {
    system_key().child("retention")
}

/// Returns the directory with the leases.
pub(crate) fn leases_key() -> KeyPath {
    KeyPath::clean(LEASES_KEY).expect("the system's keys are short")
}

/// Returns the key of a lease.
#[expect(clippy::missing_panics_doc, reason = "the key has a fixed length")]
pub fn lease_key(id: LeaseId) -> KeyPath {
    KeyPath::from_bytes(&lease_key_bytes(id)).expect("the system's keys are short")
}

/// Returns the bytes of that key, without an allocation: each keep-alive looks it up several times.
pub(crate) fn lease_key_bytes(id: LeaseId) -> [u8; LEASES_KEY.len() + 17] {
    let mut key = [b'/'; _];
    key[..LEASES_KEY.len()].copy_from_slice(LEASES_KEY.as_bytes());
    let mut digits = &mut key[LEASES_KEY.len() + 1..];
    write!(digits, "{:016x}", id.0).expect("an id has 16 digits");
    key
}

/// Returns the key that records that a key has a lease; `None` if it would be too long.
pub(crate) fn attachment_key(id: LeaseId, key: &KeyPath) -> Option<KeyPath> {
    let name = percent_encode(key.as_bytes(), PARTED);
    KeyPath::from_bytes(format!("{LEASES_KEY}/{id}/{name}").as_bytes())
}

/// Returns the lease whose key this is; `None` if it is another key.
pub fn lease_of_key(key: &KeyPath) -> Option<LeaseId> {
    key.as_text()?.strip_prefix(LEASES_KEY)?.strip_prefix('/')?.parse().ok()
}

/// Returns the lease and the key that this key records; `None` if it is another key.
pub(crate) fn attachment_of(key: &KeyPath) -> Option<(LeaseId, KeyPath)> {
    let (id, name) = key.as_text()?.strip_prefix(LEASES_KEY)?.strip_prefix('/')?.split_once('/')?;
    Some((id.parse().ok()?, attached_key(name)?))
}

/// Returns the key that has a lease, from the name of the child of the lease's directory.
pub(crate) fn attached_key(name: &str) -> Option<KeyPath> {
    KeyPath::from_bytes(&Cow::from(percent_decode_str(name)))
}

/// Returns the key with the first revision that clients of etcd v3 can read.
pub(crate) fn compacted_key() -> KeyPath {
    KeyPath::clean(COMPACTED_KEY).expect("the system's keys are short")
}

/// Returns whether a key is that of a machine.
pub(crate) fn is_machine(key: &KeyPath) -> bool {
    matches!(key.as_bytes().strip_prefix(MACHINES_KEY.as_bytes()), Some([b'/', ..]))
}
