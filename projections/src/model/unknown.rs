//! Handling of variants from a later version of `etcd-log`.
//!
//! The enums of `etcd-log` are `non_exhaustive`, so that other programs still compile when a
//! command is added. In this crate, every projection must handle every command, by its variant or by its
//! [class](etcd_log::Command::class). This is ensured by:
//!
//! * the compiler, which requires an arm for later variants: `_ => unknown_variant(command)`;
//! * `clippy::wildcard_enum_match_arm`, denied in this crate, which reports such an arm if it
//!   covers an existing variant. So a new variant reveals every projection that does not handle it;
//! * the assertion below, which fails to compile with a log format that this crate does not
//!   support.

use std::any::type_name;

use etcd_log::LogFormat;

/// The newest log format whose commands this crate supports.
const FOLDED: u32 = 11;

const _: () = assert!(
    LogFormat::NEWEST.0 == FOLDED,
    "there is a new log format: fold its commands, then raise FOLDED"
);

/// Panics on a command, event or part of one that only a later version of these crates has. Use it
/// as the last arm of a `match`: a projection that ignores an unknown change would be wrong.
///
/// ```
/// use etcd_projections::{TreeChange, unknown_variant};
///
/// fn grows_by(change: &TreeChange) -> i64 {
///     match change {
///         TreeChange::Set { prev: None, .. } => 1,
///         TreeChange::Set { .. } | TreeChange::DeleteDir => 0,
///         TreeChange::Delete { .. } | TreeChange::Expire { .. } => -1,
///         _ => unknown_variant(change),
///     }
/// }
/// # assert_eq!(grows_by(&TreeChange::DeleteDir), 0);
/// ```
///
/// # Panics
///
/// Always.
#[track_caller]
pub fn unknown_variant<T>(_variant: &T) -> ! {
    panic!("this fold does not know a new kind of {}", type_name::<T>())
}
