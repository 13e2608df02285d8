//! Fields that a request does not use: a write refuses them, and a read reports them.
//!
//! A read refuses those that name a position: its response would be of another state than the client believes.

use etcd_base::util::path_encoding::ENCODED;
use hyper::header::HeaderValue;
use percent_encoding::utf8_percent_encode;

use super::Fields;
use crate::api::v1::problem::Problem;

/// The maximum number of reported names. With their length, it keeps the header below the 4 KiB that
/// proxies allow for all headers.
pub(super) const MAX_REPORTED: usize = 16;

/// The maximum length of a reported name, in bytes before it is encoded.
const MAX_NAME_BYTES: usize = 32;

/// The fields that name a position in the history, in this API and in those of etcd. `start` does so in a feed.
const POSITIONS: [&str; 14] = [
    "at",
    "index",
    "after",
    "before",
    "from",
    "to",
    "start",
    "min_index",
    "if_index",
    "rev",
    "revision",
    "wait_index",
    "since",
    "until",
];

impl Fields {
    /// Refuses a read with a field that names a position, if that field is repeated, or not one that the read `takes`.
    pub(in crate::api) fn refuse_misplaced(
        &self,
        takes: impl Fn(&str) -> bool,
    ) -> Result<(), Problem> {
        if let Some(name) = self.repeated.iter().find(|name| is_position(name) && takes(name)) {
            return Err(Problem::invalid(format!("{name}= is repeated; send it once")));
        }
        let Some(name) = self.positions().find(|name| !takes(name)) else { return Ok(()) };

        let fields = POSITIONS.iter().filter(|name| takes(name)).map(|name| format!("{name}="));
        let fields = fields.collect::<Vec<_>>().join(", ");
        let advice =
            if fields.is_empty() { "omit it".to_owned() } else { format!("it takes {fields}") };
        Err(Problem::invalid(format!("this request does not take the position {name}=; {advice}")))
    }

    /// Returns the fields that name a position. Clients of the first etcd send `index=0` or no value for none.
    pub(in crate::api) fn positions(&self) -> impl Iterator<Item = &str> {
        let known = self.known.iter().map(|(name, _)| *name);
        let given = known
            .filter(|name| !matches!((*name, self.raw_bytes(name)), (_, b"") | ("index", b"0")));
        given.chain(self.unknown.iter().map(String::as_str)).filter(|name| is_position(name))
    }

    /// Refuses a write with a repeated field or any field that is not in `names`.
    pub(in crate::api) fn allow_only(&self, names: &[&str]) -> Result<(), Problem> {
        match self.repeated.first() {
            Some(name) => Err(Problem::invalid(format!(
                "repeated field: {name}; write & in a value as %26 (curl --data-urlencode)"
            ))),
            None => self.allow_names(names),
        }
    }

    /// Refuses a request with any field that is not in `names`.
    pub(in crate::api) fn allow_names(&self, names: &[&str]) -> Result<(), Problem> {
        let other = self.known.iter().map(|(name, _)| *name).find(|name| !names.contains(name));
        match self.unknown.first().map(String::as_str).or(other) {
            Some(name) => Err(Problem::unknown("unknown field", name)),
            None => Ok(()),
        }
    }

    /// Lists the fields that are unknown, repeated or without effect; `None` if there are none.
    /// Names are percent-encoded, so none looks like a remark in parentheses.
    pub(in crate::api) fn ignored(
        &self,
        has_effect: impl Fn(&str) -> bool,
        ignores_body: bool,
    ) -> Option<HeaderValue> {
        let known = self.known.iter().map(|(name, _)| name);
        let known = known.filter(|name| !has_effect(name) || self.repeated.contains(name)).copied();
        let unknown = self.unknown.iter().map(String::as_str);
        let mut names: Vec<_> = known.chain(unknown).map(reported).collect();
        if names.len() > MAX_REPORTED {
            names.truncate(MAX_REPORTED);
            names.push("(more)".to_owned());
        }
        names.extend(ignores_body.then(|| "(body)".to_owned()));
        let header = || HeaderValue::try_from(names.join(", ")).expect("the names are encoded");
        (!names.is_empty()).then(header)
    }
}

/// Returns whether a name is one of [`POSITIONS`] in any spelling, such as `minIndex`.
fn is_position(name: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes()
            .filter(|byte| !matches!(byte, b'_' | b'-'))
            .map(|byte| byte.to_ascii_lowercase())
    }
    POSITIONS.iter().any(|position| letters(position).eq(letters(name)))
}

/// Shortens and encodes a name for a header.
fn reported(name: &str) -> String {
    if name.is_empty() {
        return "(empty)".to_owned();
    }
    let end = name.floor_char_boundary(MAX_NAME_BYTES);
    let rest = if end < name.len() { "..." } else { "" };
    format!("{}{rest}", utf8_percent_encode(&name[..end], ENCODED))
}
