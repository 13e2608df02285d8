//! The requests of an undo.

use std::time::Duration;

use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request, Response};
use etcd_machine::operations::{Basis, PointInTime, UndoQuery, Undone};

use crate::keys::error::KeyError;
use crate::keys::lookup::never_existed;
use crate::mirror;

/// Longer than the minute that a machine gives an undo.
const UNDO_TIMEOUT: Duration = Duration::from_secs(70);

/// How long a mirror may take to read all keys of its source.
const LOST_TIMEOUT: Duration = Duration::from_mins(30);

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Apply,
    Preview,
}

pub(super) async fn send(
    client: &mut Client,
    query: &UndoQuery,
    mode: Mode,
) -> Result<Response, KeyError> {
    for key in &query.keys.subtrees {
        if never_existed(client, key).await? {
            return Err(KeyError::NeverExisted(key.clone()));
        }
    }
    let request = match mode {
        Mode::Apply => request(query),
        Mode::Preview => request(query).query("dry_run", true).streamed(),
    };
    let response = client.send(request).await?;
    if response.is_ok() {
        return Ok(response);
    }
    let url = &response.url;
    Err(match response.code() {
        "mirror" => lacks_destination(client).await,
        "name-not-found" if query.undone.is_lost() => not_a_mirror(url, "--lost"),
        "plan-outdated" if let Basis::Exactly(id) = query.undo.basis => KeyError::Outdated(id),
        _ => KeyError::of_response(&response, &query.keys.scope()),
    })
}

/// Returns the error for a write to a mirror.
pub(super) async fn lacks_destination(client: &mut Client) -> KeyError {
    match mirror::read(client).await {
        Ok(status) => KeyError::Refused(format!(
            "a mirror only makes the plan; to write it to the source, add --write-to {}",
            Printable(status.source)
        )),
        Err(error) => error,
    }
}

pub(super) fn not_a_mirror(url: &str, flag: &str) -> KeyError {
    KeyError::Refused(format!("{url} is not a mirror; omit {flag}"))
}

fn request(query: &UndoQuery) -> Request {
    let request = request_for_keys(query).timeout(UNDO_TIMEOUT);
    let request = match &query.undone {
        Undone::After(at) => request.query("at", at),
        Undone::Commands { from, to, by } => {
            request.query("from", from).query_some("to", *to).query_some("by", by.as_ref())
        }
        Undone::Lost(after) => request
            .query("lost", true)
            .query_some("at", after.map(PointInTime::Revision))
            .query("timeout", LOST_TIMEOUT.as_secs())
            .timeout(LOST_TIMEOUT + UNDO_TIMEOUT),
    };
    let request = match query.undo.basis {
        Basis::Fresh => request,
        Basis::Within(id) => request.query("within", id),
        Basis::Exactly(id) => request.query("plan", id),
    };
    request
        .query("include", itertools::join(&query.undo.included, ","))
        .query_some("deleted", query.only_deleted.then_some(true))
        .query_some("if_index", query.if_index.map(|index| index.0))
}

fn request_for_keys(query: &UndoQuery) -> Request {
    let route = "/v1/undo";
    let keys = &query.keys;
    let request = if let ([key], []) = (&*keys.subtrees, &*keys.patterns) {
        Request::for_key(Method::POST, route, key).query_some("all", key.is_top().then_some(true))
    } else {
        let request =
            keys.subtrees.iter().fold(Request::new(Method::POST, route), |request, key| {
                request.form(if key.is_clean() { "key" } else { "exact" }, key)
            });
        keys.patterns.iter().fold(request, |request, pattern| request.form("match", pattern))
    };
    keys.skipped.iter().fold(request, |request, pattern| request.form("skip", pattern))
}
