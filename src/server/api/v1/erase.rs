//! Requests that remove values from history, for `root`.
//!
//! ```text
//! POST /v1/erase/K                               {"action":"ERASE","index":57}
//! POST /v1/erase?prefix=/p/&dry_run=true         {"values":3,"keys":["/p/a"],"current":1}
//! PUT  /v1/retention?prefix=/p/&seconds=3600     {"prefix":"/p/","seconds":3600,"compacted":90}
//! ```

use std::borrow::Cow;

use etcd_log::{Command, Index, KeyPath, KeyRange, Revision, escape_key};
use etcd_machine::operations::{Client, Erasable};
use etcd_projections::{Refusal, Retention, is_reserved};
use hyper::Method;
use serde::Serialize;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

#[derive(Serialize)]
struct ErasedLine {
    action: &'static str,
    /// Absent if an earlier erasure has covered everything.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<Index>,
}

#[derive(Serialize)]
struct ErasableLine<'a> {
    values: u64,
    keys: Vec<Cow<'a, str>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
    current: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Index>,
}

#[derive(Serialize)]
struct RetentionLine<'a> {
    prefix: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<u64>,
    /// The command up to which it has erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    erased: Option<Index>,
    #[serde(skip_serializing_if = "Option::is_none")]
    compacted: Option<Revision>,
}

/// Erases the earlier values of a key, or of all keys with a prefix.
pub(super) async fn erase(
    client: &Client,
    path: KeyPath,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&["exact", "prefix", "before", "dry_run", "timeout"])?;
    let key = Some(fields.exact_or(path)?)
        .filter(|key| !key.is_top() && (!key.is_root() || fields.has("exact")));
    let range = match (&key, fields.exact_prefix()?) {
        (Some(key), None) => KeyRange::of(&of_client(key.clone())?),
        (None, Some(prefix)) => KeyRange::with_prefix(&of_client(prefix)?),
        _ => return Err(Problem::invalid("erase: either a key or prefix=TEXT required")),
    };
    let before = fields.point_in_time("before")?;
    // An unset variable must not erase more than was meant.
    if before.is_none() && fields.has("before") {
        return Err(Problem::invalid("before must not be empty"));
    }
    let (timeout, problem) =
        (fields.timeout()?.unwrap_or(REQUEST_TIMEOUT), |it| Problem::past("before", it));
    if let Some(key) = key.filter(|_| !fields.has("exact"))
        && (request.uri().path().ends_with('/')
            || client.has_values_below(&key, timeout).await.map_err(problem)?)
    {
        let key = key.escaped();
        let text = format!(
            "{key} is or may have been a directory, so nothing is erased; send prefix={key}/ for the keys in it, or exact={key} for a key of that name"
        );
        return Err(Problem::new(ErrorCode::NotAFile, text));
    }
    if fields.flag("dry_run")? {
        let Erasable { values, keys, has_more_keys: more, current, since } =
            client.dry_erase(range, before, timeout).await.map_err(problem)?;
        let keys = keys.iter().map(KeyPath::escaped).collect();
        return Ok(Response::json(to_vec(&ErasableLine { values, keys, more, current, since })));
    }
    let index = client.erase(range, before, timeout).await.map_err(problem)?;
    Ok(Response::json(to_vec(&ErasedLine { action: "ERASE", index })))
}

/// Lists, sets or removes retention settings.
pub(super) async fn retention(
    client: &Client,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_request(request).await?;
    let timeout = fields.timeout()?.unwrap_or(REQUEST_TIMEOUT);
    let line = |range: &KeyRange, seconds, erased| {
        // On a mirror, retention waits for no compaction.
        let compacted = client.mirrored_revision().or_else(|| client.compacted());
        let prefix = escape_key(range.start());
        to_vec(&RetentionLine { prefix, seconds, erased, compacted })
    };
    let seconds = match *request.method() {
        Method::GET | Method::HEAD => {
            fields.refuse_misplaced(|_| false)?;
            let all = client.retention(timeout).await?;
            let lines: Vec<_> =
                all.iter().map(|(it, erased)| line(&it.range, Some(it.seconds), *erased)).collect();
            return Ok(Response::json(lines.join(&b'\n')).of_json_lines());
        }
        Method::POST | Method::PUT => {
            fields.allow_only(&["prefix", "seconds", "timeout"])?;
            let seconds = fields.number("seconds", "retention: seconds must be a whole number")?;
            Some(seconds.ok_or(Problem::invalid("retention: seconds required"))?)
        }
        Method::DELETE => fields.allow_only(&["prefix", "timeout"]).map(|()| None)?,
        _ => return Err(Problem::method("GET, HEAD, POST, PUT, DELETE")),
    };
    let prefix =
        of_client(fields.exact_prefix()?.ok_or(Problem::invalid("retention: prefix required"))?)?;
    let range = KeyRange::with_prefix(&prefix);
    if let Some(seconds) = seconds {
        let new = Retention { range: range.clone(), seconds };
        for (other, _) in client.retention(timeout).await? {
            check_nesting(&new, &other).and(check_nesting(&other, &new))?;
        }
        if client.lacks_compaction(seconds) {
            let text = "this setting would erase no value, since nothing compacts; start the machines with --auto-compaction-retention";
            return Err(Problem::new(ErrorCode::Conflict, text));
        }
    }
    match &client
        .propose(Command::Retain { range: range.clone(), seconds }, timeout)
        .await?
        .commit
        .result
    {
        Ok(_) => Ok(Response::json(line(&range, seconds, None))),
        Err(Refusal::NothingToDo) => Err(Problem::new(
            ErrorCode::NameNotFound,
            format!("retention: no setting for {prefix}"),
        )),
        Err(refusal) => Err(refusal.clone().into()),
    }
}

/// Refuses a longer setting within a shorter one, since it would not protect its keys.
fn check_nesting(outer: &Retention, inner: &Retention) -> Result<(), Problem> {
    let (wide, narrow) = (outer.range.start(), inner.range.start());
    if narrow != wide && narrow.starts_with(wide) && inner.seconds > outer.seconds {
        let text = format!(
            "retention: {} would erase the values of {} earlier",
            escape_key(wide),
            escape_key(narrow)
        );
        return Err(Problem::new(ErrorCode::Conflict, text));
    }
    Ok(())
}

/// Refuses a key of the system, whose history a replay needs.
fn of_client(key: KeyPath) -> Result<KeyPath, Problem> {
    if is_reserved(&key) { Err(Refusal::Reserved(key).into()) } else { Ok(key) }
}
