//! Fields that a request does not use: a write refuses them, and a read reports them.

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

impl Fields {
    /// Refuses a write with a repeated field or any field that is not in `names`.
    pub(in crate::api) fn allow_only(&self, names: &[&str]) -> Result<(), Problem> {
        match self.repeated.first() {
            Some(name) => Err(Problem::invalid(format!(
                "Repeated Field: {name}; Write & In A Value As %26 (curl --data-urlencode)"
            ))),
            None => self.allow_names(names),
        }
    }

    /// Refuses a request with any field that is not in `names`.
    pub(in crate::api) fn allow_names(&self, names: &[&str]) -> Result<(), Problem> {
        let other = self.known.iter().map(|(name, _)| *name).find(|name| !names.contains(name));
        match self.unknown.first().map(String::as_str).or(other) {
            Some(name) => Err(Problem::unknown("Unknown Field", name)),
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

/// Shortens and encodes a name for a header.
fn reported(name: &str) -> String {
    if name.is_empty() {
        return "(empty)".to_owned();
    }
    let end = name.floor_char_boundary(MAX_NAME_BYTES);
    let rest = if end < name.len() { "..." } else { "" };
    format!("{}{rest}", utf8_percent_encode(&name[..end], ENCODED))
}
