//! An HTTP client, and the responses that it reads.

use std::io::{BufRead as _, BufReader, ErrorKind, Read};
use std::time::Duration;

use super::Credentials;

/// The start of a response, or the error.
type HttpResult = Result<ureq::http::Response<ureq::Body>, ureq::Error>;

/// A response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub body: String,
    headers: ureq::http::HeaderMap,
}

impl Reply {
    /// Reads the response to a request.
    ///
    /// # Panics
    ///
    /// If there is none.
    pub(super) fn of(result: HttpResult, request: impl FnOnce() -> String) -> Self {
        Self::read(result).unwrap_or_else(|error| panic!("{}: {error}", request()))
    }

    pub fn read(result: HttpResult) -> Result<Self, ureq::Error> {
        let (parts, mut body) = result?.into_parts();
        let body = body.with_config().limit(1 << 30).read_to_string()?;
        Ok(Self { status: parts.status.as_u16(), headers: parts.headers, body })
    }

    /// The value of a header; empty if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The entry with which the next page begins, without the state before it in `X-Etcd-Next`.
    pub fn next_entry(&self) -> &str {
        let next = self.header("x-etcd-next");
        next.strip_prefix('~')
            .and_then(|rest| rest.split_once('~'))
            .map_or(next, |(_, entry)| entry)
    }

    /// The value of a header as a number.
    pub fn number(&self, name: &str) -> u64 {
        self.header(name).parse().unwrap_or_else(|_| panic!("{name}: {:?}", self.header(name)))
    }
}

/// A streamed response, line by line.
pub struct Lines {
    lines: BufReader<Box<dyn Read + Send>>,
}

impl Lines {
    pub(super) fn of(reply: ureq::http::Response<ureq::Body>) -> Self {
        Self { lines: BufReader::new(Box::new(reply.into_body().into_reader())) }
    }

    /// Whether the stream ends with an error instead of the regular end.
    ///
    /// # Panics
    ///
    /// If it does not end.
    pub fn ends_with_error(mut self) -> bool {
        let ended = self.lines.read_to_end(&mut Vec::new());
        ended.is_err_and(|error| {
            let cut = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
            assert!(cut.contains(&error.kind()), "the stream continues: {error:?}");
            true
        })
    }
}

impl Iterator for Lines {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        let mut line = String::new();
        (self.lines.read_line(&mut line).unwrap() > 0)
            .then(|| line.trim_end_matches('\n').to_owned())
    }
}

/// An HTTP client with a timeout. It returns every status as a response.
pub fn agent(timeout: Duration) -> ureq::Agent {
    config(timeout).build().new_agent()
}

/// The same, with TLS or credentials.
pub fn agent_of(
    timeout: Duration,
    trust: Option<&ureq::tls::TlsConfig>,
    credentials: Option<&Credentials>,
) -> ureq::Agent {
    let config = config(timeout);
    let config = match trust {
        Some(trust) => config.tls_config(trust.clone()),
        None => config,
    };
    let config = match credentials.cloned() {
        Some(Credentials(credentials)) => config.middleware(
            move |mut request: ureq::http::Request<ureq::SendBody<'_>>,
                  next: ureq::middleware::MiddlewareNext<'_>| {
                let field = ureq::http::header::AUTHORIZATION;
                request.headers_mut().insert(field, credentials.parse().unwrap());
                next.handle(request)
            },
        ),
        None => config,
    };
    config.build().new_agent()
}

fn config(timeout: Duration) -> ureq::config::ConfigBuilder<ureq::typestate::AgentScope> {
    let config = ureq::Agent::config_builder().http_status_as_error(false);
    config.timeout_global(Some(timeout))
}
