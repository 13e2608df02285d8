//! The bytes of a key.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use smol_str::SmolStr;

use super::escape::escape_invalid;

/// The bytes of a key, which are text for most.
#[derive(Clone)]
pub(super) enum Content {
    /// Short texts are stored inline, which saves comparisons a pointer access.
    Text(SmolStr),
    Binary(Arc<Binary>),
}

/// Bytes that are not UTF-8.
pub(super) struct Binary {
    bytes: Box<[u8]>,
    /// Their text, once it has been lent out.
    text: OnceLock<Box<str>>,
}

impl Content {
    /// Takes bytes that are not UTF-8.
    pub(super) fn binary(bytes: &[u8]) -> Self {
        Self::Binary(Arc::new(Binary { bytes: bytes.into(), text: OnceLock::new() }))
    }

    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Binary(binary) => &binary.bytes,
        }
    }

    #[inline]
    pub(super) fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// Returns a text that equals the bytes up to the first one that is not UTF-8.
    #[inline]
    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Binary(binary) => {
                binary.text.get_or_init(|| escape_invalid(&binary.bytes).into())
            }
        }
    }

    /// Returns the first bytes, which must be UTF-8.
    pub(super) fn text_before(&self, end: usize) -> &str {
        match self {
            Self::Text(text) => &text[..end],
            Self::Binary(binary) => str::from_utf8(&binary.bytes[..end]).expect("they are UTF-8"),
        }
    }
}

impl PartialEq for Content {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Content {}

impl Hash for Content {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}
