//! Protection against requests that web pages of other origins make through a user's browser.
//!
//! ```text
//! page of another site ─▶ browser inside the network ─▶ this port
//! its form or script      Origin, Sec-Fetch-Site        a write: 403
//! its own host name,      Host                          any request: 403
//! resolved to this port
//! ```
//!
//! Browsers send forms of any page to any reachable address, and report the origin of the page. So
//! a write from another origin than that of this port is refused (Fetch Standard, *Origin header*;
//! W3C, *Fetch Metadata Request Headers*). `Sec-Fetch-Site: same-origin` proves that the page came
//! from the server to which the request goes, as no page can set it. It takes precedence over
//! `Origin`, since a reverse proxy may replace the `Host` with which the origin is compared.
//!
//! It proves nothing after DNS rebinding: if the name of a page resolves to this machine, the page
//! has the origin of this port. So `Host` is checked first: a port on a loopback address accepts
//! only addresses, `localhost` and configured names. Behind a proxy that replaces `Host`, only the
//! proxy can check it.
//!
//! A gRPC call may name any host, since its clients and their proxies send all kinds of names. It is a POST,
//! to which a browser always adds `Origin`; with that header, the host is checked.
//!
//! Programs other than browsers send none of these headers except `Host`, and are not affected.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;
use std::sync::Arc;

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Method, Request};

use super::transport::error_code::ErrorCode;
use super::v1::problem::Problem;

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// An origin that may use a port of another origin, such as `https://ui.example`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// `*`.
    Any,
    /// A scheme, a host, and a port unless it is the default; in lower case.
    One(Arc<str>),
}

/// The text is not an origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an origin like https://ui.example or http://localhost:8080, or * for all")]
pub struct InvalidOrigin;

impl FromStr for Origin {
    type Err = InvalidOrigin;

    fn from_str(text: &str) -> Result<Self, InvalidOrigin> {
        if text == "*" {
            return Ok(Self::Any);
        }
        let (scheme, host) = text.split_once("://").ok_or(InvalidOrigin)?;
        let is_graphic = |part: &str| part.bytes().all(|byte| byte.is_ascii_graphic());
        let fits = !scheme.is_empty() && !host.is_empty() && !host.contains(['/', '?', '#', '@']);
        let origin = Self::One(Arc::from(text.to_ascii_lowercase()));
        (fits && is_graphic(text)).then_some(origin).ok_or(InvalidOrigin)
    }
}

/// The rules for web pages that use a port.
#[derive(Clone, Debug, Default)]
pub(crate) struct SameOrigin {
    /// The allowed origins.
    origins: Arc<[Origin]>,
    /// The allowed host names, besides addresses and `localhost`; `None` allows any.
    hosts: Option<Arc<[String]>>,
}

impl SameOrigin {
    /// Creates the rules of a port from its allowed origins and host names. Unless it is on a
    /// loopback address, a port without configured names accepts any.
    pub(crate) fn new(origins: Vec<Origin>, hosts: Vec<String>, is_loopback: bool) -> Self {
        let hosts = (is_loopback || !hosts.is_empty()).then(|| hosts.into());
        Self { origins: origins.into(), hosts }
    }

    /// Checks the headers of a request. Returns the allowed origin that may read the response, if
    /// there is one.
    ///
    /// # Errors
    ///
    /// If the host is not allowed, or a page of another origin tries to write.
    pub(in crate::api) fn check<B>(
        &self,
        request: &Request<B>,
    ) -> Result<Option<HeaderValue>, Problem> {
        let host = host_of(request);
        if !self.allows_host(host) {
            return Err(wrong_host(&String::from_utf8_lossy(host)));
        }
        self.check_origin(request)
    }

    /// As [`Self::check`], for a gRPC call.
    pub(in crate::api) fn check_call<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        let is_of_page = request.headers().contains_key(header::ORIGIN);
        if is_of_page { self.check(request) } else { self.check_origin(request) }.map(drop)
    }

    fn check_origin<B>(&self, request: &Request<B>) -> Result<Option<HeaderValue>, Problem> {
        let (headers, host) = (request.headers(), host_of(request));
        let (origin, site) = (headers.get(header::ORIGIN), headers.get(&SEC_FETCH_SITE));
        let is_own = match site.map(HeaderValue::as_bytes) {
            Some(b"same-origin") => true,
            Some(b"none") | None => {
                origin.is_none_or(|origin| is_same_host(origin.as_bytes(), host))
            }
            Some(_) => false,
        };
        if is_own {
            return Ok(None);
        }
        match origin.filter(|origin| self.allows_origin(origin.as_bytes())) {
            // A clone would keep hyper's whole buffer in memory while a watch waits.
            Some(origin) => Ok(HeaderValue::from_bytes(origin.as_bytes()).ok()),
            None if is_read(request.method()) => Ok(None),
            None => Err(cross_site()),
        }
    }

    /// Returns whether a `Host` header is allowed.
    fn allows_host(&self, host: &[u8]) -> bool {
        let Some(names) = &self.hosts else { return true };
        // Browsers always send a host.
        host.is_empty()
            || std::str::from_utf8(host).map(host_name).is_ok_and(|name| {
                is_address(name)
                    || name.eq_ignore_ascii_case("localhost")
                    || names.iter().any(|known| name.eq_ignore_ascii_case(known))
            })
    }

    fn allows_origin(&self, origin: &[u8]) -> bool {
        self.origins.iter().any(|allowed| match allowed {
            Origin::Any => true,
            Origin::One(allowed) => origin.eq_ignore_ascii_case(allowed.as_bytes()),
        })
    }
}

fn host_of<B>(request: &Request<B>) -> &[u8] {
    request.headers().get(header::HOST).map_or(b"", HeaderValue::as_bytes)
}

fn cross_site() -> Problem {
    Problem::new(ErrorCode::CrossSite, "cross-site request refused")
}

fn wrong_host(host: &str) -> Problem {
    let text = format!("host not allowed: {host}; add it to --allowed-hosts");
    Problem::new(ErrorCode::CrossSite, text)
}

/// Returns whether a request is a CORS preflight.
pub(in crate::api) fn is_preflight<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS
        && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// Returns whether the method only reads. Without permission, a page cannot read the response.
fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Returns whether an origin has the host to which the request was sent. The scheme is ignored,
/// since a port supports only one.
fn is_same_host(origin: &[u8], host: &[u8]) -> bool {
    let at = [&b"http://"[..], b"https://"].iter().find_map(|scheme| origin.strip_prefix(*scheme));
    at.is_some_and(|at| at.eq_ignore_ascii_case(host))
}

/// Returns the host without its port.
fn host_name(host: &str) -> &str {
    let name = host.trim_end_matches(|letter: char| letter.is_ascii_digit());
    name.strip_suffix(':').unwrap_or(host)
}

/// Returns whether a host is an IP address. IPv6 addresses are in brackets.
fn is_address(host: &str) -> bool {
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    match bracketed {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.parse::<Ipv4Addr>().is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: Method, headers: &[(&str, &str)]) -> Request<()> {
        let request = Request::builder().method(method).uri("/v1/keys/a");
        let with = |request: hyper::http::request::Builder, (name, value): &(&str, &str)| {
            request.header(*name, *value)
        };
        headers.iter().fold(request, with).body(()).unwrap()
    }

    #[test]
    fn write_of_another_page_is_refused() {
        let rules = SameOrigin::new(vec!["http://UI.example:8080".parse().unwrap()], vec![], true);
        let host = ("host", "127.0.0.1:4001");
        let checked = |headers: &[(&str, &str)]| {
            let headers: Vec<_> = std::iter::once(host).chain(headers.iter().copied()).collect();
            rules.check(&request(Method::POST, &headers))
        };
        for own in [
            &[][..],
            &[("origin", "http://127.0.0.1:4001")],
            &[("origin", "https://127.0.0.1:4001"), ("sec-fetch-site", "same-origin")],
            &[("sec-fetch-site", "none")],
            &[("sec-fetch-site", "none"), ("origin", "http://127.0.0.1:4001")],
            // Behind a proxy that replaces `Host`.
            &[("origin", "https://etcd.example"), ("sec-fetch-site", "same-origin")],
        ] {
            assert_eq!(checked(own), Ok(None), "{own:?}");
        }
        for foreign in [
            &[("origin", "http://127.0.0.1:4002")][..],
            &[("origin", "http://evil.example"), ("sec-fetch-site", "none")],
            &[("origin", "http://evil.example"), ("sec-fetch-site", "Same-Origin")],
            &[("origin", "null")],
            &[("origin", "")],
            &[("sec-fetch-site", "same-site")],
            &[("sec-fetch-site", "cross-site"), ("origin", "http://127.0.0.1:4001")],
        ] {
            assert_eq!(checked(foreign), Err(cross_site()), "{foreign:?}");
        }
        let ui = [("origin", "http://ui.example:8080"), ("sec-fetch-site", "cross-site")];
        assert_eq!(checked(&ui), Ok(Some(HeaderValue::from_static("http://ui.example:8080"))));
    }

    /// After DNS rebinding, browsers report the same origin.
    #[test]
    fn same_origin_does_not_override_host_check() {
        let names = vec!["node1.example".to_owned()];
        let (host, origin) = ("evil.example:4001", "http://evil.example:4001");
        let page = [("host", host), ("origin", origin), ("sec-fetch-site", "same-origin")];
        for rules in [
            SameOrigin::new(vec![], vec![], true),
            SameOrigin::new(vec![], names.clone(), true),
            SameOrigin::new(vec![], names, false),
        ] {
            for method in [Method::GET, Method::POST] {
                let refused = rules.check(&request(method, &page));
                assert_eq!(refused, Err(wrong_host(host)));
            }
        }
    }

    #[test]
    fn reads_of_other_origins_are_allowed() {
        let evil = [("host", "localhost:4001"), ("origin", "http://evil.example")];
        let rules = SameOrigin::new(vec![], vec![], true);
        for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
            assert_eq!(rules.check(&request(method, &evil)), Ok(None));
        }
        let rules = SameOrigin::new(vec![Origin::Any], vec![], true);
        let allowed_origin = Some(HeaderValue::from_static("http://evil.example"));
        assert_eq!(rules.check(&request(Method::GET, &evil)), Ok(allowed_origin));
    }

    #[test]
    fn loopback_port_accepts_only_known_hosts() {
        let named = vec!["Node1.example".to_owned()];
        let (loopback, known) = (SameOrigin::new(vec![], vec![], true), |is_loopback| {
            SameOrigin::new(vec![], named.clone(), is_loopback)
        });
        let is_let_in = |rules: &SameOrigin, host| {
            rules.check(&request(Method::GET, &[("host", host)])).is_ok()
        };
        for host in ["127.0.0.1:4001", "10.0.0.1", "[::1]:4001", "[::1]", "LOCALHOST:1", ""] {
            assert!(is_let_in(&loopback, host) && is_let_in(&known(false), host), "{host}");
        }
        for host in ["evil.example:4001", "localhost.evil.example", "127.0.0.1.evil", "::1", "[x]"]
        {
            let refused = loopback.check(&request(Method::GET, &[("host", host)]));
            assert_eq!(refused, Err(wrong_host(host)));
            assert!(!is_let_in(&known(true), host) && !is_let_in(&known(false), host), "{host}");
            assert!(is_let_in(&SameOrigin::default(), host), "{host}");
        }
        assert!(is_let_in(&known(true), "node1.EXAMPLE:4001"));
    }

    #[test]
    fn origin_has_no_path() {
        for text in ["http://a", "https://a.example:8443", "*", "app://x"] {
            assert!(text.parse::<Origin>().is_ok(), "{text}");
        }
        for text in ["", "a.example", "http://", "http://a/", "http://a/x", "http://a b", "null"] {
            assert_eq!(text.parse::<Origin>(), Err(InvalidOrigin), "{text}");
        }
    }
}
