//! Keys in the paths and fields of requests.

use etcd_log::KeyPath;
use percent_encoding::percent_decode_str;

use crate::api::http::problem::Problem;

/// Parses a key in a field.
pub(super) fn key_in(field: &[u8]) -> Result<KeyPath, Problem> {
    clean_key(std::str::from_utf8(field).map_err(|_| Problem::invalid("Key Must Be UTF-8"))?)
}

fn clean_key(text: &str) -> Result<KeyPath, Problem> {
    KeyPath::clean(text).map_err(|_| {
        let (bytes, parts) = (KeyPath::MAX_BYTES, KeyPath::MAX_PARTS);
        Problem::invalid(format!("Key Must Have At Most {bytes} Bytes And {parts} Parts"))
    })
}

/// Parses a key in a path.
#[expect(clippy::needless_bitwise_bool, reason = "without an early exit, the loop is vectorized")]
pub(in crate::api) fn key(path: &str) -> Result<KeyPath, Problem> {
    if !path.bytes().fold(false, |found, byte| found | (byte == b'%')) {
        return clean_key(path);
    }
    key_in(&percent_decode_str(path).collect::<Vec<_>>())
}
