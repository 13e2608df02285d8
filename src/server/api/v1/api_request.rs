//! A request to the API, with the connection on which it arrived.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::operations::Unavailable;
use hyper::Request;
use hyper::body::Incoming;

use crate::api::transport::body::{self, BodyError, ReadBody};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::slow_readers::PIECE_BYTES;

/// A request to the API. It is passed by reference: each function that took it by value would make
/// the future of the request larger by its size.
pub(in crate::api) struct ApiRequest {
    pub(in crate::api) http: Request<Incoming>,
    pub(in crate::api) connection: Arc<ConnectionState>,
}

impl ApiRequest {
    /// Waits until there is memory for a response of this size, if it is large.
    pub(super) async fn until_room(
        &self,
        bytes: usize,
        timeout: Duration,
    ) -> Result<(), Unavailable> {
        if bytes <= PIECE_BYTES {
            return Ok(());
        }
        tokio::time::timeout(timeout, self.connection.until_room(bytes))
            .await
            .map(drop)
            .map_err(|_| Unavailable::NoMemory)
    }

    /// Reads a body of at most `max` bytes.
    pub(in crate::api) async fn read_body(&mut self, max: usize) -> Result<ReadBody, BodyError> {
        body::read_or_discard(&mut self.http, max, &self.connection).await
    }
}

impl Deref for ApiRequest {
    type Target = Request<Incoming>;

    fn deref(&self) -> &Request<Incoming> {
        &self.http
    }
}
