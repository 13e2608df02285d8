//! A revert on a mirror, which only plans it. The client writes it to the source.

use std::sync::Arc;
use std::time::Duration;

use etcd_projections::Permission;

use super::client::Client;
use super::reads::Freshness;
use crate::past::{PastError, Preview, RevertQuery};

/// How long a plan waits for the changes that the source has.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(8);

impl Client {
    /// Returns the URLs of the source, if this is a mirror. Fails there unless the client may read the keys.
    pub(crate) fn source_to_revert(
        &self,
        query: &RevertQuery,
    ) -> Result<Option<Arc<str>>, PastError> {
        let urls = self.node.current().state.tree().mirror().map(|it| Arc::clone(&it.source.urls));
        if urls.is_some() {
            for root in query.keys.roots() {
                self.permit(Permission::ReadBelow(root))?;
            }
        }
        Ok(urls)
    }

    /// Returns the preview of a revert once the mirror has the current revision of its source, or has diverged.
    pub(crate) async fn preview_for_source(
        &self,
        query: RevertQuery,
        timeout: Duration,
    ) -> Result<Preview, PastError> {
        let reached = self.reach_source(Freshness::Linearizable, timeout.min(SOURCE_TIMEOUT)).await;
        if self.node.current().state.tree().mirror().is_none_or(|it| it.diverged.is_none()) {
            reached?;
        }
        self.preview_revert(query, timeout).await
    }
}
