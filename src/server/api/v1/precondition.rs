//! The headers that make a request conditional (RFC 9110, section 13.1) or a write partial (14.5).
//!
//! ```text
//! If-Match: *           holds if the key exists
//! If-None-Match: *      holds if it does not
//! If-Match: "x"         never holds: no response has an entity tag
//! If-None-Match: "x"    always holds
//! ```
//!
//! No response has a modification date either, so `If-Modified-Since` and `If-Unmodified-Since` must
//! be ignored (13.1.3, 13.1.4). `Range` and `If-Range` may be (14.2).
//!
//! With `If-None-Match: *` and an existing key, a read gets 304, and every write 412. Watches ignore these headers,
//! and an undo refuses them.
//!
//! Not here: how the log decides a precondition (`v1::conditional`).

use hyper::header::{self, HeaderMap, HeaderName};

use super::api_request::ApiRequest;
use super::problem::Problem;
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

const PARTIAL: &str = "Content-Range is not supported: send the whole value (curl without -C)";

const MALFORMED: &str = "If-None-Match must be * or quoted entity tags";

/// What a write requires of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Precondition {
    /// The key exists.
    Exists,
    /// The key does not exist.
    Absent,
    /// No key meets it.
    Unsatisfiable,
}

/// The value of `If-Match` or `If-None-Match`. Of several lines, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Tags,
    Any,
    Malformed,
}

impl Precondition {
    /// Returns the precondition of a write, if it has one.
    ///
    /// # Errors
    ///
    /// If the body is only a part of a value, or if a condition could be misunderstood.
    pub(in crate::api) fn of_write(request: &ApiRequest) -> Result<Option<Self>, Problem> {
        let headers = request.headers();
        if headers.contains_key(header::CONTENT_RANGE) {
            return Err(Problem::invalid(PARTIAL));
        }
        let (one, none) = (header::IF_MATCH, header::IF_NONE_MATCH);
        Ok(match (Match::of(headers, one), Match::of(headers, none)) {
            (_, Some(Match::Malformed)) => return Err(Problem::invalid(MALFORMED)),
            (None, None | Some(Match::Tags)) => None,
            (None, Some(Match::Any)) => Some(Self::Absent),
            (Some(Match::Any), None | Some(Match::Tags)) => Some(Self::Exists),
            (Some(_), _) => Some(Self::Unsatisfiable),
        })
    }

    /// Returns the problem of a request whose precondition does not hold.
    pub(in crate::api) fn failed(self) -> Problem {
        let text = match self {
            Self::Exists => "precondition failed: the key does not exist",
            Self::Absent => "precondition failed: the key exists",
            Self::Unsatisfiable => {
                "precondition failed: there are no ETags; use prevValue=, or * in one header"
            }
        };
        Problem::new(ErrorCode::PreconditionFailed, text)
    }
}

impl Match {
    fn of(headers: &HeaderMap, name: HeaderName) -> Option<Self> {
        let lines =
            headers.get_all(name).into_iter().map(|line| match line.as_bytes().trim_ascii() {
                b"*" => Self::Any,
                [b'"', .., b'"'] | [b'W', b'/', b'"', .., b'"'] => Self::Tags,
                _ => Self::Malformed,
            });
        lines.max()
    }
}

/// Refuses a precondition in a write that is not about one key, and so cannot decide it.
pub(in crate::api) fn refuse_precondition(request: &ApiRequest) -> Result<(), Problem> {
    match Precondition::of_write(request)? {
        None => Ok(()),
        Some(Precondition::Unsatisfiable) => Err(Precondition::Unsatisfiable.failed()),
        Some(Precondition::Exists | Precondition::Absent) => Err(Problem::invalid(
            "If-Match and If-None-Match are for /v1/keys and /v1/testAndSet; an undo has if_index=",
        )),
    }
}

/// Applies the preconditions of a read to its response. They do not change an error (13.2.1).
pub(in crate::api) fn conditional_response(response: Response, headers: &HeaderMap) -> Response {
    if !response.is_ok() {
        return response;
    }
    match (Match::of(headers, header::IF_MATCH), Match::of(headers, header::IF_NONE_MATCH)) {
        (Some(Match::Tags | Match::Malformed), _) => {
            response.replaced_by(Precondition::Unsatisfiable.failed().into_response())
        }
        (_, Some(Match::Any)) => response.not_modified(),
        _ => response,
    }
}
