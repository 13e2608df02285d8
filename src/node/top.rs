//! The client's view of the top writers and the largest data: only the keys that it may read count.
//!
//! The writers of those keys are named, as their history names them.

use std::time::Duration;

use etcd_log::{KeyPath, KeyRange, Right};
use etcd_projections::{Access, Denied, Permission};
use tokio::time::Instant;

use super::client::Client;
use super::reads::Freshness;
use crate::past::{PastError, PointInTime, Top, TopKeys, TopQuery};

impl Client {
    /// Counts the writes and the data of the selected keys that the client may read.
    ///
    /// # Errors
    ///
    /// As `Past::top`, or if it may read none of them.
    pub(crate) async fn top(
        &self,
        query: TopQuery,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<Top, PastError> {
        let (reads, until) = (&self.node.inner.reads, Instant::now() + timeout);
        let left = || until.saturating_duration_since(Instant::now());
        let moments = [query.from, query.to.or(Some(PointInTime::Ago(0)))];
        // First, so that the state read next contains everything logged up to this time.
        let now = reads.current_time(&moments, freshness, timeout).await?;
        let ranges = {
            let published = reads.state(freshness, left()).await?;
            self.readable(published.state.access(), &query.keys)?
        };
        self.node.inner.past.top(query, ranges, now, left()).await
    }

    /// Returns the ranges of the selected keys that the client may read.
    fn readable(&self, access: &Access, keys: &TopKeys) -> Result<Vec<KeyRange>, Denied> {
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
        let wanted = match keys {
            TopKeys::Subtree(key) if key.is_top() => Permission::ReadBelow(KeyPath::root()),
            TopKeys::Subtree(key) => Permission::ReadBelow(key.clone()),
            TopKeys::Prefix(prefix) => Permission::ReadRange(KeyRange::with_prefix(prefix)),
        };
        keys.within(&granted).ok_or(Denied { by, wanted })
    }
}
