//! Request parameters: keys from paths, and fields from queries and bodies.

mod key;
mod parse;
mod selection;
mod unused;

use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytesize::ByteSize;
use etcd_base::memory::Reservation;
use etcd_base::util::blocking::{LONG_BYTES, busy, busy_limited};
use etcd_cluster::authentication::PASSWORD_BYTES;
use etcd_cluster::publishing::filter::Actions;
use etcd_log::{EventNumber, Index, KeyRange, Right, Ttl, UserName, encode_value};
use etcd_machine::operations::{Freshness, PointInTime, TtlPolicy};
use etcd_storage::backup::{BackupUrl, InvalidUrl};
use hyper::Request;

use super::api_request::ApiRequest;
use super::form::{check_form, check_raw};
use super::problem::Problem;

pub(in crate::api) use key::{key, start_field};

/// The default timeout of a request.
pub(in crate::api) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum timeout of a request, in seconds: a year.
const MAX_TIMEOUT: f64 = 365.0 * 24.0 * 3600.0;

/// The maximum size of a body.
pub(super) const MAX_BODY_BYTES: usize = 1 << 20;

/// The maximum time to live, in seconds: a thousand years.
const MAX_TTL: u64 = 1000 * 365 * 24 * 3600;

/// The names of all fields.
const NAMES: [&str; 61] = [
    "value",
    "raw",
    "prevValue",
    "prevExist",
    "ttl",
    "index",
    "after",
    "stream",
    "timeout",
    "stale",
    "min_index",
    "detail",
    "dir",
    "children",
    "action",
    "bookmarks",
    "recursive",
    "limit",
    "start",
    "at",
    "from",
    "to",
    "reverse",
    "dry_run",
    "if_index",
    "enabled",
    "password",
    "right",
    "key",
    "range",
    "user",
    "newcomer",
    "peerUrl",
    "role",
    "exclude",
    "serializable",
    "verbose",
    "before",
    "seconds",
    "recipient",
    "bytes",
    "prefix",
    "leases",
    "match",
    "ignore_case",
    "deleted",
    "refresh",
    "exact",
    "all",
    "by",
    "sort",
    "depth",
    "pattern",
    "skip",
    "include",
    "lost",
    "plan",
    "within",
    "cluster",
    "caught_up",
    "result",
];

/// Parses a boolean in any letter case: Python's libraries send `True`.
pub(super) fn boolean(text: &[u8]) -> Option<bool> {
    if text == b"1" || text.eq_ignore_ascii_case(b"true") {
        Some(true)
    } else if text == b"0" || text.eq_ignore_ascii_case(b"false") {
        Some(false)
    } else {
        None
    }
}

/// The fields of a request. A field in the body takes precedence over one in the query. If a name
/// occurs twice in one of them, a read uses the first, and a write is refused: the second may be
/// the rest of a value that contains an unescaped `&`.
#[derive(Debug, Default)]
pub(in crate::api) struct Fields {
    /// The body, followed by the query. Values are decoded in place.
    text: Vec<u8>,
    /// The values of the fields, as parts of the text.
    known: Vec<(&'static str, Range<usize>)>,
    /// The first unknown names, each once.
    unknown: Vec<String>,
    /// The fields that occur twice in the body or twice in the query.
    repeated: Vec<&'static str>,
    /// Whether the fields that select keys may be repeated.
    selects: bool,
    /// The memory that is reserved for the body.
    _memory: Option<Reservation>,
}

impl Fields {
    /// Parses the query of a request.
    pub(in crate::api) fn of_query<B>(request: &Request<B>) -> Self {
        let mut fields = Self::default();
        fields.add_query(request);
        fields
    }

    /// Parses the fields of a write that stores a value. With `raw=true` in the query, the body is
    /// the value, and all other fields are in the query.
    pub(in crate::api) async fn of_set(request: &mut ApiRequest) -> Result<Self, Problem> {
        if request.uri().query().is_some() && Self::of_query(request).raw()? {
            return Box::pin(Self::of_raw_set(request)).await;
        }
        let fields = Self::of_request(request).await?;
        if fields.raw()? {
            return Err(Problem::invalid("raw must be in the query"));
        }
        Ok(fields)
    }

    async fn of_raw_set(request: &mut ApiRequest) -> Result<Self, Problem> {
        if Self::of_query(request).get("value").is_some() {
            return Err(Problem::invalid(
                "raw and value cannot be combined: the body is the value",
            ));
        }
        check_raw(request.headers())?;
        let (text, memory) = request.read_body(MAX_BODY_BYTES).await?;
        let known = vec![("value", 0..text.len())];
        let mut fields = Self { text, known, _memory: memory, ..Self::default() };
        fields.add_query(request);
        Ok(fields)
    }

    /// Parses the body and the query of a request. Refuses a body that is not a form.
    pub(in crate::api) fn of_request(
        request: &mut ApiRequest,
    ) -> impl Future<Output = Result<Self, Problem>> {
        Self::of_form(request, false)
    }

    async fn of_form(request: &mut ApiRequest, selects: bool) -> Result<Self, Problem> {
        let (text, memory) = request.read_body(MAX_BODY_BYTES).await?;
        let mut fields = Self { text, selects, _memory: memory, ..Self::default() };
        let is_long = fields.text.len() > LONG_BYTES;
        busy_limited(is_long, || fields.parse_form()).await?;
        fields.add_query(request);
        Ok(fields)
    }

    /// Parses only the body of a request. One that is not a form has no fields.
    pub(in crate::api) async fn of_body(request: &mut ApiRequest) -> Result<Self, Problem> {
        let (text, memory) = request.read_body(MAX_BODY_BYTES).await?;
        let mut fields = Self { text, _memory: memory, ..Self::default() };
        let is_long = fields.text.len() > LONG_BYTES;
        let _is_form = busy_limited(is_long, || fields.parse_form()).await.is_ok();
        Ok(fields)
    }

    fn parse_form(&mut self) -> Result<(), Problem> {
        let is_known = |name: &[u8]| NAMES.iter().any(|known| known.as_bytes() == name);
        check_form(&self.text, is_known)?;
        self.parse(0);
        Ok(())
    }

    /// Removes all fields, and frees their text. Its memory stays reserved for the command that was made
    /// from them.
    pub(in crate::api) fn clear(&mut self) {
        (self.known, self.text) = Default::default();
    }

    fn get(&self, name: &str) -> Option<&[u8]> {
        let (_, value) = self.known.iter().find(|(found, _)| *found == name)?;
        Some(&self.text[value.clone()])
    }

    /// Returns whether the request has a field.
    pub(in crate::api) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns a field as text; `None` if it is empty.
    pub(in crate::api) fn text(&self, name: &str) -> Result<Option<Arc<str>>, Problem> {
        let Some(bytes) = self.get(name).filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        let text = std::str::from_utf8(bytes);
        text.map(|text| Some(Arc::from(text))).map_err(|_| Problem::invalid("value must be UTF-8"))
    }

    /// Returns the bytes of a field; none if it is absent.
    pub(in crate::api) fn raw_bytes(&self, name: &str) -> &[u8] {
        self.get(name).unwrap_or_default()
    }

    /// Returns any bytes in a field, encoded as the log stores them.
    fn bytes_of(&self, name: &str) -> Option<Arc<str>> {
        let bytes = self.get(name)?;
        Some(busy(bytes.len() > LONG_BYTES, || Arc::from(encode_value(bytes))))
    }

    /// Returns a field that is true or false.
    #[inline]
    pub(in crate::api) fn flag(&self, name: &str) -> Result<bool, Problem> {
        let Some(text) = self.get(name) else { return Ok(false) };
        boolean(text).ok_or_else(|| Problem::invalid(format!("{name} must be true or false")))
    }

    /// Returns the value to store, which may be empty only in a raw request.
    pub(in crate::api) fn value(&self) -> Result<Option<Arc<str>>, Problem> {
        if self.raw()? { Ok(self.bytes_of("value")) } else { self.text("value") }
    }

    /// Returns `prevValue`. A form cannot name the empty value, so an empty field in it is an error
    /// rather than no condition.
    pub(in crate::api) fn prev_value(
        &self,
        if_empty: &'static str,
    ) -> Result<Option<Arc<str>>, Problem> {
        if self.raw()? {
            return Ok(self.bytes_of("prevValue"));
        }
        match (self.get("prevValue"), self.text("prevValue")?) {
            (Some(_), None) => Err(Problem::invalid(if_empty)),
            (_, prev_value) => Ok(prev_value),
        }
    }

    /// Returns whether the key must not exist yet.
    pub(in crate::api) fn creates(&self) -> Result<bool, Problem> {
        match self.get("prevExist").map(boolean) {
            None => Ok(false),
            Some(Some(false)) => Ok(true),
            Some(_) => Err(Problem::invalid("set: prevExist must be false")),
        }
    }

    /// Returns whether the key may exist already.
    pub(in crate::api) fn may_exist(&self) -> Result<bool, Problem> {
        Ok(self.get("prevExist").is_none() || self.flag("prevExist")?)
    }

    pub(in crate::api) fn ttl(&self) -> Result<Option<Ttl>, Problem> {
        let bad = "set: ttl must be a whole number of seconds, 1 or more";
        let ttl = self.number_or_none("ttl", bad)?;
        ttl.map(|ttl| Ttl::new(ttl.min(MAX_TTL)).ok_or(Problem::invalid(bad))).transpose()
    }

    /// Returns the index from which a watch starts; `None` for 0, which clients of the first etcd
    /// send for "no index".
    pub(in crate::api) fn index(&self) -> Result<Option<Index>, Problem> {
        let index = self.number_or_none("index", "Watch From Index: Valid Index Required")?;
        Ok(index.filter(|index| *index > 0).map(Index))
    }

    pub(in crate::api) fn after(&self) -> Result<Option<EventNumber>, Problem> {
        self.get("after").map(event_number).transpose()
    }

    /// Returns the requested types of events.
    pub(in crate::api) fn actions(&self) -> Result<Actions, Problem> {
        let Some(bytes) = self.get("action") else { return Ok(Actions::ALL) };
        let names = String::from_utf8_lossy(bytes);
        names.split(',').try_fold(Actions::NONE, |actions, name| {
            actions
                .with(&name.to_ascii_lowercase())
                .ok_or_else(|| Problem::unknown("action: unknown action", name))
        })
    }

    /// Returns the maximum number of results.
    pub(in crate::api) fn limit(&self) -> Result<Option<usize>, Problem> {
        let bad = "limit must be a whole number, 1 or more";
        match self.number("limit", bad)? {
            Some(0) => Err(Problem::invalid(bad)),
            lines => Ok(lines.map(|lines| usize::try_from(lines).unwrap_or(usize::MAX))),
        }
    }

    /// Returns the point in time in a field.
    pub(in crate::api) fn point_in_time(
        &self,
        field: &str,
    ) -> Result<Option<PointInTime>, Problem> {
        let Some(bytes) = self.get(field) else { return Ok(None) };
        let text = String::from_utf8_lossy(bytes);
        text.parse()
            .map(Some)
            .map_err(|_| Problem::unknown(&format!("{field}: neither an index nor a time"), &text))
    }

    /// Returns the user whose changes are requested.
    pub(in crate::api) fn by(&self) -> Result<Option<UserName>, Problem> {
        let Some(bytes) = self.get("by") else { return Ok(None) };
        let name = String::from_utf8_lossy(bytes);
        name.parse().map(Some).map_err(|_| Problem::unknown("by: not the name of a user", &name))
    }

    /// Returns the size of a quota.
    pub(in crate::api) fn bytes(&self) -> Result<Option<NonZeroU64>, Problem> {
        let Some(text) = self.text("bytes")? else { return Ok(None) };
        let size = text.parse().ok().and_then(|size: ByteSize| NonZeroU64::new(size.as_u64()));
        size.map(Some).ok_or(Problem::invalid("quota: bytes must be a size like 8GiB"))
    }

    /// Returns the URL of the backup.
    pub(in crate::api) fn backup_url(&self) -> Result<Option<BackupUrl>, Problem> {
        let Some(url) = self.text("to")? else { return Ok(None) };
        url.parse()
            .map(Some)
            .map_err(|error: InvalidUrl| Problem::invalid(format!("backup: {error}")))
    }

    /// Returns the index after which the keys must not have changed.
    pub(in crate::api) fn if_index(&self) -> Result<Option<Index>, Problem> {
        Ok(self.number("if_index", "if_index: valid index required")?.map(Index))
    }

    /// Returns how an undo sets the time to live of keys.
    pub(in crate::api) fn ttl_policy(&self) -> Result<TtlPolicy, Problem> {
        match self.get("ttl") {
            None | Some(b"rest") => Ok(TtlPolicy::Rest),
            Some(b"keep") => Ok(TtlPolicy::Keep),
            Some(b"drop") => Ok(TtlPolicy::Drop),
            Some(_) => Err(Problem::invalid("undo: ttl must be rest, keep or drop")),
        }
    }

    /// Returns whether authentication is to be enabled; `None` without the field.
    pub(in crate::api) fn enabled(&self) -> Result<Option<bool>, Problem> {
        self.get("enabled").map(|_| self.flag("enabled")).transpose()
    }

    pub(in crate::api) fn password(&self) -> Result<Option<Arc<str>>, Problem> {
        let password = self.text("password")?;
        if password.as_ref().is_some_and(|password| password.len() > PASSWORD_BYTES) {
            let text = format!("password must have at most {PASSWORD_BYTES} bytes");
            return Err(Problem::invalid(text));
        }
        Ok(password)
    }

    pub(in crate::api) fn right(&self) -> Result<Option<Right>, Problem> {
        let Some(right) = self.text("right")? else { return Ok(None) };
        right
            .parse()
            .map(Some)
            .map_err(|_| Problem::invalid("right must be read, write or readwrite"))
    }

    pub(in crate::api) fn range(&self) -> Result<Option<KeyRange>, Problem> {
        let Some(range) = self.text("range")? else { return Ok(None) };
        range.parse().map(Some).map_err(|_| Problem::invalid("range must be START,END"))
    }

    /// Returns whether each check is listed.
    pub(in crate::api) fn verbose(&self) -> Result<bool, Problem> {
        self.flag_or_name("verbose")
    }

    /// Returns whether the body of the request or its response is a value alone.
    pub(in crate::api) fn raw(&self) -> Result<bool, Problem> {
        self.flag_or_name("raw")
    }

    /// Returns a flag, which the name alone sets as well.
    fn flag_or_name(&self, name: &str) -> Result<bool, Problem> {
        if self.get(name) == Some(b"") { Ok(true) } else { self.flag(name) }
    }

    /// Returns the timeout of the request.
    pub(in crate::api) fn timeout(&self) -> Result<Option<Duration>, Problem> {
        let Some(bytes) = self.get("timeout") else { return Ok(None) };
        let seconds = std::str::from_utf8(bytes).ok().and_then(|text| text.parse::<f64>().ok());
        let seconds = seconds.filter(|seconds| *seconds >= 0.0);
        let seconds = seconds.ok_or(Problem::invalid("timeout must be a number of seconds"))?;
        Ok(Some(Duration::from_secs_f64(seconds.min(MAX_TIMEOUT))))
    }

    /// Returns how fresh the read must be.
    pub(in crate::api) fn freshness(&self) -> Result<Freshness, Problem> {
        let is_stale = self.flag("stale")?;
        Ok(match self.number("min_index", "min_index: valid index required")? {
            Some(index) => Freshness::AtLeast(Index(index)),
            None if is_stale => Freshness::Stale,
            None => Freshness::Linearizable,
        })
    }

    pub(in crate::api) fn number(
        &self,
        name: &str,
        bad: &'static str,
    ) -> Result<Option<u64>, Problem> {
        let Some(bytes) = self.get(name) else { return Ok(None) };
        number(bytes).map(Some).ok_or(Problem::invalid(bad))
    }

    /// Returns a number; `None` if the field is empty, as in the first etcd.
    fn number_or_none(&self, name: &str, bad: &'static str) -> Result<Option<u64>, Problem> {
        if self.get(name).is_some_and(<[u8]>::is_empty) {
            return Ok(None);
        }
        self.number(name, bad)
    }
}

/// Parses a number of digits only; `parse` would also accept a plus sign.
fn number(bytes: &[u8]) -> Option<u64> {
    str::from_utf8(bytes).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}

/// Parses the number of the event after which a watch starts.
pub(in crate::api) fn event_number(text: &[u8]) -> Result<EventNumber, Problem> {
    let bad = Problem::invalid("watch after event: valid event number required");
    number(text).map(EventNumber).ok_or(bad)
}

#[cfg(test)]
mod tests;
