//! `etcd erase` and `etcd retain`: removing earlier values from the history of a running cluster.
//!
//! If a name without `--exact` is a directory, or only that exact key has a history, nothing is erased, and the exit
//! status is 4.

pub(crate) mod args;

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request, StatusCode};
use etcd_log::{Index, KeyPath};
use serde::Deserialize;

use super::accounts::{AccountError, ask_for, parse_lines};
use super::keys::{KeyError, Reading, meant_literal};
use crate::shared::client::{RequestError, ask};
use crate::shared::key_name::{KeyName, warn_of_star};
use crate::shared::table;

const ROUTE: &str = "/v1/erase";

/// How long a dry run may search the history, and how long the count before an erasure may, in seconds.
const DRY_RUN_SECONDS: u64 = 300;
const COUNT_SECONDS: u64 = 2;

/// Which keys a name selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    /// One key, which must not be a directory.
    Path,
    /// One key, whatever is below it.
    Exact,
    /// All keys that begin with it.
    Prefix,
}

/// What to erase.
#[derive(Clone, Debug)]
pub(crate) struct Erasing {
    /// The key, or the beginning of the keys.
    pub key: KeyPath,
    pub selection: Selection,
    /// The point in time from which the values stay; `None` for now.
    pub before: Option<PointInTime>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ErasableLine {
    values: u64,
    keys: Vec<String>,
    more: bool,
    current: u64,
    since: Option<Index>,
}

#[derive(Deserialize)]
struct ErasedLine {
    index: Option<Index>,
}

#[derive(Deserialize)]
struct RetentionLine {
    prefix: String,
    seconds: Option<u64>,
    erased: Option<Index>,
}

impl Erasing {
    /// Prints what an erasure would remove.
    ///
    /// # Errors
    ///
    /// If the request fails or is refused.
    pub(crate) async fn dry_run(
        &self,
        client: &mut Client,
        out: &mut impl Write,
    ) -> Result<(), AccountError> {
        let found = self.count(client, DRY_RUN_SECONDS).await?;
        for key in found.keys.iter().map(String::as_str).chain(found.more.then_some("...")) {
            writeln!(out, "{}", Printable(key))?;
        }
        self.warn_if_nothing(&found);
        Ok(writeln!(out, "would erase {}", found.summary())?)
    }

    /// Erases the values.
    ///
    /// # Errors
    ///
    /// As [`Self::dry_run`].
    pub(crate) async fn run(
        &self,
        client: &mut Client,
        out: &mut impl Write,
    ) -> Result<(), AccountError> {
        // A long history must not delay the erasure.
        let found = self.count(client, COUNT_SECONDS).await.ok();
        let erased: Vec<ErasedLine> = parse_lines(&self.send(client, self.request()).await?)?;
        let Some(index) = erased.first().and_then(|line| line.index) else {
            return Ok(writeln!(out, "these values are erased already")?);
        };
        let what = found.inspect(|found| self.warn_if_nothing(found)).map(|found| found.summary());
        writeln!(out, "{index} erased {}", what.as_deref().unwrap_or("the earlier values"))?;
        Ok(writeln!(out, "etcd status shows when they have left all files")?)
    }

    async fn count(&self, client: &mut Client, seconds: u64) -> Result<ErasableLine, AccountError> {
        let request = self.request().query("dry_run", true).query("timeout", seconds);
        let request = request
            .timeout(Duration::from_secs(seconds + 1))
            .retry_for(Duration::from_secs(COUNT_SECONDS));
        Ok(parse_lines(&self.send(client, request).await?)?.pop().unwrap_or_default())
    }

    fn request(&self) -> Request {
        let with_field = |name| Request::new(Method::POST, ROUTE).query(name, self.key.escaped());
        let request = match self.selection {
            Selection::Path => Request::for_key(Method::POST, ROUTE, &self.key),
            Selection::Exact => with_field("exact"),
            Selection::Prefix => with_field("prefix"),
        };
        request.query_some("before", self.before)
    }

    async fn send(&self, client: &mut Client, request: Request) -> Result<Bytes, AccountError> {
        let response = ask(client, request).await?;
        if response.status == StatusCode::OK {
            Ok(response.body)
        } else if response.code() == "not-a-file" {
            Err(AccountError::Key(KeyError::ErasesDirectory(self.key.clone())))
        } else {
            Err(AccountError::Refused(response.message()))
        }
    }

    fn warn_if_nothing(&self, found: &ErasableLine) {
        let key = Printable(&self.key);
        match (found.values, found.current, self.selection == Selection::Prefix) {
            (0, 0, true) => {
                tracing::warn!("no key that begins with {key} has a value in the history");
            }
            (0, 0, false) => {
                tracing::warn!("{key} has no value in the history; see --prefix and --exact");
            }
            (0, ..) => {
                tracing::warn!("current values are never erased; change or delete them first");
            }
            _ => {}
        }
    }
}

impl ErasableLine {
    fn summary(&self) -> String {
        let plural = |count| if count == 1 { "" } else { "s" };
        let (values, keys, more) =
            (self.values, self.keys.len() as u64, if self.more { "more than " } else { "" });
        let current = match self.current {
            0 => String::new(),
            1 => "; the current value stays".to_owned(),
            count => format!("; {count} current values stay"),
        };
        let older = self.since.map(|since| format!(" since {since}, and any older ones"));
        let older = older.unwrap_or_default();
        format!(
            "{values} earlier value{} of {more}{keys} key{}{older}{current}",
            plural(values),
            plural(keys)
        )
    }
}

/// Returns the key whose values `etcd history` shows for a name, if an erasure would apply to another.
///
/// # Errors
///
/// If no machine responds, or the credentials are wrong.
pub(crate) async fn mistaken_key(
    client: &mut Client,
    name: &KeyName,
) -> Result<Option<KeyPath>, AccountError> {
    Ok(meant_literal(client, name, Reading::Changes(None)).await.map_err(RequestError::from)?)
}

/// Sets after how many seconds the replaced values of the keys with a prefix are erased; `None` removes the setting.
///
/// # Errors
///
/// If the request fails or is refused.
pub(crate) async fn retain(
    client: &mut Client,
    prefix: &KeyPath,
    seconds: Option<u64>,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let request =
        Request::new(if seconds.is_some() { Method::PUT } else { Method::DELETE }, "/v1/retention");
    let request = request.query("prefix", prefix.escaped()).query_some("seconds", seconds);
    ask_for(client, request).await?;
    let keys = format!("{}*", Printable(prefix));
    if seconds.is_none() {
        return Ok(writeln!(out, "earlier values of {keys} are no longer erased")?);
    }
    warn_of_star(prefix);
    let age = age(seconds);
    // The unit could be taken for months.
    let in_words = match age.strip_suffix('m') {
        Some("1") => " (1 minute)".to_owned(),
        Some(count) => format!(" ({count} minutes)"),
        None => String::new(),
    };
    Ok(writeln!(out, "earlier values of {keys} are erased after {age}{in_words}")?)
}

/// Prints the retention settings.
///
/// # Errors
///
/// As [`retain`].
pub(crate) async fn list_retention(
    client: &mut Client,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let lines = parse_lines(&ask_for(client, Request::new(Method::GET, "/v1/retention")).await?)?;
    let rows = lines.into_iter().map(|RetentionLine { prefix, seconds, erased }| {
        [prefix, age(seconds), erased.map_or_else(|| "-".to_owned(), |index| index.to_string())]
    });
    Ok(table::write(out, ["PREFIX", "ERASED AFTER", "ERASED UP TO"], rows)?)
}

/// Returns an age in the largest unit that divides it.
fn age(seconds: Option<u64>) -> String {
    let Some(seconds) = seconds else { return "forever".to_owned() };
    let mut units = [(86_400, "d"), (3600, "h"), (60, "m"), (1, "s")].into_iter();
    let (size, unit) =
        units.find(|(size, _)| seconds > 0 && seconds.is_multiple_of(*size)).unwrap_or((1, ""));
    format!("{}{unit}", seconds / size)
}
