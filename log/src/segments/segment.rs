//! Segments: okaywal's files, read by a parser of our own.
//!
//! ```text
//! okw\0 │ n │ n bytes of version │ entry │ entry │ … │ zeros, or older bytes
//!
//! entry = 1 │ number, 8 bytes │ 2 │ length, 4 bytes │ frames │ CRC, 4 bytes │ 3
//! ```
//!
//! An okaywal entry is one commit of this log: one chunk, one fsync. The name of the file, `wal-N`,
//! contains the number of its first commit.
//!
//! okaywal stops reading at the first invalid marker and overwrites what follows. So this parser
//! verifies the segments before okaywal opens them.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::error::LogError;
use crate::files::IoError;
use crate::segments::frame;

/// The version that okaywal stores in each segment.
pub(crate) const VERSION: &[u8] = b"etcd";

/// The number of okaywal's bytes before the frames of a commit.
pub(crate) const BEFORE_FRAMES: usize = 1 + 8 + 1 + 4;

/// The number of okaywal's bytes after the frames of a commit.
pub(crate) const AFTER_FRAMES: usize = 4 + 1;

/// The length of a segment's file header, in bytes.
pub(crate) const FILE_HEADER: usize = 5 + VERSION.len();

/// The number of released segments that are kept for reuse after a restart. Creating one delays a
/// commit by 12 ms.
pub(crate) const MAX_SPARE: usize = 4;

/// The number of released segments that keep their disk space while the log is open. It exceeds the
/// number of segments between two checkpoints. Further ones are truncated, which makes commits
/// slower when they are reused, because their space is no longer allocated. In tests it is small,
/// so that the crash matrix covers truncation.
pub(crate) const MAX_SPARE_WHILE_OPEN: usize = if cfg!(test) { 2 } else { 32 };

const NEW_ENTRY: u8 = 1;
const CHUNK: u8 = 2;
const END_OF_ENTRY: u8 = 3;

/// A segment in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentFile {
    /// The number of its first commit.
    pub(crate) first_commit: u64,
    pub(crate) path: PathBuf,
}

/// A commit whose okaywal bytes are valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    /// The range of its frames in the file.
    pub(crate) frames: Range<usize>,
    /// The offset at which the next commit begins.
    pub(crate) end: usize,
}

/// The segments of a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    /// The segments that may contain commits, oldest first.
    pub(crate) segments: Vec<SegmentFile>,
    /// The released segments that can be reused.
    pub(crate) spare: Vec<PathBuf>,
}

/// Lists the segments of a directory.
///
/// # Errors
///
/// If the directory cannot be read, or contains another file that okaywal would read as a segment,
/// such as `wal-1-bak`.
pub(crate) fn list(dir: &Path) -> Result<Listing, LogError> {
    let mut listing = Listing::default();
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(listing),
        Err(error) => return Err(IoError::at("list", dir)(error).into()),
    };
    for entry in entries {
        let path = entry.map_err(IoError::at("list", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(first_commit) = number_for_okaywal(name) else { continue };
        if first_commit > 0 && name == format!("wal-{first_commit}") {
            listing.segments.push(SegmentFile { first_commit, path });
        } else if first_commit > 0 && name == format!("wal-{first_commit}-cp") {
            listing.spare.push(path);
        } else {
            return Err(LogError::Stray(path));
        }
    }
    listing.segments.sort_by_key(|segment| segment.first_commit);
    Ok(listing)
}

/// Returns the number that okaywal parses from a file name. It ignores what follows.
fn number_for_okaywal(name: &str) -> Option<u64> {
    let mut parts = name.split('-');
    (parts.next() == Some("wal")).then(|| parts.next()?.parse().ok()).flatten()
}

/// Returns the path of the segment that begins with this commit.
pub(crate) fn path(dir: &Path, first_commit: u64) -> PathBuf {
    dir.join(format!("wal-{first_commit}"))
}

/// Checks the file header of a segment.
pub(crate) fn check_header(bytes: &[u8]) -> Result<(), String> {
    let length = u8::try_from(VERSION.len()).expect("the version is a word");
    let expected = [b"okw\0".as_slice(), &[length], VERSION].concat();
    match bytes.get(..FILE_HEADER) {
        Some(found) if found == expected => Ok(()),
        Some(found) => Err(format!("file begins with {found:02x?}, expected {expected:02x?}")),
        None => {
            Err(format!("file has {} bytes, too few for a header of {FILE_HEADER}", bytes.len()))
        }
    }
}

/// Reads the commit at `at`, which must have this number, and verifies okaywal's bytes around its
/// frames.
///
/// # Errors
///
/// Returns a description of the fault.
pub(crate) fn read_commit(bytes: &[u8], at: usize, number: u64) -> Result<Commit, String> {
    let rest = &bytes[at..];
    let before = rest
        .first_chunk::<BEFORE_FRAMES>()
        .ok_or_else(|| format!("commit is truncated: {} bytes left", rest.len()))?;
    if before[0] != NEW_ENTRY {
        return Err(format!("no commit here: marker {}, expected {NEW_ENTRY}", before[0]));
    }
    let found = u64::from_le_bytes(before[1..9].try_into().expect("eight bytes"));
    if found != number {
        return Err(format!("commit has number {found}, expected {number}"));
    }
    if before[9] != CHUNK {
        return Err(format!("commit {number} has marker {}, expected {CHUNK}", before[9]));
    }
    let length = u32::from_le_bytes(before[10..14].try_into().expect("four bytes")) as usize;
    let room = rest.len().saturating_sub(BEFORE_FRAMES + AFTER_FRAMES);
    if length > room {
        return Err(format!("commit {number} claims {length} bytes, {room} are left"));
    }
    let frames = BEFORE_FRAMES..BEFORE_FRAMES + length;
    let crc = u32::from_le_bytes(rest[frames.end..][..4].try_into().expect("four bytes"));
    let expected = crc32c::crc32c(&rest[frames.clone()]);
    if crc != expected {
        return Err(format!("commit {number} has checksum {crc:08x}, expected {expected:08x}"));
    }
    let end = frames.end + AFTER_FRAMES;
    if rest[end - 1] != END_OF_ENTRY {
        return Err(format!(
            "commit {number} ends with marker {}, expected {END_OF_ENTRY}",
            rest[end - 1]
        ));
    }
    Ok(Commit { frames: at + frames.start..at + frames.end, end: at + end })
}

/// Returns the valid frames in `bytes`, each with its offset. One that is too new shows that an invalid
/// commit before it is not just an interrupted write at the end of the log.
///
/// A binary value can contain frames. So the search skips the payloads that it finds, and takes only
/// frames with the salt of the segment, if that is known.
pub(crate) fn find_frames(
    bytes: &[u8],
    salt: Option<u64>,
) -> impl Iterator<Item = (usize, frame::Header)> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let (at, header) = (from..bytes.len()).find_map(|at| {
            let rest = &bytes[at..];
            let is_ours = || salt.is_none_or(|salt| rest.starts_with(&salt.to_le_bytes()));
            (frame::is_plausible(rest) && is_ours())
                .then(|| Some((at, frame::check(rest).ok()?)))?
        })?;
        from = at + frame::HEADER + header.length;
        Some((at, header))
    })
}

/// The content of a segment after its last valid commit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Survey {
    /// A frame of a later commit, and its offset. It shows that the expected commit was written and
    /// is damaged.
    pub(crate) next_commit: Option<(usize, frame::Header)>,
    /// The length of an interrupted commit, in bytes. Data from an earlier use of the segment does
    /// not count.
    pub(crate) torn: usize,
}

/// Examines the bytes after the last valid commit of a segment, where the commit with this number
/// is expected.
///
/// The commit is partly there if its first bytes are, or if one of its frames is found later. All
/// other data is from an earlier use of the segment: frames of lower commits, and the rest of an
/// overwritten one.
///
/// `salt` is that of the segment's valid commits, if it has any.
pub(crate) fn survey(rest: &[u8], commit: u64, salt: Option<u64>) -> Survey {
    let first = || frame::check(rest.get(BEFORE_FRAMES..)?).ok().filter(|it| it.commit == commit);
    let salt = salt.or_else(|| first().map(|header| header.salt));
    let mut torn = begun_length(rest, commit);
    for (at, header) in find_frames(rest, salt) {
        if header.commit > commit {
            return Survey { next_commit: Some((at, header)), torn: 0 };
        }
        if header.commit == commit {
            torn = torn.max(at + frame::HEADER + header.length);
        }
    }
    Survey { next_commit: None, torn }
}

/// Returns how many bytes of the commit with this number exist, if it begins here.
fn begun_length(rest: &[u8], commit: u64) -> usize {
    let header = [[NEW_ENTRY].as_slice(), &commit.to_le_bytes(), &[CHUNK]].concat();
    if rest.is_empty() || !header.starts_with(&rest[..rest.len().min(header.len())]) {
        return 0;
    }
    let length = rest.get(header.len()..BEFORE_FRAMES).and_then(|length| length.try_into().ok());
    let length = length.map_or(usize::MAX, |length| u32::from_le_bytes(length) as usize);
    rest.len().min(length.saturating_add(BEFORE_FRAMES + AFTER_FRAMES))
}

/// Returns the length without trailing zeros.
pub(crate) fn length_without_zeros(bytes: &[u8]) -> usize {
    // Most of a new segment is zeros, and whole pages are compared much faster than single bytes.
    let mut rest = bytes;
    while let Some(shorter) = rest.strip_suffix(&[0; 4096]) {
        rest = shorter;
    }
    rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
