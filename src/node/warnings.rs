//! Warnings: where a working cluster is less protected than its operator may assume.
//!
//! They are logged at the start, and shown by `etcd status`. Unlike faults, they leave it healthy.

use etcd_log::{SecretHash, UserName};
use etcd_projections::Access;

use super::Node;
use crate::storage::etcd_snapshot::passwords_without_bcrypt;

impl Node {
    /// Returns the warnings, each with its remedy. Any user may read them, so they name no other user
    /// than `root`.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let access = self.access();
        let of_joins = self.inner.members.join_warning().map(str::to_owned);
        let of_hashes = missing_hashes(&access).filter(|_| self.inner.logins.hashes_for_etcd());
        [lost_password(&access), of_joins, of_hashes, self.lost_way_back()]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Warns that `--compatible-with` was set too late.
    fn lost_way_back(&self) -> Option<String> {
        let identity = &self.inner.members.identity;
        let release = identity.compatible_with?;
        if self.compatible_release().is_some() {
            return None;
        }
        Some(format!(
            "{} cannot go back to release {release}: the log already has format {}, and that release reads up to {}; remove --compatible-with, or name a later release",
            identity.machine.name,
            self.inner.published.format(),
            release.log_format
        ))
    }
}

/// Warns of the state after a restore from a snapshot that lacked the password of `root`.
fn lost_password(access: &Access) -> Option<String> {
    let is_locked =
        access.user(UserName::ROOT)?.password.as_ref().is_some_and(SecretHash::is_locked);
    let warning = "authentication is disabled and root has no password, as after a restore of an older snapshot; run etcd user password root, and etcd auth enable";
    (is_locked && !access.is_enabled()).then(|| warning.to_owned())
}

/// Warns of passwords that would not work in etcd.
fn missing_hashes(access: &Access) -> Option<String> {
    let users: Vec<_> = passwords_without_bcrypt(access).map(UserName::as_str).collect();
    if users.is_empty() || !access.is_enabled() {
        return None;
    }
    let effect = if users.contains(&UserName::ROOT) {
        "with authentication disabled: the password of root has no bcrypt hash; set it".to_owned()
    } else {
        format!("without the passwords that have no bcrypt hash ({}); set them", users.len())
    };
    Some(format!("etcdutl would restore a snapshot {effect} again once all machines are upgraded"))
}
