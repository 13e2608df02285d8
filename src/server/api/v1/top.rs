//! The top writers of a span of the history, and the largest data.
//!
//! ```text
//! GET  /v1/top/K?from=-1h&sort=bytes     {"writes":{…},"data":{…}}
//! ```

use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_base::util::scope::Scope;
use etcd_log::KeyPath;
use etcd_machine::operations::{Client, Measure, Top, TopQuery};

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::past::field_of;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::response::Response;

/// The default number of rows of a table.
const LIMIT: usize = 10;

/// Returns the report for the selected keys that the client may read.
pub(super) async fn top(
    client: &Client,
    key: KeyPath,
    request: &ApiRequest,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let query = TopQuery {
        scope: scope(&fields, key)?,
        from: fields.point_in_time("from")?,
        to: fields.point_in_time("to")?,
        limit: fields.limit()?.unwrap_or(LIMIT).min(TopQuery::MAX_LIMIT),
        sort: sort(&fields)?,
        depth: depth(&fields)?,
    };
    let (from, timeout) = (query.from, fields.timeout()?.unwrap_or(REQUEST_TIMEOUT));
    let counted = client.top(query, fields.freshness()?, timeout).await;
    let Top { report, position, applied, hold } =
        counted.map_err(|error| Problem::past(field_of(from, &error), error))?;
    let body = busy(report.name_bytes() > LONG_BYTES, || to_vec(&report));
    // From here on, the connection counts the body.
    drop(hold);
    Ok(Response::json(body).read_at(position, applied))
}

/// Returns the selected keys. Without a key, these are all, also those without a leading slash.
fn scope(fields: &Fields, path: KeyPath) -> Result<Scope, Problem> {
    let has_key = !path.is_root() || fields.has("exact");
    match fields.exact_prefix()? {
        Some(_) if has_key => Err(Problem::invalid("prefix and a key cannot be combined")),
        Some(prefix) => Ok(Scope::Prefix(prefix)),
        None if has_key => fields.exact_or(path).map(Scope::Subtree),
        None => Ok(Scope::Subtree(KeyPath::top())),
    }
}

fn sort(fields: &Fields) -> Result<Measure, Problem> {
    match fields.text("sort")?.map(|sort| sort.to_ascii_lowercase()).as_deref() {
        None | Some("changes") => Ok(Measure::Count),
        Some("bytes") => Ok(Measure::Bytes),
        Some(_) => Err(Problem::invalid("sort must be changes or bytes")),
    }
}

fn depth(fields: &Fields) -> Result<Option<usize>, Problem> {
    const BAD: &str = "depth must be a whole number from 1 to 8";
    let Some(depth) = fields.number("depth", BAD)? else { return Ok(None) };
    let depth = usize::try_from(depth).ok().filter(|it| (1..=TopQuery::MAX_DEPTH).contains(it));
    depth.map(Some).ok_or(Problem::invalid(BAD))
}
