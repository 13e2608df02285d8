//! The plans of undos. A mirror only makes these, and the client writes them to its source.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::reads_and_writes::Unavailable;
use etcd_log::KeyPath;
use etcd_projections::Permission;

use super::client::Client;
use super::reads::Freshness;
use crate::past::{PastError, Preview, SourceKeys, UndoQuery};

/// How long a plan waits for the changes that the source has.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(8);

impl Client {
    /// Returns the URLs of the source, if this is a mirror. Fails there unless the client may read the keys.
    pub fn source_to_undo(&self, query: &UndoQuery) -> Result<Option<Arc<str>>, PastError> {
        let urls = self.node.current().state.tree().mirror().map(|it| Arc::clone(&it.source.urls));
        if urls.is_some() {
            for root in query.keys.roots() {
                self.permit(Permission::ReadBelow(root))?;
            }
        }
        Ok(urls)
    }

    /// Returns the plan of an undo. A mirror that no longer follows reads the keys of its source first.
    pub async fn plan_undo(
        &self,
        query: UndoQuery,
        timeout: Duration,
    ) -> Result<Preview, PastError> {
        let reached = self.reach_source(Freshness::Linearizable, timeout.min(SOURCE_TIMEOUT)).await;
        let Err(unreached) = reached else {
            return self.preview_against(None, query, timeout).await;
        };
        let recorder = self.node.inner.recorder.get().ok_or(unreached)?;
        // It costs etcd as much as reading them.
        self.permit(Permission::ReadBelow(KeyPath::top())).map_err(|_| unreached)?;
        let read = tokio::time::timeout(timeout, Box::pin(recorder.read_source())).await;
        let source = read.map_err(|_| Unavailable::SourceNotReached)??;
        self.preview_against(Some(Arc::new(source)), query, timeout).await
    }

    /// Plans for the current keys, or for those of a source.
    async fn preview_against(
        &self,
        source: Option<Arc<SourceKeys>>,
        query: UndoQuery,
        timeout: Duration,
    ) -> Result<Preview, PastError> {
        // A pattern needs its whole directory. Otherwise a refusal would reveal which keys match.
        let mut required = query.keys.roots().into_iter().map(Permission::ReadBelow);
        let first = required.next().unwrap_or(Permission::Everything);
        let moments = query.undone.points();
        let (_, now, left) =
            self.permit_at(first, &moments, Freshness::Linearizable, timeout).await?;
        required.try_for_each(|other| self.permit(other).map(drop))?;

        let basis = query.undo.basis;
        // The undo of a mirror is written to its source, with the permissions and the limits of that.
        let is_written_here = !self.node.summary().is_mirror;
        let limits = is_written_here.then_some(&self.node.inner.data_limits);
        let mut preview =
            self.node.inner.past.preview_undo(query, source, limits, now, left).await?;
        if is_written_here && let Err(denied) = self.permit(Permission::Everything) {
            preview.refusal = Some(denied.into());
        }

        for registry in &preview.review.registries {
            self.permit(Permission::ReadBelow(registry.clone()))?;
        }
        basis.check(preview.id)?;
        Ok(preview)
    }
}
