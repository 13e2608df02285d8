//! `etcd get`, `list` and `history`: values and directories, now or at an earlier point in time, and
//! their changes.

use std::io::{self, Write};

use etcd_base::decode::{Decoded, MAX_OUTPUT_BYTES, Secrets};
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::printable::{Printable, is_printable};
use etcd_base::util::scope::Scope;
use etcd_follow::{Client, ClientError, Lines, Method, Request, Response, StatusCode};
use etcd_log::{Erased, Index, KeyPath, LogTime, Value, decode_value};
use etcd_projections::{TreeEntry, is_reserved};
use etcd_server::api::v1::json;
use serde::Deserialize;

use super::error::KeyError;
use super::lookup::check_unused_prefix;
use crate::log::{HistoryQuery, remote};
use crate::shared::client::{lines, read_request, streamed};
use crate::shared::printable_json::write_json_lines;

/// The headers that are equal for responses of one state.
const POSITION_HEADERS: [&str; 2] = ["x-etcd-index", "x-etcd-event"];

/// The format of a value or a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// The value and a newline. Characters that a terminal interprets are escaped.
    Terminal,
    /// The value and a newline.
    Line,
    /// Only the bytes of the value.
    Raw,
    /// The lines of JSON that the API sends.
    Json,
    /// The lines of the decoded value, escaped as for a terminal.
    Decoded(Secrets),
}

/// What to list.
#[derive(Clone, Debug)]
pub(crate) struct ListQuery {
    /// The directory or the prefix; the directory above the root for all keys.
    pub(crate) scope: Scope,
    /// Whether to list all keys below it, not only its children. A prefix is always listed so.
    pub recursive: bool,
    /// Whether to print the values after the keys.
    pub values: bool,
    /// Whether to print the lines of JSON that the API sends.
    pub json: bool,
    /// The point in time; `None` for now.
    pub at: Option<PointInTime>,
}

/// A key in a response of the API.
#[derive(Debug, Deserialize)]
struct ListedKey {
    #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
    key: KeyPath,
    /// Absent for a directory, and if it is erased.
    value: Option<String>,
    erased: Option<Erased>,
    #[serde(default)]
    index: u64,
}

/// Prints the value of a key, or the children of a directory.
///
/// # Errors
///
/// If the key does not exist, if no machine responds, or if the output cannot be written.
pub(crate) async fn get(
    client: &mut Client,
    key: &KeyPath,
    at: Option<PointInTime>,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let (scope, json) = (Scope::Subtree(key.clone()), format == Format::Json);
    let query = ListQuery { scope, recursive: false, values: false, json, at };
    let mut nodes = nodes(client, &query.scope, at, false).await?;
    if nodes.is_array().await? {
        return write_children(nodes, &query, out).await;
    }
    let Some(line) = nodes.next().await? else { return Ok(()) };
    if json {
        return write_node(&line, &query, out);
    }
    let node: ListedKey = serde_json::from_slice(&line)?;
    Ok(write_value(node.value, format, out)?)
}

/// Prints all keys of a scope as etcdctl does: each on a line, followed by its value.
///
/// # Errors
///
/// As [`get`]; a prefix may have no keys. Any text in the place of an erased value would pass for the value,
/// so such keys are left out, and the command fails after it has printed the others.
pub(crate) async fn get_all(
    client: &mut Client,
    scope: &Scope,
    at: Option<PointInTime>,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let mut left_out = 0;
    each_key(client, scope, at, |line| {
        let ListedKey { key, value, erased, .. } =
            serde_json::from_slice(line).map_err(|error| ending(line, error))?;
        if is_hidden(scope.key(), &key) {
            return Ok(());
        }
        if format == Format::Json {
            return Ok(write_json_lines(out, line)?);
        }
        if let Some(erased) = erased {
            tracing::warn!("the value of {} was {erased}", Printable(key));
            left_out += 1;
            return Ok(());
        }
        writeln!(out, "{}", Printable(key))?;
        Ok(write_value(value, format, out)?)
    })
    .await?;
    if left_out == 0 { Ok(()) } else { Err(KeyError::ErasedValues(left_out)) }
}

/// Writes a value of a response.
fn write_value(encoded: Option<String>, format: Format, out: &mut dyn Write) -> io::Result<()> {
    let value = Value::from_encoded(encoded.unwrap_or_default());
    match format {
        Format::Raw => out.write_all(value.as_bytes())?,
        Format::Terminal => writeln!(out, "{}", for_terminal(value.as_bytes()))?,
        Format::Decoded(secrets) => {
            for line in Decoded::new(&value, secrets).lines(MAX_OUTPUT_BYTES) {
                writeln!(out, "{}", for_terminal(line.text.as_bytes()))?;
            }
        }
        _ => {
            out.write_all(value.as_bytes())?;
            writeln!(out)?;
        }
    }
    Ok(())
}

/// Prints the keys in a directory, or all keys below it. Directories end with a slash.
///
/// # Errors
///
/// As [`get`].
pub(crate) async fn list(
    client: &mut Client,
    query: &ListQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    if query.recursive || query.scope.is_prefix() {
        // As JSON, this is the input of an import.
        return each_key(client, &query.scope, query.at, |line| write_node(line, query, out)).await;
    }
    if query.scope.key().is_top() {
        return list_top(client, query, out).await;
    }
    let nodes = nodes(client, &query.scope, query.at, false).await?;
    list_directory(client, (query.scope.key(), nodes), query, out).await
}

/// Prints the children of `/`, and then the keys that do not begin with a slash. These are two listings of one state.
async fn list_top(
    client: &mut Client,
    query: &ListQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let root = KeyPath::root();
    let of_root = respond(client, &Scope::Subtree(root.clone()), query.at, false).await?;
    // Its own connection lets the first response wait.
    let mut second = client.clone();
    let mut of_top = respond(&mut second, &query.scope, query.at, false).await?;
    let mut query = query.clone();
    if POSITION_HEADERS.iter().any(|name| of_top.header(name) != of_root.header(name)) {
        query.at = of_root.header("x-etcd-time").parse().ok();
        of_top = respond(&mut second, &query.scope, query.at, false).await?;
    }
    list_directory(client, (&root, of_root.into_lines()), &query, out).await?;
    list_directory(&mut second, (query.scope.key(), of_top.into_lines()), &query, out).await
}

/// Prints the response for a key: its children, or its value and its children.
async fn list_directory(
    client: &mut Client,
    (key, mut nodes): (&KeyPath, Lines),
    query: &ListQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    if nodes.is_array().await? {
        return write_children(nodes, query, out).await;
    }
    let Some(value) = nodes.next().await? else { return Ok(()) };
    let request = Request::for_key(Method::GET, "/v1/keys", key).query("recursive", true);
    match lines(client, request.query_some("at", query.at)).await {
        // The key was deleted meanwhile, or the user may read only its value.
        Err(ClientError::Refused {
            status: StatusCode::NOT_FOUND | StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED,
            ..
        }) => write_node(&value, query, out),
        subtree => write_value_and_children(key, subtree?, query, out).await,
    }
}

/// Passes the line of each key of a scope to a function.
async fn each_key(
    client: &mut Client,
    scope: &Scope,
    at: Option<PointInTime>,
    mut each: impl FnMut(&[u8]) -> Result<(), KeyError>,
) -> Result<(), KeyError> {
    let (mut nodes, mut is_empty) = (nodes(client, scope, at, true).await?, true);
    while let Some(line) = nodes.next().await? {
        each(&line)?;
        is_empty = false;
    }
    if is_empty && scope.is_prefix() {
        check_unused_prefix(client, scope.key()).await;
    }
    Ok(())
}

/// Prints the value of a key and its children. The API returns both of one state only with the subtree.
async fn write_value_and_children(
    parent: &KeyPath,
    mut nodes: Lines,
    query: &ListQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let (prefix, mut last) = (parent.before_children(), None);
    while let Some(line) = nodes.next().await? {
        let ListedKey { key, index, .. } =
            serde_json::from_slice(&line).map_err(|error| ending(&line, error))?;
        if key == *parent {
            write_node(&line, query, out)?;
            continue;
        }
        let Some(below) = key.as_str().strip_prefix(prefix.as_str()) else { continue };
        let Some((name, _)) = below.split_once('/').filter(|_| !parent.is_parent_of(&key)) else {
            write_node(&line, query, out)?;
            continue;
        };
        let directory = parent.child(name);
        if last.as_ref() != Some(&directory) {
            let line =
                json::listed_node(&directory, &TreeEntry::Directory, Index(index), LogTime(0));
            write_node(&line, query, out)?;
            last = Some(directory);
        }
    }
    Ok(())
}

/// Prints the past changes of a key.
///
/// # Errors
///
/// If a key other than a prefix has no history at all, if no machine responds, or if the output cannot be written.
pub(crate) async fn history(
    client: &mut Client,
    query: &HistoryQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    if remote::history(client, query, out).await? || query.scope.is_prefix() {
        return Ok(());
    }
    if !query.patterns.is_empty() {
        tracing::warn!("no change matches; a pattern must match whole keys, as '/app/**' does");
        return Ok(());
    }
    // The key may have changed at other times.
    let any = HistoryQuery { from: None, to: None, by: None, limit: Some(1), ..query.clone() };
    if remote::history(client, &any, &mut io::sink()).await? {
        return Ok(());
    }
    Err(KeyError::NoHistory(query.scope.key().clone()))
}

/// Requests a key, or all keys of a scope.
async fn nodes(
    client: &mut Client,
    scope: &Scope,
    at: Option<PointInTime>,
    recursive: bool,
) -> Result<Lines, KeyError> {
    Ok(respond(client, scope, at, recursive).await?.into_lines())
}

/// As [`nodes`], with the headers of the response.
async fn respond(
    client: &mut Client,
    scope: &Scope,
    at: Option<PointInTime>,
    recursive: bool,
) -> Result<Response, KeyError> {
    let (key, mut request) = (scope.key(), read_request("/v1/keys", scope).query_some("at", at));
    if recursive {
        // Without their expirations, a copy would keep locks and registrations for ever.
        request = request.query("recursive", true).query("leases", true);
    }
    streamed(client, request).await.map_err(|error| match (KeyError::of_client(error, key), at) {
        (KeyError::NotFound(key), Some(at)) => KeyError::NotFoundAt { key, at },
        (error, _) => error,
    })
}

/// Writes the children of a directory.
async fn write_children(
    mut nodes: Lines,
    query: &ListQuery,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    while let Some(child) = nodes.next_element().await? {
        write_node(&child, query, out)?;
    }
    Ok(())
}

/// Writes a key of a listing.
fn write_node(json: &[u8], query: &ListQuery, out: &mut dyn Write) -> Result<(), KeyError> {
    let ListedKey { key, value, erased, .. } =
        serde_json::from_slice(json).map_err(|error| ending(json, error))?;
    let is_directory = value.is_none() && erased.is_none();
    // The children of the root are listed in its place.
    if is_hidden(query.scope.key(), &key) || (key.is_root() && is_directory) {
        return Ok(());
    }
    if query.json {
        return Ok(write_json_lines(out, json)?);
    }
    let key = Printable(key);
    match (value, erased) {
        _ if is_directory => writeln!(out, "{key}/")?,
        // Only a value follows a tab.
        (_, Some(erased)) if query.values => writeln!(out, "{key} ({erased})")?,
        (Some(value), None) if query.values => {
            let value = decode_value(&value);
            writeln!(out, "{key}\t{}", Printable(String::from_utf8_lossy(&value)))?;
        }
        _ => writeln!(out, "{key}")?,
    }
    Ok(())
}

/// Returns whether the listing of a directory omits a key: one of the system, unless asked for.
pub(super) fn is_hidden(directory: &KeyPath, key: &KeyPath) -> bool {
    is_reserved(key) && !is_reserved(directory)
}

/// Returns the error for a line that is not a key. A machine that must end a listing early sends the
/// reason as the last line.
fn ending(line: &[u8], error: serde_json::Error) -> KeyError {
    #[derive(Deserialize)]
    struct EndLine {
        error: String,
    }
    match serde_json::from_slice(line) {
        Ok(EndLine { error }) => KeyError::Refused(Printable(error).to_string()),
        Err(_) => error.into(),
    }
}

/// Escapes what a terminal interprets, except newlines and tabs.
fn for_terminal(value: &[u8]) -> String {
    let mut text = String::new();
    for character in String::from_utf8_lossy(value).chars() {
        if matches!(character, '\n' | '\t') || is_printable(character) {
            text.push(character);
        } else {
            text.extend(character.escape_debug());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_control_a_terminal() {
        let shown = for_terminal("a\tb\n\u{1b}[2J\r grün".as_bytes());
        assert_eq!(shown, "a\tb\n\\u{1b}[2J\\r grün");
    }
}
