//! The response to a request.

use std::time::Duration;

use bytes::Bytes;
use etcd_log::ClusterId;
use hyper::StatusCode;
use hyper::header::HeaderMap;

use crate::error::ClientError;
use crate::lines::{Lines, Unread};

/// The maximum length of an error message, in bytes.
const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// A response with any status.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body; empty if it is [streamed](crate::Request::streamed).
    pub body: Bytes,
    /// The URL of the machine.
    pub url: String,
    pub(crate) unread: Option<Unread>,
}

impl Response {
    /// Returns whether the request succeeded.
    pub fn is_ok(&self) -> bool {
        self.status.is_success()
    }

    /// Returns the response if the request succeeded.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] otherwise.
    pub fn check(self) -> Result<Self, ClientError> {
        if self.is_ok() {
            return Ok(self);
        }
        Err(ClientError::Refused { message: self.message(), url: self.url, status: self.status })
    }

    /// Returns the value of a header; empty if it is absent or not text.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the code of an error, such as `key-exists`; empty if it has none.
    pub fn code(&self) -> &str {
        let code = self.header("x-etcd-error");
        // A proxy sends no code.
        if code.is_empty() && self.status == StatusCode::GATEWAY_TIMEOUT {
            return "outcome-unknown";
        }
        code
    }

    /// Returns the body of an error as one line of at most 4 KiB, with control characters escaped.
    pub fn message(&self) -> String {
        let text = self.body.trim_ascii_end();
        let text = String::from_utf8_lossy(&text[..text.len().min(MAX_MESSAGE_BYTES)]);
        let mut message = String::new();
        for character in text.chars() {
            match character {
                '\\' | '"' | '\'' => message.push(character),
                _ => message.extend(character.escape_debug()),
            }
        }
        message
    }

    /// Returns the id of the cluster; `None` if another server has responded, or a machine that is
    /// starting or overloaded.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.header("x-etcd-cluster-id").parse().ok()
    }

    /// Returns how long the machine asks to wait before the next attempt.
    pub fn retry_after(&self) -> Option<Duration> {
        self.header("retry-after").parse().ok().map(Duration::from_secs)
    }

    /// Returns the body for reading in parts, whether it is streamed or not.
    pub fn into_lines(self) -> Lines {
        let cluster = self.cluster().unwrap_or_default();
        Lines::new(self.url, cluster, self.body, self.unread)
    }

    /// Returns whether another machine may succeed, or this one later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT)
    }

    /// Returns whether a health check fails for the data limit.
    pub(crate) fn reports_data_limit(&self) -> bool {
        self.header("x-etcd-condition") == "data-limit-reached"
    }

    /// Rejects the response of a server that is not a machine.
    pub(crate) fn of_machine(self) -> Result<Self, ClientError> {
        if self.cluster().is_some() || self.is_temporary() {
            return Ok(self);
        }
        if self.code() == "tls-required" {
            return Err(ClientError::RequiresTls(self.url));
        }
        Err(ClientError::NoMachine { url: self.url, status: self.status })
    }
}
