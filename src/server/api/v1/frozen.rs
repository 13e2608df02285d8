//! Read-only access to a state of the past, with the same responses as the regular API.
//!
//! ```text
//! GET /v1/keys/K, /v1/list/P, /v1/machines, /version     as in the regular API
//! GET, POST /v1/watch/P                                  the events up to that state
//! writes                                                 405
//! ```

use etcd_base::util::blocking::busy;
use etcd_base::util::scope::Scope;
use etcd_machine::operations::{PointInTime, TreeView, View};
use etcd_projections::State;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Method, Request};

use super::listing::{Listing, ListingKind, Selection};
use super::precondition::conditional_response;
use super::problem::Problem;
use super::request::{self, Fields};
use super::stream::StreamFormat;
use super::{admin, below, frozen_watch, ignored};
use crate::api::same_origin::SameOrigin;
use crate::api::transport::response::{Body, Response};

/// Responds to a request from a fixed state.
pub async fn respond(state: &State, mut request: Request<Incoming>) -> hyper::Response<Body> {
    let mut response = route(state, &mut request).await.unwrap_or_else(Problem::into_response);
    response.label_json_lines(request.headers());
    response.sent_at(state.position(), None).into_http_of(Some(&cluster(state)))
}

async fn route(state: &State, request: &mut Request<Incoming>) -> Result<Response, Problem> {
    // This is a local tool: only loopback host names, and no web pages of other origins.
    SameOrigin::new(Vec::new(), Vec::new(), true).check(request)?;

    if let Some(path) = below(request.uri().path(), "/v1/watch") {
        let key = request::key(path)?;
        return frozen_watch::watch(state, key, request).await;
    }
    let response = busy(true, || handle(state, request))?;
    let ignored = ignored::of_read(request, false);
    Ok(conditional_response(response, request.headers()).with_ignored(ignored))
}

/// Returns the cluster id of a state, or an empty header value if it has none yet.
fn cluster(state: &State) -> HeaderValue {
    let text = state.cluster().map(|cluster| cluster.to_string()).unwrap_or_default();
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
}

fn handle<B>(state: &State, request: &Request<B>) -> Result<Response, Problem> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(Problem::method("GET, HEAD"));
    }
    let (path, fields) = (request.uri().path(), Fields::of_query(request));
    match fields.point_in_time("at", "At")? {
        Some(PointInTime::Index(index)) if index == state.position().index => {}
        Some(PointInTime::Revision(revision)) if revision == state.tree().revision() => {}
        Some(_) => return Err(Problem::invalid("At And A Replayed State Cannot Be Combined")),
        None => {}
    }
    if fields.flag("stream")? {
        return Err(Problem::invalid("Stream And A Replayed State Cannot Be Combined"));
    }
    let view = View::of(state);
    if let Some(path) = below(path, "/v1/keys") {
        let format = StreamFormat::Lines { bookmarks: false };
        let scope = fields.scope(request::key(path)?)?;
        let is_deep = fields.flag("recursive")? || scope.is_prefix();
        let subtree = ListingKind::Subtree { children: fields.flag("children")?, format };
        let kind = if is_deep { subtree } else { ListingKind::Children { raw: fields.raw()? } };
        return Ok(read(view, &scope, kind, &fields)?.with_prefix(scope.is_prefix()));
    }
    if let Some(path) = below(path, "/v1/list") {
        let scope = Scope::Subtree(fields.exact_or(request::key(path)?)?);
        return read(view, &scope, ListingKind::Names, &fields);
    }
    match path {
        "/v1/machines" => {
            let urls: Vec<_> = state.machines().iter().map(|it| &*it.client_url).collect();
            Ok(Response::raw_text(urls.join(", ")))
        }
        "/version" => Ok(admin::version()),
        _ => Err(Problem::unknown_route(path)),
    }
}

fn read(
    view: View,
    scope: &Scope,
    kind: ListingKind,
    fields: &Fields,
) -> Result<Response, Problem> {
    let view = TreeView::of_scope(view, scope);
    let selection = Selection::of(fields, matches!(kind, ListingKind::Subtree { .. }))?;
    kind.unlisted_in(&view).map_or_else(|| Listing { kind, selection }.complete(&view), Ok)
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, ClusterId, Command, LogFormat, LogTime};

    use super::*;

    #[test]
    fn response_has_cluster_id_in_every_log_format() {
        let mut state = State::new(1);
        for (format, id) in
            [(None, ""), (Some(1), "00000000000000c1"), (Some(2), "00000000000000c1")]
        {
            if let Some(format) = format.map(LogFormat) {
                let sync = Command::Sync { cluster: ClusterId(0xc1), format };
                state.commit(&Batch::new(LogTime(1), vec![sync]));
            }
            assert_eq!(cluster(&state), id);
        }
    }
}
