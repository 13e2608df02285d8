//! Creates segments with words that only a later version knows.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(unreachable_pub, reason = "several test programs share this")]

use std::fs;
use std::path::Path;

/// The length of a segment's file header, in bytes.
const FILE_HEADER: usize = 9;

/// The number of bytes before and after the frames of a commit.
const AROUND_FRAMES: (usize, usize) = (14, 5);

/// The length of a frame's header, in bytes.
const FRAME_HEADER: usize = 40;

/// Replaces a word in the only segment of a closed log by one of the same length, and corrects all
/// checksums.
pub fn replace_word(wal: &Path, word: &str, by: &str) {
    assert_eq!(word.len(), by.len());
    let path = wal.join("wal-1");
    let mut bytes = fs::read(&path).unwrap();
    let (word, by) = (format!("\"{word}\""), format!("\"{by}\""));
    let found = bytes.windows(word.len()).position(|part| part == word.as_bytes());
    let at = found.expect("the word is in the log");
    bytes[at..at + by.len()].copy_from_slice(by.as_bytes());
    sign(&mut bytes);
    fs::write(&path, bytes).unwrap();
    // The high-water mark contains the old checksum of the last frame.
    fs::remove_file(wal.join("witness")).unwrap();
}

/// Corrects the checksums of all frames and commits.
fn sign(bytes: &mut [u8]) {
    let length_at = |bytes: &[u8], at: usize| {
        u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
    };
    let (mut at, mut previous) = (FILE_HEADER, None);
    while at < bytes.len() && bytes[at] == bytes[FILE_HEADER] {
        let start = at + AROUND_FRAMES.0;
        let end = start + length_at(bytes, start - 4);
        let mut frame = start;
        while frame < end {
            let next = frame + FRAME_HEADER + length_at(bytes, frame + 8);
            if let Some(previous) = previous {
                bytes[frame + 32..frame + 36].copy_from_slice(&u32::to_le_bytes(previous));
            }
            let header = crc32c::crc32c(&bytes[frame..frame + 36]);
            let crc = crc32c::crc32c_append(header, &bytes[frame + FRAME_HEADER..next]);
            bytes[frame + 36..frame + FRAME_HEADER].copy_from_slice(&crc.to_le_bytes());
            (previous, frame) = (Some(crc), next);
        }
        let crc = crc32c::crc32c(&bytes[start..end]);
        bytes[end..end + 4].copy_from_slice(&crc.to_le_bytes());
        at = end + AROUND_FRAMES.1;
    }
}
