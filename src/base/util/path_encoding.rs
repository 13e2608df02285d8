//! Percent-encoding of keys in URL paths and queries.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

/// The characters to encode in keys, points in time and cursors of listings.
pub const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');
