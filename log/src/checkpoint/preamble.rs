//! The preamble of a checkpoint: the last event that has disabled authentication, if there is one.
//!
//! Release 0.7.0 refuses unknown items and fields. So this is in a frame that zstd skips.
//!
//! ```text
//! magic of a skippable frame │ 8 │ number of the event, little-endian
//!              4               4                  8
//! ```

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;

use crate::types::EventNumber;

/// The bytes before the number.
const START: [u8; 8] = *b"\x5d\x2a\x4d\x18\x08\0\0\0";

pub(super) fn write(out: &mut impl Write, auth_disabled: Option<EventNumber>) -> io::Result<()> {
    let Some(event) = auth_disabled else { return Ok(()) };
    out.write_all([START, event.0.to_le_bytes()].as_flattened())
}

pub(super) fn read(file: &File) -> io::Result<Option<EventNumber>> {
    let mut parts = [[0; 8]; 2];
    file.read_exact_at(parts.as_flattened_mut(), 0)?;
    let [start, number] = parts;
    Ok((start == START).then_some(EventNumber(u64::from_le_bytes(number))))
}
