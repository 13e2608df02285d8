//! `match=` and `ignore_case=`: the text that the keys or values of a listing must contain.

use std::sync::Arc;

use super::problem::Problem;
use super::request::Fields;

/// The text that a listing searches for.
#[derive(Clone, Debug)]
pub(super) enum Search {
    /// As it is written.
    Exact(Arc<str>),
    /// In upper case: the lower case of a Greek sigma would depend on the letter after it.
    AnyCase(String),
}

impl Search {
    /// Parses the search of a request; `None` if it has none.
    pub(super) fn of(fields: &Fields) -> Result<Option<Self>, Problem> {
        let Some(text) = fields.text("match")? else { return Ok(None) };
        let ignores_case = fields.flag("ignore_case")?;
        Ok(Some(if ignores_case { Self::AnyCase(text.to_uppercase()) } else { Self::Exact(text) }))
    }

    /// Returns whether a key or a value contains the text.
    pub(super) fn is_in(&self, searched: &str) -> bool {
        match self {
            Self::Exact(text) => searched.contains(&**text),
            Self::AnyCase(text) => searched.to_uppercase().contains(text.as_str()),
        }
    }
}
