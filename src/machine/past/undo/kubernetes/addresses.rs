//! The addresses and ports of Services. The API server records them in other keys, and gives out what those lack.

use std::collections::HashMap;

use etcd_base::decode::{Claim, claims_of, is_in_bitmap, service_of_address};
use etcd_log::{KeyPath, Value};

use super::registry::{ObjectName, Registry};
use crate::past::diff::NetChange;
use crate::past::undo::model::hazard::{Hazard, Warning};

const SERVICES: &str = "services/specs";

/// One object for each address, by default from Kubernetes 1.33 on.
const ADDRESSES: &str = "ipaddresses";

/// Bitmaps.
const RANGES: &str = "ranges";

/// The Services that have each address and port after the changes.
pub(super) type Users<'a> = HashMap<Claim, Vec<&'a KeyPath>>;

/// Returns what a Service gains by a change; `None` if it cannot be read.
fn new_claims(change: &NetChange) -> Option<Vec<Claim>> {
    let mut claims = change.to.as_ref().map_or(Some(Vec::new()), claims_of)?;
    let held = change.from.as_ref().and_then(claims_of).unwrap_or_default();
    claims.retain(|claim| !held.contains(claim));
    Some(claims)
}

impl<'a> Registry<'a> {
    /// Finds a Service with the claim of this one, or whose claim this record would drop.
    pub(super) fn taken(&self, object: ObjectName<'_>, change: &NetChange) -> Option<Warning> {
        if self.is_uncheckable(object, change) {
            return Some(
                Hazard::Taken
                    .because("Services are encrypted, so their addresses cannot be compared"),
            );
        }
        let mut claims = match object.resource {
            SERVICES => new_claims(change)?,
            ADDRESSES => vec![Claim::Address(object.name.parse().ok()?)],
            RANGES => self.users().keys().copied().collect(),
            _ => return None,
        };
        claims.sort_unstable();
        let is_harmed = |claim: Claim, user: &'a KeyPath| {
            let records = |value: Option<&Value>| self.records(object, value, claim, user);
            match object.resource {
                SERVICES => *user != change.key,
                _ => records(change.from.as_ref()) && !records(change.to.as_ref()),
            }
        };
        claims.into_iter().find_map(|claim| {
            let user = self.users().get(&claim)?.iter().find(|user| is_harmed(claim, user))?;
            Some(Hazard::Taken.because(format!("{claim} is taken by {user}")))
        })
    }

    fn is_uncheckable(&self, object: ObjectName<'_>, change: &NetChange) -> bool {
        let may_collide = match object.resource {
            SERVICES => new_claims(change).is_none_or(|claims| !claims.is_empty()),
            ADDRESSES | RANGES => change.from.is_some(),
            _ => false,
        };
        may_collide && self.encryptions(SERVICES).iter().any(Option::is_some)
    }

    pub(super) fn unallocated(
        &self,
        object: ObjectName<'_>,
        change: &'a NetChange,
    ) -> Option<Warning> {
        if object.resource != SERVICES {
            return None;
        }
        let Some(claims) = new_claims(change) else {
            return Some(Hazard::Unallocated.because("its addresses and ports cannot be read"));
        };
        let claim = claims.into_iter().find(|claim| !self.is_allocated(*claim, &change.key))?;
        Some(Hazard::Unallocated.because(format!("{claim} is not recorded as allocated")))
    }

    fn is_allocated(&self, claim: Claim, user: &'a KeyPath) -> bool {
        let is_in = |resource: &str, name: &str| {
            let record = ObjectName::global(resource, name);
            self.records(record, self.after(record), claim, user)
        };
        match claim {
            Claim::Port(_) => is_in(RANGES, "servicenodeports"),
            Claim::Address(address) if self.resources().contains(ADDRESSES) => {
                is_in(ADDRESSES, &address.to_string())
            }
            Claim::Address(_) => {
                is_in(RANGES, "serviceips") || is_in(RANGES, "secondaryserviceips")
            }
        }
    }

    /// Returns whether the value of a record has the claim of a Service.
    fn records(
        &self,
        record: ObjectName<'_>,
        value: Option<&Value>,
        claim: Claim,
        user: &'a KeyPath,
    ) -> bool {
        let Some((value, user)) = value.zip(self.object_at(user)) else { return false };
        if record.resource == RANGES {
            return is_in_bitmap(value, claim);
        }
        service_of_address(value)
            .is_some_and(|it| Some(&*it.namespace) == user.namespace && it.name == user.name)
    }

    fn users(&self) -> &Users<'a> {
        self.users.get_or_init(|| {
            let mut users = Users::new();
            for (key, value) in self.all_after(SERVICES) {
                for claim in claims_of(value).unwrap_or_default() {
                    users.entry(claim).or_default().push(key);
                }
            }
            users
        })
    }
}
