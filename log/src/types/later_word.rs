//! Unknown words: tells data of a later version from damaged data.
//!
//! Commands and fields that this version does not know are rejected, never skipped. If the
//! encoding around them is well-formed, a later version has written them.

use serde::de::IgnoredAny;
use serde_json::error::Category;

use super::packed::{UnpackError, unpack};

/// The phrase in the text of every error that a later version's data causes.
pub const WRITTEN_LATER: &str = "written by a later version";

/// The error of a command, value or field that this version does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown {kind} `{word}`, {WRITTEN_LATER}")]
pub struct LaterWord {
    /// The kind of word: `word` or `field`.
    kind: &'static str,
    /// The unknown word.
    word: String,
}

impl LaterWord {
    /// Returns the unknown word that made deserialization fail; `None` if the JSON is malformed, or
    /// the error has another cause.
    pub fn of(json: &[u8], error: &serde_json::Error) -> Option<Self> {
        // The parser stopped at the unknown word, so the rest of the text is still unchecked.
        let is_whole = || serde_json::from_slice::<IgnoredAny>(json).is_ok();
        if error.classify() != Category::Data || !is_whole() {
            return None;
        }
        Self::named_in(&error.to_string())
    }

    /// As [`Self::of`], for the packed encoding.
    pub fn of_packed(bytes: &[u8], error: &UnpackError) -> Option<Self> {
        Self::named_in(&error.to_string()).filter(|_| unpack::<IgnoredAny>(bytes).is_ok())
    }

    /// serde offers the word only as part of its message. A test checks these prefixes.
    fn named_in(text: &str) -> Option<Self> {
        [("unknown variant `", "word"), ("unknown field `", "field")].into_iter().find_map(
            |(begins, kind)| {
                let (word, _) = text.strip_prefix(begins)?.split_once('`')?;
                Some(Self { kind, word: word.to_owned() })
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Batch, KeyPath};

    fn word_in(commands: &str) -> Option<String> {
        let text = format!(r#"{{"time":"2013-07-11T20:31:12Z","commands":[{commands}]}}"#);
        let error = serde_json::from_str::<Batch>(&text).unwrap_err();
        let word = LaterWord::of(text.as_bytes(), &error);
        if let Ok(object) = serde_json::from_str::<serde_json::Value>(&text) {
            let mut packed = Vec::new();
            crate::types::pack(&mut packed, &object);
            assert_eq!(LaterWord::of_packed(&packed, &unpack::<Batch>(&packed).unwrap_err()), word);
        }
        word.map(|word| word.to_string())
    }

    #[test]
    fn unknown_words_are_not_reported_as_damage() {
        let later = |what: &str| Some(format!("unknown {what}, written by a later version"));
        let long = format!("unknown field `x`{}", "x".repeat(KeyPath::MAX_BYTES));
        let long = format!(r#"{{"set":{{"key":"{long}","value":"b"}}}}"#);
        for (commands, expected) in [
            (r#"{"paint":{"key":"/a"}}"#, later("word `paint`")),
            (r#"{"set":{"key":"/a","value":"b","color":"red"}}"#, later("field `color`")),
            (r#"{"user":{"name":"a","change":{"paint":"red"}}}"#, later("word `paint`")),
            (
                r#"{"by":{"user":"a","do":{"as":{"id":"x","hash":"1","since":0,"do":{"paint":1}}}}}"#,
                later("word `paint`"),
            ),
            (r#"{"set":{"key":"/a"}}"#, None),
            (&long, None),
            (r#"{"delete":{"key":"/a"}"#, None),
            (r#"{"paint":{"key":"/a"}"#, None),
            (r#"{"delete":{"key":7}}"#, None),
        ] {
            assert_eq!(word_in(commands), expected, "{commands}");
        }
    }
}
