//! Looking up the headers of a request.
//!
//! A request is checked for many headers that hardly any has. Each lookup hashes a name, so all
//! names are compared once instead: if there are only ordinary ones, no lookup is needed.

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};

/// Returns whether a header is never looked up with [`Headers::get`].
fn is_ordinary(name: &HeaderName) -> bool {
    matches!(
        *name,
        header::HOST
            | header::USER_AGENT
            | header::ACCEPT
            | header::CONTENT_LENGTH
            | header::CONTENT_TYPE
            | header::ACCEPT_ENCODING
            | header::CONNECTION
    )
}

/// The headers of a request.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct Headers<'r> {
    pub(super) all: &'r HeaderMap,
    /// Whether any of them is not ordinary.
    pub(super) has_rare: bool,
}

impl<'r> Headers<'r> {
    pub(in crate::api) fn of(all: &'r HeaderMap) -> Self {
        Self { all, has_rare: all.keys().any(|name| !is_ordinary(name)) }
    }

    /// Returns the first header with a name, which must not be an ordinary one.
    #[inline]
    pub(in crate::api) fn get(self, name: &HeaderName) -> Option<&'r HeaderValue> {
        debug_assert!(!is_ordinary(name), "{name} would not be found");
        if self.has_rare { self.all.get(name) } else { None }
    }

    /// Returns the host to which the request was sent; empty if it names none.
    pub(in crate::api) fn host(self) -> &'r [u8] {
        // It is nearly always the first header.
        let host = self.all.iter().find(|(name, _)| **name == header::HOST);
        host.map_or(&[], |(_, host)| host.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_headers_are_found_among_ordinary_ones() {
        let mut headers = HeaderMap::new();
        headers.append(header::HOST, HeaderValue::from_static("localhost"));
        assert!(!Headers::of(&headers).has_rare);
        assert_eq!(Headers::of(&headers).host(), b"localhost");
        for origin in ["a", "b"] {
            headers.append(header::ORIGIN, HeaderValue::from_static(origin));
            assert_eq!(Headers::of(&headers).get(&header::ORIGIN).unwrap(), "a");
        }
        assert_eq!(Headers::of(&headers).get(&header::AUTHORIZATION), None);
    }
}
