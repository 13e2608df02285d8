//! The scan of one segment: verifies its commits in order, and decides what the bytes after the
//! last one are.

use std::num::NonZeroU64;

use crate::error::{Damage, Gap, LogError};
use crate::recovery::scanned::{Scanned, Shown, TornTail, Visit, Visitor, WholeSegment};
use crate::segments::frame::{
    self, Base, Chain, EntryHeader, FORMAT, HEADER, Header, Installed, Record,
};
use crate::segments::segment::{self, SegmentFile};
use crate::segments::tail::Place;
use crate::types::{Index, RaftIndex};

/// The scan of one segment.
pub(crate) struct SegmentScan<'a> {
    pub(crate) scanned: &'a mut Scanned,
    pub(crate) segment: &'a SegmentFile,
    pub(crate) bytes: &'a [u8],
    /// The commit after which the scan ends, because another process may be writing there.
    pub(crate) last_commit: u64,
}

/// The bytes at a position where a commit may begin.
enum Found {
    /// A valid commit: its frames with their offsets, and where it ends.
    Whole { frames: Vec<(Header, usize)>, end: usize },
    /// No valid commit, with a description of the fault.
    Broken(String),
}

impl SegmentScan<'_> {
    /// Verifies the segment and adds its records to the scanned state.
    pub(crate) fn run(&mut self, visit: &mut Option<Visitor<'_>>) -> Result<(), LogError> {
        self.check_torn_before()?;
        if let Err(what) = segment::check_header(self.bytes) {
            return self.stop(0, self.segment.first_commit, what);
        }
        let mut at = segment::FILE_HEADER;
        while at < self.bytes.len() && self.scanned.commit < self.last_commit {
            let first = at == segment::FILE_HEADER;
            let number = if first { self.segment.first_commit } else { self.next() };
            match self.read_commit(at, number)? {
                Found::Whole { frames, end } => {
                    for (header, offset) in frames {
                        self.fold(&header, offset, visit)?;
                    }
                    if first {
                        self.begin_segment();
                    }
                    let segment = self.scanned.whole.last_mut().expect("begun with its first");
                    segment.length = end;
                    self.scanned.commit = number;
                    at = end;
                }
                Found::Broken(what) => {
                    self.scanned.recovered.bytes += at as u64;
                    return self.stop(at, number, what);
                }
            }
        }
        if at == segment::FILE_HEADER {
            self.scanned.blank.push(self.segment.path.clone());
        }
        self.scanned.recovered.bytes += at as u64;
        Ok(())
    }

    fn begin_segment(&mut self) {
        let file = self.segment.clone();
        self.scanned.recovered.segments += 1;
        self.scanned.whole.push(WholeSegment { file, length: 0, has_more: false });
    }

    /// The number of the next commit.
    fn next(&self) -> u64 {
        self.scanned.commit + 1
    }

    /// Checks that a segment follows the one before it. A segment is named after its first commit.
    fn check_name(&self, number: u64) -> Result<(), LogError> {
        if self.scanned.commit > 0 && number != self.next() {
            return Err(self.gap(number));
        }
        Ok(())
    }

    /// Reads and verifies a commit with all its frames before any is applied: a commit is valid
    /// only as a whole.
    fn read_commit(&self, at: usize, number: u64) -> Result<Found, LogError> {
        let commit = match segment::read_commit(self.bytes, at, number) {
            Ok(commit) => commit,
            Err(what) => return Ok(Found::Broken(what)),
        };
        // okaywal's own checksum is correct. So these bytes were written like this, and any fault
        // within them is damage, not an interrupted write.
        if at == segment::FILE_HEADER {
            self.check_name(number)?;
        }
        let mut frames: Vec<(Header, usize)> = Vec::new();
        let mut offset = commit.frames.start;
        while offset < commit.frames.end {
            let header = frame::check(&self.bytes[offset..commit.frames.end])
                .map_err(|what| self.damage(offset, what))?;
            // That checksum does not cover the head of a commit, which okaywal may write on its own. In a
            // recycled segment, an old commit of the same length then completes it.
            if frames.is_empty() && header.commit < self.segment.first_commit {
                let what = format!("commit {number} has the frames of commit {}", header.commit);
                return Ok(Found::Broken(what));
            }
            let before = frames.last().map(|(header, _)| header);
            self.check_frame(&header, before, offset, number, at == segment::FILE_HEADER)?;
            frames.push((header, offset));
            offset += HEADER + header.length;
        }
        if frames.last().is_none_or(|(header, _)| header.left != 0) {
            return Err(self.damage(
                at,
                format!("commit {number} is incomplete: its last frames are missing"),
            ));
        }
        Ok(Found::Whole { frames, end: commit.end })
    }

    /// Checks a frame against the one before it.
    fn check_frame(
        &self,
        header: &Header,
        before: Option<&Header>,
        offset: usize,
        commit: u64,
        in_first_commit: bool,
    ) -> Result<(), LogError> {
        let opens_segment = in_first_commit && before.is_none();
        let chain = match before {
            Some(before) => Chain { sequence: before.sequence, crc: before.crc },
            None => self.scanned.chain,
        };
        // The state of the chain before the oldest segment is unknown, so its first frame is
        // trusted.
        let chain_starts = opens_segment && self.scanned.chain == Chain::default();
        if opens_segment != (header.kind == frame::BASE) {
            let what = "a base frame is only valid at the beginning of a segment".to_owned();
            return Err(self.damage(offset, what));
        }
        let expect = |what: &str, found: u64, expected: u64| {
            if found == expected {
                return Ok(());
            }
            Err(self.damage(offset, format!("frame has {what} {found:x}, expected {expected:x}")))
        };
        expect("commit", header.commit, commit)?;
        if !chain_starts {
            expect("sequence", header.sequence, chain.sequence + 1)?;
            expect("predecessor", header.previous.into(), chain.crc.into())?;
        }
        if !opens_segment {
            let salt = before.map_or(self.scanned.salt, |before| before.salt);
            expect("salt", header.salt, salt)?;
        }
        if let Some(before) = before {
            expect("frames left", header.left.into(), u64::from(before.left.saturating_sub(1)))?;
        }
        Ok(())
    }

    fn fold(
        &mut self,
        header: &Header,
        offset: usize,
        visit: &mut Option<Visitor<'_>>,
    ) -> Result<(), LogError> {
        let payload = &self.bytes[offset + HEADER..][..header.length];
        if let Some(visit) = visit {
            let record = self.decode(header, payload, offset)?;
            let index_before = self.scanned.tail.index();
            visit(&Visit {
                record: &record,
                index_before,
                path: &self.segment.path,
                offset: offset as u64,
            });
        }
        self.scanned.chain = Chain { sequence: header.sequence, crc: header.crc };
        self.scanned.salt = header.salt;
        self.scanned.recovered.frames += 1;
        if header.kind == frame::ENTRY {
            let prefix = EntryHeader::read(payload).map_err(|what| self.damage(offset, what))?;
            let place = Place {
                segment: NonZeroU64::new(self.segment.first_commit).expect("okaywal counts from 1"),
                offset: u32::try_from(offset).expect("segments are small"),
                length: u32::try_from(HEADER + header.length).expect("segments are small"),
            };
            return self.fold_entry(prefix, place, offset);
        }
        match self.decode(header, payload, offset)? {
            Record::Base(base) => self.fold_base(&base, offset)?,
            Record::Entry(_) => unreachable!("entries are folded by their heads"),
            Record::Vote(vote) => self.scanned.tail.set_vote(vote),
            Record::Truncate(truncation) => self.scanned.tail.restore_truncated(&truncation),
            Record::Purge { upto } => self.scanned.tail.purge(upto),
            Record::Committed { upto } => self.scanned.tail.set_committed(upto),
            Record::Forgotten { upto } => self.scanned.tail.forget(upto),
            Record::Install(Installed { upto, index }) => self.scanned.tail.install(upto, index),
            Record::Backfilled { upto } => self.scanned.tail.backfill(upto),
        }
        Ok(())
    }

    fn decode(&self, header: &Header, payload: &[u8], offset: usize) -> Result<Record, LogError> {
        frame::decode(header, payload).map_err(|wrong| {
            match frame::format_of(payload).filter(|format| *format > FORMAT) {
                Some(found) => {
                    let path = self.segment.path.clone();
                    LogError::NewerFormat { path, found, known: FORMAT }
                }
                None => wrong.at(&self.segment.path, offset as u64, self.scanned.next_entry()),
            }
        })
    }

    fn fold_entry(
        &mut self,
        header: EntryHeader,
        place: Place,
        offset: usize,
    ) -> Result<(), LogError> {
        if self.scanned.tail.next().is_some_and(|next| next != header.id.index) {
            let (id, last) = (header.id, self.scanned.tail.last());
            return Err(self.damage(offset, format!("entry {id} does not follow {}", Shown(last))));
        }
        self.scanned.tail.push_written(header.id, header.commands, place);
        Ok(())
    }

    /// The base frame of the oldest segment defines the initial state. In later segments it must be
    /// equal to the state computed from the segments before.
    fn fold_base(&mut self, base: &Base, offset: usize) -> Result<(), LogError> {
        if base.format > FORMAT {
            let path = self.segment.path.clone();
            return Err(LogError::NewerFormat { path, found: base.format, known: FORMAT });
        }
        let Some(node) = self.scanned.recovered.node else {
            self.scanned.recovered.node = Some(base.node);
            self.scanned.tail.start_from(base);
            return Ok(());
        };
        let state = self.scanned.tail.state();
        let expected = (node, state.vote, state.last, self.scanned.tail.index());
        let found = (base.node, base.vote, base.last, base.index);
        if found != expected {
            let what = format!(
                "segment of machine {} starts from {} and {}, expected machine {node}, {} and {}",
                base.node,
                Shown(base.last),
                base.index,
                Shown(state.last),
                self.scanned.tail.index()
            );
            return Err(self.damage(offset, what));
        }
        Ok(())
    }

    /// Decides what the end of a segment's commits is: the end of the log, an interrupted write, or
    /// damage.
    fn stop(&mut self, at: usize, commit: u64, what: String) -> Result<(), LogError> {
        let rest = &self.bytes[at..];
        let rest = &rest[..segment::length_without_zeros(rest)];
        let salt = (at > segment::FILE_HEADER).then_some(self.scanned.salt);
        let survey = segment::survey(rest, commit, salt);
        if let Some((distance, header)) = survey.next_commit {
            let (other, place) = (header.commit, at + distance);
            let what = format!("{what}; a frame of commit {other} follows at byte {place}");
            return Err(self.damage(at, what));
        }
        if at <= segment::FILE_HEADER {
            self.check_blank(commit)?;
            self.scanned.blank.push(self.segment.path.clone());
        } else if let Some(segment) = self.scanned.whole.last_mut() {
            segment.has_more = survey.torn > 0 || rest.first().is_some_and(|byte| *byte != 0);
        }
        if survey.torn > 0 {
            let (path, offset) = (self.segment.path.clone(), at as u64);
            let torn = TornTail { path, offset, bytes: survey.torn as u64, what };
            self.scanned.recovered.torn = Some(torn);
        }
        Ok(())
    }

    /// Checks the name of a segment without commits. A crash interrupted its creation, so it is
    /// named after the next commit, or after the one following that if the crash also interrupted
    /// the next one.
    fn check_blank(&self, commit: u64) -> Result<(), LogError> {
        let next = self.next();
        if self.scanned.commit == 0 || (next..=next + 1).contains(&commit) {
            return Ok(());
        }
        Err(self.gap(commit))
    }

    /// The segment begins with commit `found` instead of the next one.
    fn gap(&self, found: u64) -> LogError {
        let (found, expected) = (format!("commit {found}"), format!("commit {}", self.next()));
        Gap::before(&self.segment.path, found, expected, self.next_entry())
    }

    /// Reports damage if a segment with data follows an invalid commit: then that commit was not
    /// the end of the log.
    fn check_torn_before(&self) -> Result<(), LogError> {
        let Some(torn) = &self.scanned.recovered.torn else { return Ok(()) };
        let after_header = self.bytes.get(segment::FILE_HEADER..).unwrap_or_default();
        let commit = self.segment.first_commit;
        if segment::find_frames(after_header, None).all(|(_, header)| header.commit < commit) {
            return Ok(());
        }
        let what = format!("{}; the log continues in {}", torn.what, self.segment.path.display());
        Err(Damage::at(&torn.path, torn.offset, self.next_entry(), what))
    }

    fn damage(&self, offset: usize, what: String) -> LogError {
        Damage::at(&self.segment.path, offset as u64, self.next_entry(), what)
    }

    fn next_entry(&self) -> (RaftIndex, Index) {
        self.scanned.next_entry()
    }
}
