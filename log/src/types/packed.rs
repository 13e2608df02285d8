//! The packed encoding: MessagePack with the names and the structure of the JSON.
//!
//! JSON has no bytes. So from log format 9 on, entries, messages and checkpoints with binary keys or
//! values are packed. Everything in them is an object, and the first byte of a packed object is not
//! ASCII, which tells the two encodings apart.

use serde::{Deserialize, Serialize};

/// The maximum nesting, which bounds the stack. It is that of `serde_json`.
const MAX_DEPTH: usize = 128;

/// The error of bytes that are not the packed form of the expected type.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct UnpackError(rmp_serde::decode::Error);

/// Appends the packed form of an object.
///
/// # Panics
///
/// If the object cannot be serialized, which none of the log's types does.
pub fn pack(out: &mut Vec<u8>, object: &impl Serialize) {
    rmp_serde::encode::write_named(out, object).expect("serialization to memory cannot fail");
}

/// Returns whether bytes begin with a packed object, and not with JSON.
pub fn is_packed(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| !first.is_ascii())
}

/// Reads what [`pack`] has written.
///
/// # Errors
///
/// If the bytes are malformed, or of another type.
pub fn unpack<'b, T: Deserialize<'b>>(bytes: &'b [u8]) -> Result<T, UnpackError> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut deserializer).map_err(UnpackError)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Txn, TxnStep};

    #[test]
    fn nesting_is_bounded() {
        let nested = |depth| {
            let txn = (0..depth).fold(Txn::default(), |txn, _| Txn::of(vec![TxnStep::Txn(txn)]));
            let mut bytes = Vec::new();
            pack(&mut bytes, &txn);
            let json = serde_json::from_slice::<Txn>(&serde_json::to_vec(&txn).unwrap());
            (json.is_ok(), unpack::<Txn>(&bytes).is_ok())
        };
        assert_eq!([40, 100].map(nested), [(true, true), (false, false)]);
    }
}
