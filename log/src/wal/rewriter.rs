//! The rewriter: writes sealed files out of their order, one at a time.
//!
//! ```text
//! entries in segments ─▶ redacted ─▶ a new sealed file; so they are not written twice
//! a sealed file       ─▶ redacted ─▶ draft ─▶ renamed to that file
//! fetched entries     ─▶ draft ─▶ in the place of a damaged file, or before the oldest one
//! ```
//!
//! A crash leaves the old file or the new one.

use std::fs::{self, File};
use std::ops::Range;

use super::pruner::Pruner;
use crate::archive::sealed::{self, Predecessor, Sealed, SealedWriter};
use crate::error::LogError;
use crate::files::IoError;
use crate::storage::{Fetched, Redact};
use crate::types::{Entry, Index, LogId, RaftIndex};

const MISFIT: LogError = LogError::NotRewritable("the fetched entries do not fit");

/// Rewrites the files of a log.
pub(super) struct Rewriter<'p>(pub(super) &'p Pruner);

impl Rewriter<'_> {
    /// See [`LogStorage::rewrite_last`](crate::LogStorage::rewrite_last).
    pub(super) fn rewrite_last(
        &self,
        range: Range<RaftIndex>,
        redact: Redact<'_>,
    ) -> Result<RaftIndex, LogError> {
        if range.is_empty() {
            return Ok(range.start);
        }
        let (log, last) = (&self.0.reader, RaftIndex(range.end.0 - 1));
        let redact = |entry: &Entry, before| {
            range.contains(&entry.id.index).then(|| redact(entry, before))?
        };
        self.exclusively(|| {
            if last >= log.tail().first() {
                return self.seal(last, &redact);
            }
            let gone = || LogError::NoLongerKept { wanted: last, first: log.first() };
            let file = log.archive().file_of(last).ok_or_else(gone)?;
            let entries = file.footer.first..file.footer.last.index.next();
            if file.footer.is_chained()
                || self.changes(entries.clone(), file.footer.before, &redact)?
            {
                self.replace(&file, entries, file.footer.before, &redact)?;
            }
            Ok(file.footer.first)
        })
    }

    /// See [`LogStorage::trim`](crate::LogStorage::trim).
    pub(super) fn trim(&self, upto: RaftIndex) -> Result<(), LogError> {
        let log = &self.0.reader;
        self.exclusively(|| {
            let Some(file) = log.archive().file_of(upto) else { return Ok(()) };
            let (mut last, mut before) = (LogId::default(), file.footer.before);
            for entry in log.iter(file.footer.first..upto.next()) {
                let entry = entry?;
                (last, before) = (entry.id, Index(before.0 + entry.commands()));
            }
            self.0.forget(last)?;
            let rest = upto.next()..file.footer.last.index.next();
            if rest.is_empty() { Ok(()) } else { self.replace(&file, rest, before, &|_, _| None) }
        })
    }

    /// See [`LogStorage::prepend`](crate::LogStorage::prepend).
    pub(super) fn prepend(&self, before: Index, entries: Fetched<'_>) -> Result<(), LogError> {
        let (log, disk) = (&self.0.reader, &*self.0.disk);
        self.exclusively(|| {
            let from = Predecessor { before, ..Predecessor::default() };
            let sealed = self.write_fetched(from, entries)?;
            sealed.backdate(&sealed::draft(log.archive().dir()));
            let footer = &sealed.footer;
            let fits = (footer.last.index.next(), footer.index) == log.state().oldest
                && before < footer.index
                && (footer.first > RaftIndex(0) || before == Index(0));
            if fits { log.archive().push_front(disk, sealed) } else { Err(MISFIT) }
        })
    }

    /// See [`LogStorage::repair`](crate::LogStorage::repair).
    pub(super) fn repair(&self, first: RaftIndex, entries: Fetched<'_>) -> Result<(), LogError> {
        let (log, archive) = (&self.0.reader, self.0.reader.archive());
        self.exclusively(|| {
            let file = archive.file_of(first).ok_or(MISFIT)?;
            let previous = first.0.checked_sub(1).and_then(|it| archive.file_of(RaftIndex(it)));
            let time = previous.as_ref().map_or_default(|it| it.footer.time);
            let from = Predecessor { before: file.footer.before, time, ..file.as_predecessor() };
            let sealed = if file.is_inferred() && previous.is_none() {
                // The oldest file may be trimmed, and then has fewer commands than its name says.
                let entries = entries.collect::<Result<Vec<_>, _>>()?;
                let commands = entries.iter().map(Entry::commands).sum();
                let before = Index(file.footer.index.0.saturating_sub(commands)).max(from.before);
                self.write_fetched(
                    Predecessor { before, ..from },
                    &mut entries.into_iter().map(Ok),
                )?
            } else {
                self.write_fetched(from, entries)?
            };
            let ends = |it: &Sealed| {
                let id = (!file.is_inferred()).then_some(it.footer.last);
                (it.footer.first, it.footer.last.index, it.footer.index, id)
            };
            if ends(&sealed) != ends(&file) {
                return Err(MISFIT);
            }
            self.put_in_place(&file, sealed)?;
            log.damaged().note(&file, false);
            Ok(())
        })
    }

    /// Writes a draft of consecutive entries.
    fn write_fetched(&self, from: Predecessor, entries: Fetched<'_>) -> Result<Sealed, LogError> {
        let dir = self.0.reader.archive().dir();
        let mut file = SealedWriter::create(&*self.0.disk, dir, from)?.unchained()?;
        let (mut next, end) = (None, self.0.reader.tail().first());
        for entry in entries {
            let entry = entry?;
            if entry.id.index >= end || next.is_some_and(|next| next != entry.id.index) {
                return Err(MISFIT);
            }
            file.push_entry(&entry)?;
            next = Some(entry.id.index.next());
        }
        next.ok_or(MISFIT)?;
        file.finish_draft()
    }

    /// Works on the archive while nothing else changes it.
    fn exclusively<T>(&self, work: impl FnOnce() -> Result<T, LogError>) -> Result<T, LogError> {
        let archive = self.0.reader.archive();
        let _sealing = archive.sealing();
        if !self.0.reader.continues_archive() {
            return Err(LogError::NotRewritable("a part of it is still being fetched"));
        }
        work().inspect_err(|_| {
            // The draft would use space that the log may need.
            let _removed = self.0.disk.remove(&sealed::draft(archive.dir()));
        })
    }

    /// Seals the entries of the segments up to one. Returns the first entry of their file.
    fn seal(&self, last: RaftIndex, redact: Redact<'_>) -> Result<RaftIndex, LogError> {
        let (log, archive) = (&self.0.reader, self.0.reader.archive());
        let (mut first, before, id, has_commands) = {
            let tail = log.tail();
            let before = tail.index_before_first();
            (tail.first(), before, tail.id(last), tail.find(before.next()).0 <= last)
        };
        let id = id.ok_or(LogError::NotRewritable("a checkpoint has replaced it"))?;
        if has_commands {
            let from = archive
                .predecessor()
                .unwrap_or_else(|| Predecessor { before, ..Predecessor::default() });
            archive.push(self.write(from, first..last.next(), redact)?.finish()?);
        } else {
            // Files are named after their commands, so these entries join the last file.
            let file = archive.newest().ok_or(LogError::NotRewritable("it has no command yet"))?;
            first = file.footer.first;
            self.replace(&file, first..last.next(), file.footer.before, redact)?;
        }
        log.tail().release(id);
        Ok(first)
    }

    /// Returns whether `redact` replaces one of the entries, which follow the command `before`.
    fn changes(
        &self,
        entries: Range<RaftIndex>,
        mut before: Index,
        redact: Redact<'_>,
    ) -> Result<bool, LogError> {
        for entry in self.0.reader.iter(entries) {
            let entry = entry?;
            if redact(&entry, before).is_some() {
                return Ok(true);
            }
            before.0 += entry.commands();
        }
        Ok(false)
    }

    /// Replaces a file by one with these entries, which follow the command `before`.
    fn replace(
        &self,
        file: &Sealed,
        entries: Range<RaftIndex>,
        before: Index,
        redact: Redact<'_>,
    ) -> Result<(), LogError> {
        let from =
            Predecessor { before, time: file.reader()?.time_before(), ..file.as_predecessor() };
        self.put_in_place(file, self.write(from, entries, redact)?.finish_draft()?)
    }

    /// Replaces a file by the draft.
    fn put_in_place(&self, file: &Sealed, new: Sealed) -> Result<(), LogError> {
        let archive = self.0.reader.archive();
        let draft = sealed::draft(archive.dir());
        // Retention goes by the age of a file.
        if let Ok(time) = fs::metadata(&file.path).and_then(|metadata| metadata.modified()) {
            File::open(&draft)
                .and_then(|it| it.set_modified(time))
                .map_err(IoError::at("write", &draft))?;
        }
        archive.replace(&*self.0.disk, new.at(file.path.clone()))
    }

    fn write(
        &self,
        from: Predecessor,
        entries: Range<RaftIndex>,
        redact: Redact<'_>,
    ) -> Result<SealedWriter<'_>, LogError> {
        let log = &self.0.reader;
        let mut file =
            SealedWriter::create(&*self.0.disk, log.archive().dir(), from)?.unchained()?;
        let mut next = entries.start;
        for entry in log.iter(entries.clone()) {
            let entry = entry?;
            file.push_entry(redact(&entry, file.index()).as_ref().unwrap_or(&entry))?;
            next = next.next();
        }
        if next == entries.end {
            Ok(file)
        } else {
            Err(LogError::NotRewritable("a checkpoint has replaced it"))
        }
    }
}
