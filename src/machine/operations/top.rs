//! The client's view of the top writers and the largest data: only the keys that it may read count.
//!
//! The writers of those keys are named, as their history names them.

use std::time::Duration;

use etcd_log::{KeyRange, Right};
use etcd_projections::{Access, Denied, Permission};

use super::client::{Client, reading_all};
use super::reads::Freshness;
use crate::past::{PastError, PointInTime, Top, TopQuery};

impl Client {
    /// Counts the writes and the data of the selected keys that the client may read.
    ///
    /// # Errors
    ///
    /// As `Past::top`, or if it may read none of them.
    pub async fn top(
        &self,
        query: TopQuery,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<Top, PastError> {
        let moments = [query.from, query.to.or(Some(PointInTime::Ago(0)))];
        let (now, left) = self.wait_for_state(&moments, freshness, timeout).await?;
        let ranges = self.readable_ranges(&self.node.access(), &query)?;
        self.node.inner.past.top(query, ranges, now, left).await
    }

    /// Returns the ranges of the selected keys that the client may read.
    fn readable_ranges(&self, access: &Access, query: &TopQuery) -> Result<Vec<KeyRange>, Denied> {
        self.require_open()?;
        let by = self.principal.name(access);
        let granted = if self.principal.permit(access, &Permission::Everything).is_ok() {
            vec![KeyRange::all()]
        } else {
            let user = by.as_ref().and_then(|name| access.user(name.as_str()));
            let roles = user.into_iter().flat_map(|user| &user.roles);
            let grants = roles.filter_map(|role| access.role(role.as_str())).flat_map(|it| &it.0);
            let reads = grants.filter(|(_, right)| matches!(right, Right::Read | Right::ReadWrite));
            reads.map(|(range, _)| range.clone()).collect()
        };
        query.within(&granted).ok_or_else(|| Denied { by, wanted: reading_all(&query.scope) })
    }
}
