//! The client's view of the log. Only `root` has it, since it shows every value, those of refusals too.

use std::time::Duration;

use etcd_cluster::reads_and_writes::error::ReadError;
use etcd_projections::Permission;

use super::client::Client;
use super::reads::Freshness;
use crate::past::{LogPage, LogPoint, LogQuery, LogViewError, ProjectionsAt};

impl Client {
    /// Returns a page of the log. The replay itself may take longer than `timeout`.
    pub async fn log_page(
        &self,
        query: &LogQuery,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<LogPage, LogViewError> {
        self.require_root(freshness, timeout).await?;
        let page = self.node.inner.past.log_page(query, timeout).await?;
        // The replay may have taken long.
        self.permit(Permission::Everything).map_err(ReadError::from)?;
        Ok(page)
    }

    /// Returns the projections after a point of a served replay, whose clients may all read everything.
    pub async fn projections_at(
        &self,
        point: LogPoint,
        timeout: Duration,
    ) -> Result<Option<ProjectionsAt>, LogViewError> {
        self.node.inner.past.projections_at(point, timeout).await
    }

    /// Returns whether the machine is a served replay. Requires no permission.
    pub fn is_of_replay(&self) -> bool {
        self.node.is_replay()
    }
}
