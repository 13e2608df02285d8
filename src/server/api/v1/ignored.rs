//! The fields of a read that have no effect, which its response names in `X-Etcd-Ignored`.
//!
//! ```text
//! GET /v1/history/?user=bob&children=true     x-etcd-ignored: children, user
//! ```
//!
//! A write refuses such fields. A read cannot, since clients of the first etcd send them. But one
//! that looks like a filter must not go unnoticed, and one that names a position is refused.
//!
//! A position that the client resumes from replaces the one that it began with. That one is only ignored, since
//! `EventSource` repeats its first URL.

use etcd_base::util::scope::Scope;
use hyper::Request;
use hyper::header::HeaderValue;

use super::api_request::ApiRequest;
use super::problem::Problem;
use super::request::{Fields, key};
use super::split;
use super::stream::StreamFormat;

/// Returns the ignored fields of a GET or HEAD, other than a watch. These do not use a body.
pub(super) fn of_read<B>(
    request: &Request<B>,
    has_body: bool,
) -> Result<Option<HeaderValue>, Problem> {
    let (route, path) = split(request.uri().path());
    let query = request.uri().query().unwrap_or_default();
    // Most queries have one field at most, and need not be parsed again.
    let only = query.split_once('=').filter(|(_, value)| !value.contains('&'));
    let is_used =
        query.is_empty() || only.is_some_and(|(name, _)| fields_of(route).contains(&name));
    if is_used && !has_body {
        return Ok(None);
    }
    let fields = Fields::of_query(request);
    let is_prefix = matches!(route, "/v1/keys" | "/v1/history" | "/v1/diff")
        && key(path).is_ok_and(|path| fields.reads_prefix(&path));
    let is_subtree = route == "/v1/keys" && (is_set(&fields, "recursive") || is_prefix);
    let is_sse = StreamFormat::is_requested_by(request);
    let streams = is_subtree && (is_sse || is_set(&fields, "stream"));
    let has_last_event_id = request.headers().contains_key("last-event-id");
    let resumes = streams && (has_last_event_id || fields.has("after"));
    let searches = is_subtree && !resumes && !is_set(&fields, "children");
    let has_effect = |name: &str| match name {
        "prefix" if is_prefix => true,
        "children" | "stream" => is_subtree,
        "leases" => is_subtree && !resumes,
        "match" => searches,
        "ignore_case" => searches && fields.has("match"),
        "action" => streams,
        "bookmarks" => streams && !is_sse,
        "after" if route == "/v1/keys" => streams && !has_last_event_id,
        "cluster" | "caught_up" => resumes,
        "stale" | "min_index" if resumes => false,
        name => fields_of(route).contains(&name),
    };
    fields.refuse_misplaced(|name| {
        fields_of(route).contains(&name) || (name == "after" && streams)
    })?;
    Ok(fields.ignored(has_effect, has_body))
}

/// Refuses a GET or HEAD that names a position in its unused body.
pub(super) async fn check_body(request: &mut ApiRequest) -> Result<(), Problem> {
    let fields = Fields::of_body(request).await?;
    let Some(name) = fields.positions().next() else { return Ok(()) };
    Err(Problem::invalid(format!("a read takes no {name}= in its body; send it in the query")))
}

/// Returns the ignored fields of a watch of a scope.
pub(super) fn of_watch<B>(
    request: &Request<B>,
    fields: &Fields,
    scope: &Scope,
) -> Result<Option<HeaderValue>, Problem> {
    fields.refuse_misplaced(|name| matches!(name, "index" | "after"))?;
    let has_last_event_id = || request.headers().contains_key("last-event-id");
    let has_effect = |name: &str| match name {
        "exact" | "children" | "action" | "stream" | "timeout" | "cluster" => true,
        "caught_up" => is_set(fields, "stream") || StreamFormat::is_requested_by(request),
        "prefix" => scope.is_prefix(),
        "after" => !has_last_event_id(),
        "index" => !fields.has("after") && !has_last_event_id(),
        "bookmarks" => is_set(fields, "stream") && !StreamFormat::is_requested_by(request),
        _ => false,
    };
    Ok(fields.ignored(has_effect, false))
}

/// Returns the fields that have an effect on a route without any other field.
fn fields_of(route: &str) -> &'static [&'static str] {
    match route {
        "/v1/commits" | "/v1/feed" => &["after", "start", "prefix", "timeout"],
        "/v1/log" => {
            &["before", "after", "limit", "prefix", "by", "result", "stale", "min_index", "timeout"]
        }
        "/v1/state" => &["at", "stale", "min_index", "timeout"],
        "/v1/keys" => {
            &["stale", "raw", "exact", "recursive", "at", "limit", "start", "min_index", "timeout"]
        }
        "/v1/list" => &["exact", "at", "limit", "start", "stale", "min_index", "timeout"],
        "/v1/history" => &[
            "exact",
            "recursive",
            "from",
            "to",
            "by",
            "reverse",
            "pattern",
            "detail",
            "limit",
            "stale",
            "min_index",
            "timeout",
        ],
        "/v1/diff" => &["exact", "from", "to", "stale", "min_index", "timeout"],
        "/v1/timeline" => &["prefix", "exact", "limit", "stale", "min_index", "timeout"],
        "/v1/top" => &[
            "exact",
            "prefix",
            "from",
            "to",
            "limit",
            "sort",
            "depth",
            "stale",
            "min_index",
            "timeout",
        ],
        "/v1/pulse" => &["prefix", "exact", "timeout"],
        "/v1/quotas" => &["stale", "min_index", "timeout"],
        "/v1/mirror" | "/v1/retention" => &["timeout"],
        "/v1/machines" => &["detail", "verbose", "timeout"],
        _ if route.starts_with("/readyz") => &["exclude", "verbose", "timeout"],
        "/health" => &["timeout", "exclude", "serializable"],
        _ => &[],
    }
}

fn is_set(fields: &Fields, flag: &str) -> bool {
    fields.flag(flag) == Ok(true)
}
