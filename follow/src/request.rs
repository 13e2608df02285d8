//! A request, with its timeout and the rule for retries.

use std::fmt::{self, Display};
use std::time::Duration;

use bytes::Bytes;
use etcd_log::KeyPath;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// The characters that are encoded in paths, queries and forms.
const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The routes whose writes take effect only once with an `Idempotency-Key`.
const ROUTES_WITH_KEYS: [&str; 3] = ["/v1/keys", "/v1/testAndSet", "/v1/undo"];

/// The maximum length of a response, or of a line in one, by default.
pub(crate) const MAX_RESPONSE_BYTES: usize = 192 << 20;

/// A request for a [`Client`](crate::Client).
///
/// Every method but GET and HEAD is a write. If the outcome of a write is unknown, the client sends
/// it again only if that is safe: it changes keys, and so gets an `Idempotency-Key`, or it is declared
/// [idempotent](Self::idempotent).
#[derive(Clone)]
pub struct Request {
    pub(crate) method: Method,
    /// The path with the query.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) timeout: Duration,
    pub(crate) retry_for: Duration,
    pub(crate) max_bytes: usize,
    pub(crate) is_idempotent: bool,
    pub(crate) is_streamed: bool,
}

impl Request {
    /// Creates a request. The path is sent as it is, and may contain a query.
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            is_idempotent: matches!(method, Method::GET | Method::HEAD),
            method,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout: Duration::from_secs(8),
            retry_for: Duration::from_secs(10),
            max_bytes: MAX_RESPONSE_BYTES,
            is_streamed: false,
        }
    }

    /// Creates a request for a key, below a route such as `/v1/keys`. A key that no path names is
    /// sent as `exact=`.
    pub fn for_key(method: Method, route: &str, key: &KeyPath) -> Self {
        if !key.is_clean() {
            return Self::new(method, format!("{route}/")).query("exact", key);
        }
        Self::new(method, format!("{route}{}", percent_encode(key.escaped().as_bytes(), ENCODED)))
    }

    /// Creates a read of all keys that begin with these bytes. An empty prefix is the subtree of all keys, for
    /// which a listing or a history needs `recursive=true`.
    pub fn for_prefix(method: Method, route: &str, prefix: &KeyPath) -> Self {
        if prefix.is_top() {
            return Self::for_key(method, route, prefix);
        }
        Self::new(method, format!("{route}/")).query("prefix", prefix)
    }

    /// Adds a field to the query.
    pub fn query(self, name: &str, value: impl Display) -> Self {
        self.query_bytes(name, value.to_string().as_bytes())
    }

    /// Adds a field to the query if it has a value.
    pub fn query_some(self, name: &str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |request, value| request.query(name, value))
    }

    /// Adds a field with any bytes to the query.
    pub fn query_bytes(mut self, name: &str, value: &[u8]) -> Self {
        let separator = if self.path.contains('?') { "&" } else { "?" };
        self.path.extend([separator, name, "="].into_iter().chain(percent_encode(value, ENCODED)));
        self
    }

    /// Adds a field to the body, which is a form.
    pub fn form(mut self, name: &str, value: impl Display) -> Self {
        let (value, mut form) = (value.to_string(), Vec::from(std::mem::take(&mut self.body)));
        let separator = if form.is_empty() { "" } else { "&" };
        let encoded = percent_encode(value.as_bytes(), ENCODED);
        form.extend([separator, name, "="].into_iter().chain(encoded).flat_map(str::bytes));
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        self.body(form).header(CONTENT_TYPE, kind)
    }

    /// Adds a field to the form if it has a value.
    pub fn form_some(self, name: &str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |request, value| request.form(name, value))
    }

    /// Sets the body: a value for `raw=true`, or JSON for the gateway of etcd v3.
    pub fn body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Returns the length of the body, in bytes.
    pub fn body_len(&self) -> usize {
        self.body.len()
    }

    /// Sets a header.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Sets the timeout for the response of each machine. The default of 8 seconds is longer than the
    /// default `timeout=` of a machine, so that its own error arrives. It begins again with each 4 kB of the response.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets how long the request is retried while the machines are unavailable, or the outcome of a
    /// write is unknown. The default of 10 seconds is enough for an election or a restart. With zero,
    /// each machine is tried once.
    pub fn retry_for(self, retry_for: Duration) -> Self {
        Self { retry_for, ..self }
    }

    /// Sets the maximum length of a response that is not streamed. The default is 192 MiB.
    pub fn max_bytes(self, max_bytes: usize) -> Self {
        Self { max_bytes, ..self }
    }

    /// Declares that it does no harm if this write takes effect twice.
    pub fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }

    /// Leaves the body of a response with the status 200 unread, for
    /// [`Response::into_lines`](crate::Response::into_lines). It may then have any length, and takes
    /// the connection with it. The timeout applies to each of its parts.
    pub fn streamed(self) -> Self {
        Self { is_streamed: true, ..self }
    }

    pub(crate) fn is_write(&self) -> bool {
        let is_preview = self.path.split_once('?').is_some_and(|(route, query)| {
            route.starts_with("/v1/undo") && query.split('&').any(|field| field == "dry_run=true")
        });
        !is_preview && !matches!(self.method, Method::GET | Method::HEAD)
    }

    /// Adds an `Idempotency-Key` if the request takes one, and has none.
    pub(crate) fn with_idempotency_key(mut self) -> Self {
        if self.is_write() && ROUTES_WITH_KEYS.iter().any(|route| self.path.starts_with(route)) {
            let random = || getrandom::u64().expect("the operating system gives random numbers");
            self.headers.entry("idempotency-key").or_insert_with(|| random().into());
            self.is_idempotent = true;
        }
        self
    }
}

impl fmt::Debug for Request {
    /// Omits the headers and the body, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Request({} {})", self.method, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_fields_are_encoded() {
        let request =
            |key| Request::for_key(Method::PUT, "/v1/keys", &KeyPath::exact(key).unwrap());
        let set = request("/a b").query("ttl", 5).query_some("at", None::<u8>).query("x", "&");
        assert_eq!(set.path, "/v1/keys/a%20b?ttl=5&x=%26");
        assert_eq!(request("a?").query("ttl", 5).path, "/v1/keys/?exact=a%3F&ttl=5");
        assert_eq!(request("/a").form("value", "1+1").form("ttl", 5).body, "value=1%2B1&ttl=5");
    }

    #[test]
    fn empty_prefix_means_all_keys() {
        let path = |prefix: KeyPath| Request::for_prefix(Method::GET, "/v1/watch", &prefix).path;
        assert_eq!(path(KeyPath::exact("a").unwrap()), "/v1/watch/?prefix=a");
        assert_eq!(path(KeyPath::top()), "/v1/watch/?exact=");
    }
}
