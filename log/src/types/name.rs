//! The names of users and roles.
//!
//! | name | log format | escaped |
//! |---|---|---|
//! | `alice`, `svc-1@host` | 4 | the same |
//! | `system:master`, `Backup Client`, `/app` | 10 | `system%3Amaster`, `Backup%20Client`, `%2Fapp` |
//!
//! The log has a name as it is. The escaped form is for places with separators: keys and values of the
//! system, paths of URLs, and credentials.

use std::borrow::{Borrow, Cow};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::format::LogFormat;

/// The first log format with names that are not simple.
const ANY_NAME_FORMAT: LogFormat = LogFormat(10);

/// The maximum length of a simple name.
const MAX_SIMPLE_CHARS: usize = 64;

/// The bytes that no simple name has.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'@').remove(b'+');

/// The error of a text that is not a valid name of a user or role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected 1 to {} characters of UTF-8, and no control character", UserName::MAX_CHARS)]
pub struct InvalidName;

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// Consists of 1 to 256 characters. None of them controls a terminal, ends a line or changes the
        /// direction of text, so a name can be printed as it is.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "Arc<str>")]
        pub struct $name(Arc<str>);

        impl $name {
            /// The maximum length, in characters.
            pub const MAX_CHARS: usize = 256;

            /// Returns the name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns whether the name is possible before log format 10: it has up to 64 ASCII letters,
            /// digits and `-_.@+`, and starts with a letter or digit.
            pub fn is_simple(&self) -> bool {
                is_simple(&self.0)
            }

            /// Returns the name percent-encoded, so that it is one part of a key or a URL, and has no
            /// separator. A simple name is unchanged.
            pub fn escaped(&self) -> Cow<'_, str> {
                escape(&self.0)
            }

            /// Returns the name for which [`Self::escaped`] returns this text.
            ///
            /// # Errors
            ///
            /// If there is none.
            pub fn from_escaped(text: &str) -> Result<Self, InvalidName> {
                let name: Self = percent_decode_str(text).decode_utf8_lossy().parse()?;
                if name.escaped() == text { Ok(name) } else { Err(InvalidName) }
            }
        }

        impl TryFrom<Arc<str>> for $name {
            type Error = InvalidName;

            fn try_from(text: Arc<str>) -> Result<Self, InvalidName> {
                let is_name = is_simple(&text)
                    || (1..=Self::MAX_CHARS).contains(&text.chars().count())
                        && !text.contains(is_refused);
                if is_name { Ok(Self(text)) } else { Err(InvalidName) }
            }
        }

        impl FromStr for $name {
            type Err = InvalidName;

            fn from_str(text: &str) -> Result<Self, InvalidName> {
                Self::try_from(Arc::from(text))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name! {
    /// The name of a user.
    UserName
}

name! {
    /// The name of a role: a set of grants that several users share.
    RoleName
}

impl UserName {
    /// The superuser, who may do everything.
    pub const ROOT: &str = "root";

    /// The user whose permissions apply to requests without credentials.
    pub const GUEST: &str = "guest";

    /// Returns the superuser, [`Self::ROOT`].
    pub fn root() -> Self {
        Self(Arc::from(Self::ROOT))
    }
}

/// Returns the oldest log format that does not refuse a name.
pub(super) fn format_of(name: &str) -> LogFormat {
    if is_simple(name) { LogFormat::FIRST } else { ANY_NAME_FORMAT }
}

fn is_simple(text: &str) -> bool {
    let fits = |(at, byte): (usize, u8)| {
        byte.is_ascii_alphanumeric() || (at > 0 && b"-_.@+".contains(&byte))
    };
    (1..=MAX_SIMPLE_CHARS).contains(&text.len()) && text.bytes().enumerate().all(fits)
}

/// Returns whether no name may have a character. The list is part of the log format, so it does not
/// depend on a version of Unicode.
fn is_refused(character: char) -> bool {
    matches!(
        character,
        '\0'..='\x1f' | '\x7f'..='\u{9f}'
        // Separators of lines and paragraphs, and controls of the direction.
        | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        // It replaces any bytes that are not UTF-8, so different ones would be one name.
        | char::REPLACEMENT_CHARACTER
    )
}

fn escape(name: &str) -> Cow<'_, str> {
    match name {
        // In a path, these stand for directories.
        "." | ".." => name.replace('.', "%2E").into(),
        _ => utf8_percent_encode(name, ESCAPED).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simple_names_need_no_escape_and_no_later_format() {
        for text in ["a", "alice", "svc-1@host.example+x", &"x".repeat(64)] {
            assert_eq!(text.parse::<UserName>().unwrap().escaped(), text);
            assert_eq!(format_of(text), LogFormat::FIRST);
        }
    }

    #[test]
    fn each_other_name_has_one_escaped_form() {
        let long = "x".repeat(65);
        for (text, escaped) in [
            ("system:master", "system%3Amaster"),
            ("/a b,c~é", "%2Fa%20b%2Cc%7E%C3%A9"),
            ("%2F", "%252F"),
            ("..", "%2E%2E"),
            ("-a", "-a"),
            (&long, &long),
        ] {
            let name: RoleName = text.parse().unwrap();
            assert_eq!((&*name.escaped(), format_of(text)), (escaped, ANY_NAME_FORMAT));
            assert_eq!(RoleName::from_escaped(escaped), Ok(name));
        }
        for other in ["%61", "a/b", "a%3ab", "%", "%FF", "%0A", "."] {
            assert_eq!(RoleName::from_escaped(other), Err(InvalidName), "{other}");
        }
    }

    #[test]
    fn names_are_short_and_printable() {
        assert!("🦀".repeat(256).parse::<UserName>().is_ok());
        for bad in ["", "a\n", "\x1b[2J", "\u{85}", "a\u{202e}", "\u{fffd}", &"x".repeat(257)] {
            assert_eq!(bad.parse::<UserName>(), Err(InvalidName), "{bad:?}");
        }
    }
}
