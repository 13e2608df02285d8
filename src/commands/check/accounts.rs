//! Compares the users and roles of a cluster with those of a snapshot. No call returns a password, so these are left out.
//!
//! *Limits*: those of the snapshot are read by the code of the restore, so a fault of that would not show.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek};

use etcd_base::v3_messages::RangePermission;
use etcd_log::{KeyRange, Right, UserName};
use etcd_machine::etcd_client::{CallError, Endpoint};
use etcd_storage::etcd_files::snapshot::SnapshotReader;

use super::report::Level::Difference;
use super::report::{Fact, Report, Subject, shown};
use crate::restore::take_over::accounts_of;

/// Users or roles by their names, each with what it was granted, in words.
type Grants = BTreeMap<Vec<u8>, BTreeSet<String>>;

/// The accounts of a snapshot or a cluster.
pub(super) struct Accounts {
    /// `None` if it is unknown.
    is_enabled: Option<bool>,
    users: Grants,
    roles: Grants,
}

impl Accounts {
    pub(super) fn of_snapshot(snapshot: &mut SnapshotReader<impl Read + Seek>) -> io::Result<Self> {
        let access = accounts_of(snapshot)?;
        let users = access.users().map(|(name, user)| {
            (
                name.as_str().into(),
                roles_in_words(user.roles.iter().map(|it| it.as_str().as_bytes())),
            )
        });
        let roles = access.roles().map(|name| {
            let granted = access.role(name.as_str()).into_iter().flat_map(|role| role.0.clone());
            (name.as_str().into(), permissions_in_words(name.as_str().as_bytes(), granted))
        });
        let is_enabled = Some(access.is_enabled());
        Ok(Self { is_enabled, users: users.collect(), roles: roles.collect() })
    }

    pub(super) async fn of_endpoint(endpoint: &Endpoint) -> Result<Self, CallError> {
        let (mut users, mut roles) = (Grants::new(), Grants::new());
        // No snapshot has a name that is not UTF-8, so its grants are not compared.
        for name in endpoint.users().await? {
            let granted = match str::from_utf8(&name) {
                Ok(name) => endpoint.roles_of(name).await?,
                Err(_) => Vec::new(),
            };
            users.insert(name, roles_in_words(granted.iter().map(Vec::as_slice)));
        }
        for name in endpoint.roles().await? {
            let granted = match str::from_utf8(&name) {
                Ok(name) => endpoint.permissions_of(name).await?,
                Err(_) => Vec::new(),
            };
            let words =
                permissions_in_words(&name, granted.iter().filter_map(RangePermission::parse));
            roles.insert(name, words);
        }
        Ok(Self { is_enabled: endpoint.has_authentication().await?, users, roles })
    }

    /// Reports how they differ from those of the snapshot.
    pub(super) fn compare(&self, expected: &Self, report: &mut Report) {
        if let Some(is_enabled) = self.is_enabled {
            let state = if is_enabled { "enabled" } else { "disabled" };
            report.state("authentication", Fact::Text(state.to_owned()));
            if self.is_enabled != expected.is_enabled {
                let message = format!("authentication is {state}, unlike in the snapshot");
                report.add(Difference, Subject::Accounts, message);
            }
        }
        report.state("users", Fact::Count(self.users.len() as u64));
        report.state("roles", Fact::Count(self.roles.len() as u64));
        compare("user", &self.users, &expected.users, report);
        compare("role", &self.roles, &expected.roles, report);
    }
}

fn compare(kind: &str, found: &Grants, expected: &Grants, report: &mut Report) {
    for name in found.keys().chain(expected.keys()).collect::<BTreeSet<_>>() {
        let differences = match (found.get(name), expected.get(name)) {
            (None, _) => vec!["missing".to_owned()],
            (_, None) => vec!["not in the snapshot".to_owned()],
            (Some(found), Some(expected)) => {
                let lacking = expected.difference(found).map(|it| format!("lacks {it}"));
                lacking
                    .chain(found.difference(expected).map(|it| format!("also has {it}")))
                    .collect()
            }
        };
        if !differences.is_empty() {
            let message = format!("{kind} {}: {}", shown(name), differences.join(", "));
            report.add(Difference, Subject::Accounts, message);
        }
    }
}

fn roles_in_words<'r>(roles: impl Iterator<Item = &'r [u8]>) -> BTreeSet<String> {
    roles.map(|role| format!("the role {}", shown(role))).collect()
}

/// Reading and writing are apart, since etcd may grant them separately. The role `root` has all permissions anyway.
fn permissions_in_words(
    role: &[u8],
    granted: impl Iterator<Item = (KeyRange, Right)>,
) -> BTreeSet<String> {
    let mut words = BTreeSet::new();
    for (range, right) in granted.filter(|_| role != UserName::ROOT.as_bytes()) {
        let keys = match range.end() {
            _ if range.is_one_key() => shown(range.start()),
            Some(end) => format!("{} up to {}", shown(range.start()), shown(end)),
            None => format!("{} and all later keys", shown(range.start())),
        };
        let parts = [Right::Read, Right::Write].into_iter();
        let parts = parts.filter(|part| right == *part || right == Right::ReadWrite);
        words.extend(parts.map(|part| format!("{part} on {keys}")));
    }
    words
}
