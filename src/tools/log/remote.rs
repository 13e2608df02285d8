//! The log commands for a running machine, through its API.
//!
//! ```text
//! show     /v1/history/P?recursive=true      with -f, followed by /v1/watch/P?stream=true
//! history  /v1/history/K
//! diff     /v1/diff/P
//! ```
//!
//! Any machine of the cluster can answer. The API does not return rejected commands or proposers.
//! Event numbers are valid in one cluster only, so all requests of a command must reach the same
//! cluster.

use std::io::Write;
use std::path::Path;

use etcd_follow::{FollowError, Follower, Start, read_event};
use etcd_log::{ClusterId, EventNumber, KeyPath};
use etcd_projections::Event;
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use tokio_stream::StreamExt as _;

use super::ToolError;
use super::action::Action;
use super::diff::{DiffQuery, write_change};
use super::history::HistoryQuery;
use super::show::Selection;
use crate::storage::events::Origin;
use crate::tools::client::{self, ClientError, Lines, SERVER_TIMEOUT_SECONDS};
use crate::tools::port::Endpoint;
use crate::tools::trust::Trust;
use crate::util::error_chain::ErrorChain;
use crate::util::path_encoding::ENCODED;
use crate::util::point_in_time::PointInTime;

/// The machines of a running cluster.
#[derive(Clone, Debug)]
pub struct Remote {
    /// Their client URLs: `http://host:port`, `https://host:port`, or `host:port`; or `unix:PATH`
    /// for an admin socket.
    pub urls: Vec<String>,
    /// The credentials.
    pub trust: Trust,
}

/// Whether to follow new events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Following {
    /// Show past events only.
    No,
    /// Show past events, then follow new ones.
    BehindPast,
    /// Follow new events only. If no machine answers, this waits for one.
    FromNow,
}

impl Remote {
    /// Returns the machine that runs in a directory, through its admin socket.
    pub fn in_directory(dir: &Path) -> Self {
        let Endpoint { url, trust } = Endpoint::admin_socket(dir);
        Self { urls: vec![url], trust }
    }

    /// Returns a client that follows the events of these machines.
    pub(in crate::tools) fn follower(&self) -> Follower {
        let follower = Follower::new(self.urls.iter().cloned());
        let follower = match &self.trust.tls {
            Some(tls) => follower.tls(tls.config()),
            None => follower,
        };
        let follower = match &self.trust.authorization {
            Some(shown) => follower.authorization(shown.value().clone()),
            None => follower,
        };
        follower.on_fault(|url, fault| tracing::warn!("{url}: {}", ErrorChain(fault)))
    }

    /// Shows past events, new events, or both.
    ///
    /// # Errors
    ///
    /// If a request fails, if the history is not retained, or if the output cannot be written.
    pub async fn show(
        &self,
        selection: &Selection,
        following: Following,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        let query = query_of(selection);
        let follower = self.follower().prefix(query.key.clone());
        let follower = match following {
            Following::No => return self.show_past(selection, None, out).await.map(drop),
            Following::FromNow => follower.start(Start::Now),
            Following::BehindPast => {
                // Following starts after the newest event that either request returns, so events
                // that occur meanwhile are shown once.
                let newest = self.newest(&query.key).await?;
                let (last, cluster) = self.show_past(selection, Some(newest), out).await?;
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
        &self,
        selection: &Selection,
        newest: Option<(EventNumber, ClusterId)>,
        out: &mut dyn Write,
    ) -> Result<(EventNumber, ClusterId), ToolError> {
        let query = query_of(selection);
        let mut lines = self.get("history", &query.key, &fields_of(&query)).await?;
        let (mut last, cluster) = newest.unwrap_or((EventNumber(0), lines.cluster()));
        of_cluster(&lines, cluster)?;
        while let Some(line) = lines.next().await? {
            let event = read(&line)?;
            last = last.max(event.number);
            if shows(selection, &event) {
                query.write(&event, &origin(&line)?, out)?;
            }
        }
        Ok((last, cluster))
    }

    /// Returns the number of the newest event, and its cluster. This only needs the right to read
    /// the key: a stream of its events that ends immediately, with a bookmark.
    async fn newest(&self, key: &KeyPath) -> Result<(EventNumber, ClusterId), ToolError> {
        let mut lines = self.get("watch", key, "stream=true&bookmarks=true&timeout=0").await?;
        let mut newest = 0;
        while let Some(line) = lines.next().await? {
            let Numbered { event } = serde_json::from_slice(&line).map_err(|_| broken(&line))?;
            newest = newest.max(event);
        }
        Ok((EventNumber(newest), lines.cluster()))
    }

    /// Checks that a machine answers, and that its events at a key can be read.
    ///
    /// # Errors
    ///
    /// If not.
    pub async fn check(&self, key: &KeyPath) -> Result<(), ToolError> {
        self.newest(key).await.map(drop)
    }

    /// Prints the events at a key. Returns whether there are any.
    ///
    /// # Errors
    ///
    /// If a request fails, if the history is not retained, or if the output cannot be written.
    pub async fn history(
        &self,
        query: &HistoryQuery,
        out: &mut dyn Write,
    ) -> Result<bool, ToolError> {
        let mut lines = self.get("history", &query.key, &fields_of(query)).await?;
        let mut count = 0;
        while query.limit != Some(count)
            && let Some(line) = lines.next().await?
        {
            let event = read(&line)?;
            if query.matches(&event) {
                query.write(&event, &origin(&line)?, out)?;
                count += 1;
            }
        }
        Ok(count > 0)
    }

    /// Prints the keys that differ between two points in time. Returns whether there are any.
    ///
    /// # Errors
    ///
    /// If a request fails, if the history is not retained, or if the output cannot be written.
    pub async fn diff(&self, query: &DiffQuery, out: &mut dyn Write) -> Result<bool, ToolError> {
        let to = query.to.map(|to| format!("&to={}", point(to))).unwrap_or_default();
        let from = point(query.from);
        let fields = format!("from={from}{to}&timeout={SERVER_TIMEOUT_SECONDS}");
        let mut lines = self.get("diff", &query.key, &fields).await?;
        let mut has_changes = false;
        while let Some(line) = lines.next().await? {
            write_net_change(&line, query, out)?;
            has_changes = true;
        }
        Ok(has_changes)
    }

    /// Sends a request about a key.
    async fn get(&self, route: &str, key: &KeyPath, fields: &str) -> Result<Lines, ClientError> {
        client::get(&self.urls, &self.trust, &path(route, key, fields)).await
    }
}

/// Writes a line of the API that shows how a key differs between two points in time.
pub(in crate::tools) fn write_net_change(
    line: &[u8],
    query: &DiffQuery,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let DiffLine { key, from, to } = serde_json::from_slice(line).map_err(|_| broken(line))?;
    write_change(&key, (from.as_deref(), to.as_deref()), query, out)
}

/// Returns a query for the events that a selection may show.
fn query_of(selection: &Selection) -> HistoryQuery {
    HistoryQuery {
        key: selection.key.clone().unwrap_or_else(KeyPath::top),
        recursive: true,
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
fn shows(selection: &Selection, event: &Event) -> bool {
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
struct DiffLine {
    key: KeyPath,
    from: Option<String>,
    to: Option<String>,
}

fn fields_of(query: &HistoryQuery) -> String {
    let HistoryQuery { recursive, from, to, by, reverse, limit, .. } = query;
    let points = [("from", from), ("to", to)].into_iter();
    let points = points.filter_map(|(name, at)| Some(format!("{name}={}", point((*at)?))));
    // A machine of an earlier version ignores `by=`, and would count the events of all users.
    let filter = match by {
        Some(by) => Some(format!("by={}", utf8_percent_encode(by.as_str(), ENCODED))),
        None => limit.map(|limit| format!("limit={limit}")),
    };
    let ways = [format!("recursive={recursive}"), format!("reverse={reverse}")];
    let timeout = format!("timeout={SERVER_TIMEOUT_SECONDS}");
    let fields: Vec<_> = ways.into_iter().chain(points).chain(filter).chain([timeout]).collect();
    fields.join("&")
}

/// Returns the path and the query of a request about a key.
fn path(route: &str, key: &KeyPath, fields: &str) -> String {
    let text = utf8_percent_encode(key.as_str(), ENCODED);
    if key.is_clean() {
        format!("/v1/{route}{text}?{fields}")
    } else {
        format!("/v1/{route}/?exact={text}&{fields}")
    }
}

fn point(point: PointInTime) -> String {
    utf8_percent_encode(&point.to_string(), ENCODED).to_string()
}

fn read(line: &[u8]) -> Result<Event, ToolError> {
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
    use etcd_log::Index;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::tools::client::LIMIT;
    use crate::util::limit;

    /// Starts a machine whose responses depend on the path.
    async fn machine(answer: impl Fn(&str) -> String + Send + 'static) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = [0; 1024];
                let length = stream.read(&mut head).await.unwrap();
                let head = String::from_utf8_lossy(&head[..length]);
                let path = head.split(' ').nth(1).unwrap_or_default();
                stream.write_all(answer(path).as_bytes()).await.unwrap();
            }
        });
        url
    }

    fn answer(status: &str, cluster: &str, body: &str) -> String {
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
        limit::begin();
        let one = machine(|path| match path {
            _ if path.starts_with("/v1/history") || path.ends_with("timeout=0") => {
                answer("200 OK", "c1", &line(3))
            }
            _ => answer("400 Bad Request", "c1", "No\n"),
        });
        let other = machine(|path| match path {
            "/v1/machines" => answer("200 OK", "c2", ""),
            _ => answer("200 OK", "c2", &format!("id: 4\ndata: {}\n", line(4))),
        });
        let remote = Remote { urls: vec![one.await, other.await], trust: Trust::default() };
        let mut out = Vec::new();
        let shown = remote.show(&Selection::default(), Following::BehindPast, &mut out).await;
        assert!(shown.is_err(), "{shown:?}");
        let out = String::from_utf8(out).unwrap();
        assert_eq!(out.lines().count(), 1, "{out}");
    }

    /// The first machine returns the newest event and then fails.
    #[tokio::test]
    async fn history_comes_from_the_cluster_of_the_newest_event() {
        limit::begin();
        let one = machine(|path| match path {
            _ if path.ends_with("timeout=0") => answer("200 OK", "c1", &line(3)),
            _ => answer("503 Service Unavailable", "c1", "No Leader\n"),
        });
        let other = machine(|_| answer("200 OK", "c2", &line(1)));
        let remote = Remote { urls: vec![one.await, other.await], trust: Trust::default() };
        let mut out = Vec::new();
        let shown = remote.show(&Selection::default(), Following::BehindPast, &mut out).await;
        let other = matches!(shown, Err(ToolError::Follow(FollowError::OtherCluster { .. })));
        assert!(other && out.is_empty(), "{shown:?}");
    }

    /// The machine's time limit ends before the client's, so that its error arrives.
    #[test]
    fn requests_contain_a_timeout() {
        assert!(SERVER_TIMEOUT_SECONDS + 2 < LIMIT.as_secs());
        let key = KeyPath::clean("/a b").unwrap();
        let from = Some(PointInTime::Index(Index(3)));
        let query = query_of(&Selection { key: Some(key), from, ..Selection::default() });
        let path = path("history", &query.key, &fields_of(&query));
        let fields = "recursive=true&reverse=false&from=3&timeout=12";
        assert_eq!(path, format!("/v1/history/a%20b?{fields}"));
    }
}
