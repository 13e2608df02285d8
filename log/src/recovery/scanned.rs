//! The result of a scan: the state of the log, and its segments.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::segments::frame::{Chain, Record};
use crate::segments::full_segments::FullSegment;
use crate::segments::segment::SegmentFile;
use crate::segments::tail::Tail;
use crate::types::{Index, LogId, NodeId, RaftIndex};

/// A record of the log and its position, as a scan passes them to its visitor.
#[derive(Debug)]
pub struct Visit<'a> {
    /// The record.
    pub record: &'a Record,
    /// The index of the last command before it.
    pub index_before: Index,
    /// The segment.
    pub path: &'a Path,
    /// The offset of its frame in the segment, in bytes.
    pub offset: u64,
}

/// An incomplete write at the end of the log, interrupted by a crash. It was never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment.
    pub path: PathBuf,
    /// The offset of the write in the segment, in bytes.
    pub offset: u64,
    /// The length of the incomplete write, in bytes.
    pub bytes: u64,
    /// A description of its first fault.
    pub what: String,
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, offset, bytes, what } = self;
        write!(f, "incomplete write at byte {offset} of {}: {bytes} bytes", path.display())?;
        write!(f, ", never acknowledged ({what})")
    }
}

/// A summary of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The machine that wrote the log; `None` if there is no log.
    pub node: Option<NodeId>,
    /// The number of segments with data.
    pub segments: usize,
    /// The size of their data in bytes, without preallocated space.
    pub bytes: u64,
    /// The number of frames.
    pub frames: u64,
    /// The incomplete write at the end, if there is one.
    pub torn: Option<TornTail>,
    /// The file of the high-water mark, if it is invalid. Without the mark, a damaged last commit
    /// cannot be distinguished from an interrupted one.
    pub unreadable_high_water: Option<PathBuf>,
}

/// The state after a scan, which the writer continues from.
#[derive(Debug)]
pub(crate) struct Scanned {
    pub(crate) tail: Tail,
    pub(crate) recovered: Recovered,
    pub(crate) chain: Chain,
    /// The number of the last commit; 0 before the first.
    pub(crate) commit: u64,
    /// The salt of the newest segment.
    pub(crate) salt: u64,
    /// The segments with at least one valid commit, oldest first.
    pub(crate) whole: Vec<WholeSegment>,
    /// The segments without a valid commit: a crash interrupted their creation.
    pub(crate) blank: Vec<PathBuf>,
    /// The released segments that can be reused.
    pub(crate) spare: Vec<PathBuf>,
}

/// A segment with at least one valid commit.
#[derive(Clone, Debug)]
pub(crate) struct WholeSegment {
    pub(crate) file: SegmentFile,
    /// The end of its last commit.
    pub(crate) length: usize,
    /// Whether the commit is followed by bytes that okaywal could mistake for more commits.
    pub(crate) has_more: bool,
}

/// A callback for each record of the log.
pub(crate) type Visitor<'v> = &'v mut dyn FnMut(&Visit<'_>);

impl Scanned {
    /// Returns the newest segment with data.
    pub(crate) fn active(&self) -> Option<&WholeSegment> {
        self.whole.last()
    }

    /// Returns the segments before the newest one, which are full.
    pub(crate) fn full(&self) -> impl Iterator<Item = FullSegment> {
        self.whole.windows(2).map(|pair| FullSegment {
            first_commit: pair[0].file.first_commit,
            last_commit: pair[1].file.first_commit - 1,
        })
    }

    /// Returns the first entry and command after the valid part of the log.
    pub(crate) fn next_entry(&self) -> (RaftIndex, Index) {
        (self.tail.next().unwrap_or_default(), self.tail.index().next())
    }
}

/// Displays an entry's id, or that there is none.
pub(crate) struct Shown(pub(crate) Option<LogId>);

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(id) => write!(f, "entry {id}"),
            None => f.write_str("no entry"),
        }
    }
}
