//! Keys in the paths and fields of requests.

use std::borrow::Cow;

use etcd_base::util::scope::Scope;
use etcd_log::KeyPath;
use percent_encoding::percent_decode_str;

use super::Fields;
use crate::api::v1::page_state::PageState;
use crate::api::v1::problem::Problem;

/// The beginning of a `start=` whose rest is not normalized.
const AS_WRITTEN: &str = "./";

impl Fields {
    /// Returns a field that names a key.
    pub(in crate::api) fn key(&self, name: &str) -> Result<Option<KeyPath>, Problem> {
        self.get(name).map(key_in).transpose()
    }

    /// Returns the key of a request: that of its path, or `exact`, which is not cleaned. Clients of etcd v3
    /// write keys that no path names. The empty text stands for the directory that contains all keys.
    #[inline]
    pub(in crate::api) fn exact_or(&self, path: KeyPath) -> Result<KeyPath, Problem> {
        match self.get("exact") {
            None => Ok(path),
            Some(_) if !path.is_root() => {
                Err(Problem::invalid("exact and a key in the path cannot be combined"))
            }
            Some(bytes) => exact_key(bytes),
        }
    }

    /// Returns whether `prefix` selects the keys of a read. Beside another selection it has no effect, which
    /// `X-Etcd-Ignored` reports.
    #[inline]
    pub(in crate::api) fn reads_prefix(&self, path: &KeyPath) -> bool {
        let has_prefix = self.get("prefix").is_some_and(|bytes| !bytes.is_empty());
        has_prefix && path.is_root() && !self.has("exact") && !self.has("children")
    }

    /// Returns the keys of a read: those that begin with the bytes in `prefix`, or else the subtree of its key.
    #[inline]
    pub(in crate::api) fn scope(&self, path: KeyPath) -> Result<Scope, Problem> {
        if self.reads_prefix(&path)
            && let Some(prefix) = self.exact_prefix()?
        {
            return Ok(Scope::Prefix(prefix));
        }
        self.exact_or(path).map(Scope::Subtree)
    }

    /// Returns the key of a request that affects a whole subtree. An empty `exact` may be an unset
    /// variable, so all keys need `all=true`. `action` names the request in errors.
    pub(in crate::api) fn subtree_or_all(
        &self,
        path: KeyPath,
        action: &str,
    ) -> Result<KeyPath, Problem> {
        let key = self.exact_or(path)?;
        let names_no_key = key.is_top() || (key.is_root() && !self.has("exact"));
        match self.flag("all")? {
            true if names_no_key => Ok(KeyPath::top()),
            true => Err(Problem::invalid(format!("{action}: all and a key cannot be combined"))),
            false if key.is_top() => Err(Problem::invalid(format!(
                "{action}: exact must not be empty; for all keys, add all=true"
            ))),
            false => Ok(key),
        }
    }

    /// Returns the bytes in `prefix` as they are. An empty one may be an unset variable.
    pub(in crate::api) fn exact_prefix(&self) -> Result<Option<KeyPath>, Problem> {
        match self.get("prefix") {
            Some([]) => Err(Problem::invalid("prefix must not be empty")),
            prefix => prefix.map(exact_key).transpose(),
        }
    }

    /// Returns the directory in `prefix` or `exact`; by default the root.
    pub(in crate::api) fn prefix(&self) -> Result<KeyPath, Problem> {
        match self.key("prefix")? {
            Some(_) if self.has("exact") => {
                Err(Problem::invalid("exact and prefix cannot be combined"))
            }
            Some(prefix) => Ok(prefix),
            None => self.exact_or(KeyPath::root()),
        }
    }

    /// Returns the state of the earlier pages of a listing, unless `at=` names another one.
    pub(in crate::api) fn page_state(&self) -> Result<Option<PageState>, Problem> {
        let Some((state, _)) = self.get("start").and_then(PageState::split) else {
            return Ok(None);
        };
        let is_meant = self.point_in_time("at")?.is_none_or(|at| state.is_meant_by(at));
        Ok(is_meant.then_some(state))
    }

    /// Returns the key from which a listing starts, relative to the directory: a name, or for an
    /// `is_deep` listing, a path.
    pub(in crate::api) fn start(&self, is_deep: bool) -> Result<String, Problem> {
        let Some(bytes) = self.get("start").filter(|bytes| !bytes.is_empty()) else {
            return Ok(String::new());
        };
        let bytes = PageState::split(bytes).map_or(bytes, |(_, entry)| entry);
        let outside = "start must be a key below the directory";
        let written =
            if self.has("exact") { Some(bytes) } else { bytes.strip_prefix(AS_WRITTEN.as_bytes()) };
        if let Some(written) = written.filter(|written| is_deep || is_name(written)) {
            let text =
                str::from_utf8(written).map_err(|_| Problem::invalid("key must be UTF-8"))?;
            return if text.is_empty() {
                Err(Problem::invalid(outside))
            } else {
                Ok(text.to_owned())
            };
        }
        let start = key_in(bytes)?;
        if start.is_root() || (!is_deep && start.parent().is_some_and(|it| !it.is_root())) {
            return Err(Problem::invalid(outside));
        }
        Ok(start.escaped()[1..].to_owned())
    }
}

/// Returns the `start=` that [`Fields::start`] reads as this path, in a request with or without
/// `exact`.
pub(in crate::api) fn start_field(path: &str, has_exact: bool) -> String {
    let is_normalized = path.split('/').all(|part| !matches!(part, "" | "." | ".."));
    if has_exact || (is_normalized && KeyPath::clean(path).is_ok()) {
        path.to_owned()
    } else {
        format!("{AS_WRITTEN}{path}")
    }
}

/// Returns whether a field is a single part. A slash after an escaped byte divides nothing.
fn is_name(field: &[u8]) -> bool {
    let key = str::from_utf8(field).ok().and_then(KeyPath::from_escaped);
    !field.contains(&b'/') || key.is_some_and(|key| !key.is_path() && key.parent().is_none())
}

/// Parses a key that is taken as it is written, but for its escapes.
pub(super) fn exact_key(field: &[u8]) -> Result<KeyPath, Problem> {
    if field.is_empty() {
        return Ok(KeyPath::top());
    }
    let key = str::from_utf8(field).ok().and_then(KeyPath::from_escaped);
    key.ok_or(Problem::invalid("exact must be UTF-8"))
}

/// Parses a key in a field.
pub(super) fn key_in(field: &[u8]) -> Result<KeyPath, Problem> {
    clean_key(std::str::from_utf8(field).map_err(|_| Problem::invalid("key must be UTF-8"))?)
}

fn clean_key(text: &str) -> Result<KeyPath, Problem> {
    KeyPath::clean_escaped(text).map_err(|_| {
        let (bytes, parts) = (KeyPath::MAX_BYTES, KeyPath::MAX_PARTS);
        Problem::invalid(format!("key must have at most {bytes} bytes and {parts} parts"))
    })
}

/// Parses a key in a path.
pub(in crate::api) fn key(path: &str) -> Result<KeyPath, Problem> {
    if path.contains('%') { key_in(&Cow::from(percent_decode_str(path))) } else { clean_key(path) }
}
