//! `/v1/log`: the commands with their results, and the projections after one.
//!
//! ```text
//! GET /v1/log?before=41&result=refused     a line for each command, and one that says where to continue
//! GET /v1/log/41                           {"command":{…},"tree":{…},"ring":{…},"expiry":{…}}, on a served replay
//! ```

use std::borrow::Cow;
use std::net::IpAddr;

use etcd_base::decode::may_be_secret;
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{KeyPath, LogTime, UserName, Value, encode_value};
use etcd_machine::operations::Client;
use etcd_machine::past::{
    LogEnd, LogFilter, LogPoint, LogQuery, LogResult, LogRow, LogStart, LogViewError, ProjectionsAt,
};
use etcd_projections::{TreeChange, TreeEvent, WatchRing, lease_of_key};
use hyper::Method;
use serde::Serialize;
use serde_json::json;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// The default number of rows.
const LIMIT: usize = 100;

/// The length at which the key and the values of an event are cut.
const MAX_SHOWN_BYTES: usize = 1 << 10;

/// Routes a request; `path` follows `/v1/log`.
pub(super) async fn route(
    client: &Client,
    path: &str,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(Problem::method("GET, HEAD"));
    }
    match path.trim_start_matches('/') {
        "" => list(client, &Fields::of_query(request)).await,
        point => projections(client, point).await,
    }
}

async fn list(client: &Client, fields: &Fields) -> Result<Response, Problem> {
    let query = LogQuery {
        start: start_of(fields)?,
        filter: filter_of(fields)?,
        limit: fields.limit()?.unwrap_or(LIMIT).clamp(1, LogQuery::MAX_LIMIT),
    };
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let page = client.log_page(&query, fields.freshness()?, timeout).await?;

    let end = match page.end {
        LogEnd::Next(point) => json!({"next": point.to_string()}),
        LogEnd::End => json!({"end": true}),
        LogEnd::Oldest(index) => json!({"end": true, "oldest": index.0}),
    };
    let mut body = Vec::new();
    for line in page.rows.iter().map(|row| to_vec(&RowLine::of(row))).chain([to_vec(&end)]) {
        body.extend(line);
        body.push(b'\n');
    }
    Ok(Response::json_lines(body).of_json_lines())
}

fn start_of(fields: &Fields) -> Result<LogStart, Problem> {
    match (fields.text("before")?, fields.text("after")?) {
        (None, None) => Ok(LogStart::Newest),
        (Some(before), None) => Ok(LogStart::Before(point_of(&before)?)),
        (None, Some(after)) => Ok(LogStart::After(point_of(&after)?)),
        (Some(_), Some(_)) => Err(Problem::invalid("before and after cannot be combined")),
    }
}

fn point_of(text: &str) -> Result<LogPoint, Problem> {
    text.parse().map_err(|_| Problem::invalid("point: expected INDEX or INDEX.EVENT"))
}

fn filter_of(fields: &Fields) -> Result<LogFilter, Problem> {
    let named = |name: &str| {
        let found = LogResult::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name));
        found.ok_or(Problem::invalid("result: expected done, refused or expired"))
    };
    Ok(LogFilter {
        prefix: fields.raw_bytes("prefix").to_vec(),
        by: fields.by()?,
        result: fields.text("result")?.map(|name| named(&name)).transpose()?,
    })
}

async fn projections(client: &Client, point: &str) -> Result<Response, Problem> {
    if !client.is_of_replay() {
        let text =
            "only a served replay has the projections after a command: run etcd log replay --serve";
        return Err(Problem::new(ErrorCode::UnknownPath, text));
    }
    let Some(found) = client.projections_at(point_of(point)?, REQUEST_TIMEOUT).await? else {
        return Err(Problem::new(ErrorCode::NameNotFound, "the log has no such point"));
    };
    Ok(Response::json(projections_json(&found)))
}

fn projections_json(found: &ProjectionsAt) -> Vec<u8> {
    let changes: Vec<_> = found.changes.iter().map(|event| EventLine::of(event)).collect();
    let events: Vec<_> = found.ring_end.iter().map(|event| EventLine::of(event)).collect();
    let next: Vec<_> = found.next_deadlines.iter().map(deadline_json).collect();
    to_vec(&json!({
        "command": RowLine::of(&found.row),
        "tree": {"keys": found.keys, "changed": found.changed, "changes": changes},
        "ring": {
            "length": found.ring_length,
            "capacity": WatchRing::DEFAULT_CAPACITY,
            "events": events,
        },
        "expiry": {"length": found.deadlines, "next": next},
    }))
}

fn deadline_json((expiration, key): &(LogTime, KeyPath)) -> serde_json::Value {
    match lease_of_key(key) {
        Some(lease) => json!({"lease": lease.to_string(), "expiration": expiration}),
        None => json!({"key": beginning_of_key(key), "expiration": expiration}),
    }
}

impl From<LogViewError> for Problem {
    fn from(error: LogViewError) -> Self {
        match error {
            LogViewError::Read(error) => error.into(),
            LogViewError::Replay(error) => {
                let text = format!("log: replay failed: {}", ErrorChain(&error));
                Self::new(ErrorCode::HistoryUnavailable, text)
            }
        }
    }
}

#[derive(Serialize)]
struct RowLine<'r> {
    point: String,
    index: u64,
    time: LogTime,
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Cow<'r, str>>,
    text: &'r str,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<&'r str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<IpAddr>,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'r str>,
    revision: u64,
    changes: usize,
}

impl<'r> RowLine<'r> {
    fn of(row: &'r LogRow) -> Self {
        Self {
            point: row.point.to_string(),
            index: row.point.index.0,
            time: row.time,
            action: row.action.name(),
            key: row.key.as_ref().map(KeyPath::escaped),
            text: &row.text,
            by: row.by.as_ref().map(UserName::as_str),
            client: row.client,
            result: row.result.name(),
            reason: row.reason.as_deref(),
            revision: row.revision.0,
            changes: row.changes,
        }
    }
}

/// An event with the beginnings of its values.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the fields of a line")]
struct EventLine<'e> {
    event: u64,
    index: u64,
    action: &'static str,
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'e, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev_value: Option<Cow<'e, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<LogTime>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dir: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    erased: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    prev_erased: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_cut: bool,
}

impl<'e> EventLine<'e> {
    fn of(event: &'e TreeEvent) -> Self {
        let change = &event.change;
        let action = match change {
            TreeChange::Set { .. } => "SET",
            TreeChange::Expire { .. } => "EXPIRE",
            _ => "DELETE",
        };
        let mut values = change.value().into_iter().chain(change.prev());
        Self {
            event: event.number.0,
            index: event.index.0,
            action,
            key: beginning_of_key(&event.key),
            value: change.value().and_then(beginning_of),
            prev_value: change.prev().and_then(beginning_of),
            expiration: change.deadline(),
            dir: matches!(change, TreeChange::DeleteDir),
            erased: change.value().is_some_and(Value::is_erased),
            prev_erased: change.prev().is_some_and(Value::is_erased),
            is_cut: event.key.escaped().len() > MAX_SHOWN_BYTES
                || values.any(|value| value.as_bytes().len() > MAX_SHOWN_BYTES),
        }
    }
}

fn beginning_of_key(key: &KeyPath) -> String {
    let text = key.escaped();
    text[..text.floor_char_boundary(MAX_SHOWN_BYTES)].to_owned()
}

/// Returns the beginning of a value, in the form of the API; `None` if it is erased.
fn beginning_of(value: &Value) -> Option<Cow<'_, str>> {
    if value.is_erased() {
        return None;
    }
    let bytes = value.as_bytes();
    if may_be_secret(bytes) {
        return Some(LogRow::MASKED.into());
    }
    let length = match value.as_str() {
        Some(text) => text.floor_char_boundary(MAX_SHOWN_BYTES),
        None => bytes.len().min(MAX_SHOWN_BYTES),
    };
    Some(encode_value(&bytes[..length]))
}
