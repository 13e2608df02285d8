//! The keys of an undo or a history, whose fields may be repeated.

use etcd_base::util::key_pattern::KeyPattern;
use etcd_log::KeyPath;
use etcd_machine::operations::KeySelection;

use super::Fields;
use super::key::{exact_key, key_in};
use crate::api::v1::api_request::ApiRequest;
use crate::api::v1::problem::Problem;

/// The fields that select keys.
pub(super) const SELECTING: [&str; 3] = ["key", "exact", "match"];

/// The fields that any request may repeat.
pub(super) const PATTERNS: [&str; 2] = ["pattern", "skip"];

impl Fields {
    /// Returns each occurrence of one of [`PATTERNS`].
    pub(in crate::api) fn patterns(&self, name: &str) -> Result<Vec<KeyPattern>, Problem> {
        let given: Vec<_> = self.known.iter().filter(|(found, _)| *found == name).collect();
        if given.len() > KeySelection::MAX {
            return Err(Problem::invalid(format!("more than {} patterns", KeySelection::MAX)));
        }
        given.into_iter().map(|(_, range)| pattern(&self.text[range.clone()])).collect()
    }

    /// Parses a request as [`Self::of_request`], and keeps each field that selects keys.
    pub(in crate::api) async fn of_selection(request: &mut ApiRequest) -> Result<Self, Problem> {
        Self::of_form(request, true).await
    }

    /// Returns the keys that the fields select, or else the subtree of the path.
    pub(in crate::api) fn selection(&self, path: KeyPath) -> Result<KeySelection, Problem> {
        let given: Vec<_> =
            self.known.iter().filter(|(name, _)| SELECTING.contains(name)).collect();
        let (mut subtrees, mut patterns) = (Vec::new(), Vec::new());
        let skipped = self.patterns("skip")?;
        if matches!(*given, [] | [("exact", _)]) {
            subtrees.push(self.subtree_or_all(path, "undo")?);
            return Ok(KeySelection { subtrees, patterns, skipped });
        }
        if given.len() + skipped.len() > KeySelection::MAX {
            let max = KeySelection::MAX;
            return Err(Problem::invalid(format!("undo: more than {max} keys and patterns")));
        }
        if !path.is_root() || self.flag("all")? {
            let text = "undo: key and match cannot be combined with all or a key in the path";
            return Err(Problem::invalid(text));
        }
        for (name, range) in given {
            match (*name, &self.text[range.clone()]) {
                // It may be an unset variable.
                (_, []) => {
                    return Err(Problem::invalid(format!("undo: {name} must not be empty")));
                }
                ("key", field) => subtrees.push(key_in(field)?),
                ("exact", field) => subtrees.push(exact_key(field)?),
                (_, field) => patterns.push(pattern(field)?),
            }
        }
        Ok(KeySelection { subtrees, patterns, skipped })
    }
}

fn pattern(field: &[u8]) -> Result<KeyPattern, Problem> {
    let text = str::from_utf8(field).map_err(|_| Problem::invalid("match must be UTF-8"))?;
    text.parse().map_err(|error| Problem::invalid(format!("match: not a pattern: {error}")))
}
