//! A request to the API, with the connection on which it arrived.

use std::ops::Deref;
use std::sync::Arc;

use hyper::body::{Body as _, Incoming};
use hyper::{HeaderMap, Request};

use super::connection_state::ConnectionState;
use super::headers::Headers;
use super::idempotency::RequestIdUse;

/// A request to the API. It is passed by reference: each function that took it by value would make
/// the future of the request larger by its size.
pub(in crate::api) struct ApiRequest {
    http: Request<Incoming>,
    has_rare_headers: bool,
    /// The body, if it went past hyper (`request_guard`).
    pub(in crate::api) small_body: Option<Vec<u8>>,
    /// The connection, to abort a response that cannot be completed.
    pub(in crate::api) connection: Arc<ConnectionState>,
    /// The use of `X-Request-Id` in writes.
    pub(in crate::api) request_id_use: RequestIdUse,
}

impl ApiRequest {
    #[inline]
    pub(in crate::api) fn new(
        http: Request<Incoming>,
        connection: Arc<ConnectionState>,
        request_id_use: RequestIdUse,
    ) -> Self {
        let has_rare_headers = Headers::of(http.headers()).has_rare;
        let small_body = connection.take_body();
        Self { http, has_rare_headers, small_body, connection, request_id_use }
    }

    /// Returns the headers, for lookups of those that few requests have.
    pub(in crate::api) fn rare_headers(&self) -> Headers<'_> {
        Headers { all: self.http.headers(), has_rare: self.has_rare_headers }
    }

    /// Returns whether the request has any header that few requests have.
    pub(in crate::api) fn has_rare_headers(&self) -> bool {
        self.has_rare_headers
    }

    /// Returns whether the request has a body that was not read.
    pub(in crate::api) fn has_unread_body(&self) -> bool {
        self.small_body.as_ref().is_some_and(|body| !body.is_empty())
            || !self.http.body().is_end_stream()
    }

    /// Takes the map of the headers, and empties it. hyper parses the next request into the map of
    /// the response, so passing it on saves its allocations.
    pub(in crate::api) fn take_header_map(&mut self) -> HeaderMap {
        self.http.headers_mut().clear();
        std::mem::take(self.http.headers_mut())
    }

    pub(in crate::api) fn body_mut(&mut self) -> &mut Incoming {
        self.http.body_mut()
    }
}

impl Deref for ApiRequest {
    type Target = Request<Incoming>;

    fn deref(&self) -> &Request<Incoming> {
        &self.http
    }
}
