//! The log commands for a running machine, through its API.
//!
//! ```text
//! show     /v1/history/P?recursive=true      with -f, followed by /v1/watch/P?stream=true
//! history  /v1/history/K
//! diff     /v1/diff/P
//! ```
//!
//! Any machine of the cluster can respond. The API does not return rejected commands or proposers.
//! Event numbers are valid in one cluster only, so all requests of a command must reach the same
//! cluster.
//!
//! The directory of a running machine is read in this way too. But `show` reads its files, since only they have
//! the commands.

use std::io::Write;
use std::sync::Once;

use etcd_base::util::scope::Scope;
use etcd_cluster::peers::GapStatus;
use etcd_follow::{Client, ClientError, FollowError, Lines, Method, Request, Start, read_event};
use etcd_log::{ClusterId, Erased, EventNumber, Index, KeyPath, Value};
use etcd_machine::past::NetChange;
use etcd_projections::TreeEvent;
use etcd_storage::events::Origin;
use serde::Deserialize;
use tokio_stream::StreamExt as _;

use super::ToolError;
use super::diff::{DiffQuery, write_change};
use super::history::HistoryQuery;
use super::show::Selection;
use crate::shared::client::{SERVER_TIMEOUT_SECONDS, ask, follower, lines, read_request, streamed};
use crate::shared::printable_json::write_json_lines;
use etcd_machine::command_text::Action;

/// Whether to follow new events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Following {
    /// Show past events only.
    No,
    /// Show past events, then follow new ones.
    AfterPast,
    /// Follow new events only. If no machine responds, this waits for one.
    FromNow,
}

/// Shows past events, new events, or both.
///
/// # Errors
///
/// If a request fails, if the history is not retained, or if the output cannot be written.
pub(crate) async fn show(
    client: &mut Client,
    selection: &Selection,
    following: Following,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    // The events are selected here, so the machine cannot refuse that.
    if selection.by.is_some()
        && ask(client, Request::new(Method::GET, "/v1/mirror")).await.is_ok_and(|it| it.is_ok())
    {
        return Err(ToolError::NoUsers);
    }
    let query = query_of(selection);
    let follower = follower(client, &query.scope);
    let follower = match following {
        Following::No => return show_past(client, selection, None, out).await.map(drop),
        Following::FromNow => follower.start(Start::Now),
        Following::AfterPast => {
            // Following starts after the newest event that either request returns, so events
            // that occur meanwhile are shown once.
            let newest = newest(client, &query.scope).await?;
            let (last, cluster) = show_past(client, selection, Some(newest), out).await?;
            follower.start(Start::After(last)).cluster(cluster)
        }
    };
    out.flush()?;
    let mut events = follower.events();
    while let Some(event) = events.next().await.transpose()? {
        if shows(selection, &event) {
            // Streams do not tell what made a change.
            query.write(&event, &Origin::default(), out)?;
            out.flush()?;
        }
    }
    Ok(())
}

/// Shows past events. `newest` is the newest event if it is known, with its cluster. Returns
/// the last event of both, and the cluster.
async fn show_past(
    client: &mut Client,
    selection: &Selection,
    newest: Option<(EventNumber, ClusterId)>,
    out: &mut dyn Write,
) -> Result<(EventNumber, ClusterId), ToolError> {
    let query = query_of(selection);
    let (mut lines, oldest) = open_history(client, &query).await?;
    warn_of_deleted_history(oldest);
    let (mut last, cluster) = newest.unwrap_or((EventNumber(0), lines.cluster()));
    of_cluster(&lines, cluster)?;
    while let Some(line) = lines.next().await? {
        if GapStatus::is_line(&line) {
            write_gap(&line, &query, out)?;
            continue;
        }
        let event = read(&line)?;
        last = last.max(event.number);
        if shows(selection, &event) {
            query.write(&event, &origin(&line)?, out)?;
        }
    }
    Ok((last, cluster))
}

/// Returns the number of the newest event, and its cluster. This only needs the permission to read
/// the key: a stream of its events that ends immediately, with a bookmark.
async fn newest(client: &mut Client, scope: &Scope) -> Result<(EventNumber, ClusterId), ToolError> {
    let request = read_request("/v1/watch", scope).query("stream", true);
    let mut lines = lines(client, request.query("bookmarks", true).query("timeout", 0)).await?;
    let mut newest = 0;
    while let Some(line) = lines.next().await? {
        let Numbered { event } = serde_json::from_slice(&line).map_err(|_| broken(&line))?;
        newest = newest.max(event);
    }
    Ok((EventNumber(newest), lines.cluster()))
}

/// Checks that a machine responds, and that its events in a scope can be read.
///
/// # Errors
///
/// If not.
pub(crate) async fn check(client: &mut Client, scope: &Scope) -> Result<(), ToolError> {
    newest(client, scope).await.map(drop)
}

/// Prints the events at a key. Returns whether there are any.
///
/// # Errors
///
/// If a request fails, if the history is not retained, or if the output cannot be written.
pub(crate) async fn history(
    client: &mut Client,
    query: &HistoryQuery,
    out: &mut dyn Write,
) -> Result<bool, ToolError> {
    let (mut lines, oldest) = open_history(client, query).await?;
    let mut count = 0;
    // The machine applies the limit, and a gap may follow the last event.
    while let Some(line) = lines.next().await? {
        if GapStatus::is_line(&line) {
            write_gap(&line, query, out)?;
            continue;
        }
        let event = read(&line)?;
        if query.matches(&event) {
            let detail = serde_json::from_slice(&line).map_err(|_| broken(&line))?;
            query.write_decoded(&event, &origin(&line)?, &detail, out)?;
            count += 1;
        }
    }
    // The newest events may be all that was asked for.
    if !query.reverse || query.limit != Some(count) {
        warn_of_deleted_history(oldest);
    }
    Ok(count > 0)
}

/// Requests a history. Also returns its oldest command, if it is from the beginning and that is deleted.
async fn open_history(
    client: &mut Client,
    query: &HistoryQuery,
) -> Result<(Lines, Option<Index>), ToolError> {
    let response = streamed(client, history_request(query)).await?;
    let oldest = response.header("x-etcd-oldest").parse().ok().map(Index);
    Ok((response.into_lines(), oldest))
}

/// A command may ask for a history more than once, and warns only once.
fn warn_of_deleted_history(oldest: Option<Index>) {
    static WARNING: Once = Once::new();
    if let Some(oldest) = oldest {
        WARNING.call_once(|| tracing::warn!("history before command {oldest} is no longer kept"));
    }
}

/// Prints the keys that differ between two points in time. Returns whether there are any.
///
/// # Errors
///
/// If a request fails, if the history is not retained, or if the output cannot be written.
pub(crate) async fn diff(
    client: &mut Client,
    query: &DiffQuery,
    out: &mut dyn Write,
) -> Result<bool, ToolError> {
    let request = read_request("/v1/diff", &query.scope).query("from", query.from);
    let request = request.query_some("to", query.to).query("timeout", SERVER_TIMEOUT_SECONDS);
    let mut lines = lines(client, request).await?;
    let mut has_changes = false;
    while let Some(line) = lines.next().await? {
        write_net_change(&line, query, out)?;
        has_changes = true;
    }
    Ok(has_changes)
}

impl From<ClientError> for ToolError {
    fn from(error: ClientError) -> Self {
        Self::Client(error.into())
    }
}

/// Writes a line of the API that shows how a key differs between two points in time.
pub(crate) fn write_net_change(
    line: &[u8],
    query: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let DiffLine { key, from, to, from_erased, to_erased } =
        serde_json::from_slice(line).map_err(|_| broken(line))?;
    let placeholder = |erased| Value::from("").erase(&erased);
    let from = from_erased.map(placeholder).or(from);
    let to = to_erased.map(placeholder).or(to);
    let change = NetChange { key, from, to };
    if change.differs() { write_change(&change, query, out) } else { Ok(()) }
}

/// Writes the line of a gap of a mirror; as text, in the columns of the events.
fn write_gap(line: &[u8], query: &HistoryQuery, out: &mut dyn Write) -> Result<(), ToolError> {
    if query.json {
        return Ok(write_json_lines(out, line)?);
    }
    let gap: GapStatus = serde_json::from_slice(line).map_err(|_| broken(line))?;
    let since = gap.since.map_or_default(|since| since.to_string());
    Ok(writeln!(out, "{:>8}  {since:<30}  {}", gap.from.index.next().0, gap.text())?)
}

/// Returns a query for the events that a selection may show.
fn query_of(selection: &Selection) -> HistoryQuery {
    HistoryQuery {
        scope: selection.scope.clone().unwrap_or_else(|| Scope::Subtree(KeyPath::top())),
        recursive: true,
        patterns: Vec::new(),
        detail: false,
        from: selection.from,
        to: selection.to,
        by: None,
        reverse: false,
        limit: None,
        json: selection.json,
        style: selection.style,
    }
}

/// Returns whether a selection shows an event.
fn shows(selection: &Selection, event: &TreeEvent) -> bool {
    let is_by_user = selection.by.as_ref().is_none_or(|user| Some(user) == event.by.as_ref());
    is_by_user
        && (selection.actions.is_empty() || selection.actions.contains(&Action::of_event(event)))
}

/// Rejects the response of another cluster.
fn of_cluster(lines: &Lines, expected: ClusterId) -> Result<(), FollowError> {
    let (url, found) = (lines.url().to_owned(), lines.cluster());
    if found == expected {
        return Ok(());
    }
    Err(FollowError::OtherCluster { url, found, expected })
}

/// The number in a line of a stream: an event or a bookmark.
#[derive(Deserialize)]
struct Numbered {
    event: u64,
}

/// A line of a diff.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DiffLine {
    #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
    key: KeyPath,
    from: Option<Value>,
    to: Option<Value>,
    from_erased: Option<Erased>,
    to_erased: Option<Erased>,
}

fn history_request(query: &HistoryQuery) -> Request {
    let HistoryQuery { scope, recursive, from, to, by, reverse, limit, .. } = query;
    let request = read_request("/v1/history", scope);
    let request = query.patterns.iter().fold(request, |request, it| request.query("pattern", it));
    request
        .query_some("detail", query.detail.then_some(true))
        .query("recursive", recursive)
        .query("reverse", reverse)
        .query_some("from", *from)
        .query_some("to", *to)
        .query_some("by", by.as_ref())
        .query_some("limit", *limit)
        .query("timeout", SERVER_TIMEOUT_SECONDS)
}

fn read(line: &[u8]) -> Result<TreeEvent, ToolError> {
    read_event(line).map_err(|_| broken(line))
}

/// Reads what made an event from its line.
fn origin(line: &[u8]) -> Result<Origin, ToolError> {
    serde_json::from_slice(line).map_err(|_| broken(line))
}

/// Returns the error for a line that is not an event. A machine that must end its response early
/// sends the reason as the last line.
fn broken(line: &[u8]) -> ToolError {
    #[derive(Deserialize)]
    struct EndLine {
        error: String,
    }
    let message = serde_json::from_slice(line).map(|EndLine { error }| error);
    ToolError::Ends(message.unwrap_or_else(|_| String::from_utf8_lossy(line).into_owned()))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::point_in_time::PointInTime;
    use etcd_base::util::timeout;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::shared::client::LONG_TIMEOUT;

    /// Starts a machine whose responses depend on the path.
    async fn machine(response: impl Fn(&str) -> String + Send + 'static) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut headers = [0; 1024];
                let length = stream.read(&mut headers).await.unwrap();
                let headers = String::from_utf8_lossy(&headers[..length]);
                let path = headers.split(' ').nth(1).unwrap_or_default();
                stream.write_all(response(path).as_bytes()).await.unwrap();
            }
        });
        url
    }

    fn response(status: &str, cluster: &str, body: &str) -> String {
        let fields = format!("X-Etcd-Cluster-Id: {cluster}\r\nContent-Length: {}", body.len());
        format!("HTTP/1.1 {status}\r\n{fields}\r\n\r\n{body}")
    }

    /// An event in a history or a stream.
    fn line(number: u64) -> String {
        let time = "1970-01-01T00:00:01.000000000+00:00";
        let fields = format!(r#""key":"/a","value":"{number}","index":{number},"event":{number}"#);
        format!("{{\"action\":\"SET\",{fields},\"time\":\"{time}\"}}\n")
    }

    /// After the first response, the machine fails, and the other URL belongs to another cluster.
    /// Its event numbers continue after the last one, but denote other events.
    #[tokio::test]
    async fn history_of_one_cluster_is_not_continued_by_another() {
        timeout::begin();
        let one = machine(|path| match path {
            _ if path.starts_with("/v1/history") || path.ends_with("timeout=0") => {
                response("200 OK", "c1", &line(3))
            }
            _ => response("400 Bad Request", "c1", "No\n"),
        });
        let other = machine(|path| match path {
            "/v1/machines" => response("200 OK", "c2", ""),
            _ => response("200 OK", "c2", &format!("id: 4\ndata: {}\n", line(4))),
        });
        let mut client = Client::new([one.await, other.await]);
        let mut out = Vec::new();
        let shown = show(&mut client, &Selection::default(), Following::AfterPast, &mut out).await;
        assert!(shown.is_err(), "{shown:?}");
        let out = String::from_utf8(out).unwrap();
        assert_eq!(out.lines().count(), 1, "{out}");
    }

    /// The first machine returns the newest event and then fails.
    #[tokio::test]
    async fn history_comes_from_the_cluster_of_the_newest_event() {
        timeout::begin();
        let one = machine(|path| match path {
            _ if path.ends_with("timeout=0") => response("200 OK", "c1", &line(3)),
            _ => response("503 Service Unavailable", "c1", "no leader\n"),
        });
        let other = machine(|_| response("200 OK", "c2", &line(1)));
        let mut client = Client::new([one.await, other.await]);
        let mut out = Vec::new();
        let shown = show(&mut client, &Selection::default(), Following::AfterPast, &mut out).await;
        let other = matches!(shown, Err(ToolError::Follow(FollowError::OtherCluster { .. })));
        assert!(other && out.is_empty(), "{shown:?}");
    }

    /// The machine's timeout ends before the client's, so that its error arrives.
    #[test]
    fn requests_contain_a_timeout() {
        assert!(SERVER_TIMEOUT_SECONDS + 2 < LONG_TIMEOUT.as_secs());
        let scope = Some(Scope::Subtree(KeyPath::clean("/a b").unwrap()));
        let from = Some(PointInTime::Index(Index(3)));
        let query = query_of(&Selection { from, scope, ..Selection::default() });
        let request = format!("{:?}", history_request(&query));
        let fields = "recursive=true&reverse=false&from=3&timeout=12";
        assert_eq!(request, format!("Request(GET /v1/history/a%20b?{fields})"));
    }
}
