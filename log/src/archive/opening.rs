//! Opening an archive: checks all footers, and that each file follows the one before it.
//!
//! Forgotten files are left out: they only wait for their removal, and may be damaged. Unchained ones that
//! lead into the log stay, since they may have been fetched again.
//!
//! A truncated file keeps the machine from starting if it was just sealed, or if another truncated file or missing
//! history follows it. Otherwise it counts as damaged.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use super::sealed::{Predecessor, Sealed};
use crate::error::{Damage, Gap, LogError};
use crate::files::IoError;
use crate::segments::tail::Tail;
use crate::types::{Index, LogId, RaftIndex};

/// What becomes of a file whose footer cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostFooter {
    /// The archive does not open.
    Refuse,
    /// It counts as damaged, if its name and its neighbours tell which entries it had.
    Infer,
}

/// What an archive is checked against.
pub(crate) struct Opening<'o> {
    /// The segments; `None` for a copy of an archive, which may begin at any entry.
    pub(crate) tail: Option<&'o Tail>,
    pub(crate) lost_footer: LostFooter,
}

/// A file whose footer cannot be read, with the commands in its name.
struct Unreadable {
    path: PathBuf,
    commands: (Index, Index),
    error: LogError,
    /// Whether the next file is unreadable too.
    is_followed: bool,
}

impl Opening<'_> {
    /// Returns the files that are kept, oldest first.
    pub(super) fn files(&self, dir: &Path) -> Result<VecDeque<Arc<Sealed>>, LogError> {
        let (mut files, mut earlier) = (VecDeque::new(), Vec::new());
        let mut unreadable: Option<Unreadable> = None;
        for (path, first, last) in self.listed(dir)? {
            let sealed = match Sealed::open(&path, next_after(&files)) {
                Err(error @ LogError::Damage(_)) => {
                    if let Some(before) = &mut unreadable {
                        before.is_followed = true;
                    } else {
                        unreadable = Some(Unreadable {
                            path,
                            commands: (first, last),
                            error,
                            is_followed: false,
                        });
                    }
                    continue;
                }
                opened => opened?,
            };
            // This file shows whether the unreadable one before it is still needed.
            let is_forgotten = files.is_empty()
                && (RaftIndex(1)..=self.kept_from()).contains(&sealed.footer.first);
            if let Some(file) = unreadable.take() {
                let before = files.back().or(earlier.last()).map(Arc::as_ref);
                let inferred = self.infer(file, before, last_between(before, &sealed));
                if is_forgotten {
                    let may_be_fetched = before.is_some_and(|it| !it.footer.is_chained());
                    earlier.extend(inferred.ok().filter(|_| may_be_fetched).map(Arc::new));
                } else {
                    push(&mut files, inferred?)?;
                }
            }
            if sealed.footer.last.index < self.kept_from() {
                earlier.push(Arc::new(sealed));
            } else {
                check_name(&sealed, first, last, next_after(&files))?;
                push(&mut files, sealed)?;
            }
        }
        if let Some(file) = unreadable {
            // If the segments still have all of it, they must not be released for its sake.
            let tail = self.tail.filter(|tail| file.commands.0 <= tail.index_before_first());
            let end = tail.and_then(|tail| tail.last_entry_of(file.commands.1));
            let inferred =
                self.infer(file, files.back().or(earlier.last()).map(Arc::as_ref), end)?;
            push(&mut files, inferred)?;
        }
        files.front().map_or(Ok(()), |oldest| self.check_start(oldest))?;
        while let Some(file) = earlier.pop_if(|file| {
            let first = files.front().map_or(self.kept_from(), |next| next.footer.first);
            !file.footer.is_chained() && file.footer.last.index.next() == first
        }) {
            files.push_front(file);
        }
        Ok(files)
    }

    fn kept_from(&self) -> RaftIndex {
        self.tail.and_then(Tail::forgotten).map_or(RaftIndex(0), |upto| upto.index.next())
    }

    fn listed(&self, dir: &Path) -> Result<Vec<(PathBuf, Index, Index)>, LogError> {
        let mut listed = list(dir)?;
        if self.tail.is_none() {
            // While a copy is being made, a longer file replaces the newest ones. For a moment all exist.
            listed.sort_by_key(|(_, first, last)| (*first, first <= last, Reverse(*last)));
            let mut reached = Index(0);
            listed.retain(|(_, first, last)| {
                let is_replaced = first <= last && *last <= reached;
                reached = reached.max(*last);
                !is_replaced
            });
        }
        Ok(listed)
    }

    /// Describes an unreadable file by the one `before` it, and its last entry.
    fn infer(
        &self,
        file: Unreadable,
        before: Option<&Sealed>,
        last: Option<LogId>,
    ) -> Result<Sealed, LogError> {
        let Unreadable { path, commands: (first_command, last_command), error, is_followed } = file;
        let before = before.filter(|it| it.footer.index.next() == first_command);
        let first = before.map_or(self.kept_from(), |it| it.footer.last.index.next());
        let is_known = self.lost_footer == LostFooter::Infer
            && self.tail.is_some()
            && !is_followed
            && (first > RaftIndex(0) || first_command == Index(1));
        let Some(last) = last.filter(|last| is_known && first <= last.index) else {
            return Err(error);
        };
        let from = Predecessor {
            before: Index(first_command.0.saturating_sub(1)),
            ..before.map_or_default(Sealed::as_predecessor)
        };
        Ok(Sealed::inferred(path, from, first, (last, last_command))?)
    }

    /// Checks that no file is missing before the oldest one.
    fn check_start(&self, oldest: &Sealed) -> Result<(), LogError> {
        let (found, expected) = (oldest.footer.first, self.kept_from());
        if self.tail.is_none() || found <= expected {
            return Ok(());
        }
        let command = if expected > RaftIndex(0) { oldest.footer.before } else { Index(0) };
        let next = (expected, command.next());
        Err(Gap::before(&oldest.path, format!("entry {found}"), format!("entry {expected}"), next))
    }
}

/// Returns the last entry of the file between two others. Its term is not known, but is at least that of the first.
fn last_between(before: Option<&Sealed>, after: &Sealed) -> Option<LogId> {
    let index = RaftIndex(after.footer.first.0.checked_sub(1)?);
    Some(LogId { index, ..before.map_or_default(|it| it.footer.last) })
}

/// Returns the entry and the command that follow some files.
fn next_after(files: &VecDeque<Arc<Sealed>>) -> (RaftIndex, Index) {
    files.back().map_or((RaftIndex(0), Index(1)), |it| {
        (it.footer.last.index.next(), it.footer.index.next())
    })
}

fn push(files: &mut VecDeque<Arc<Sealed>>, file: Sealed) -> Result<(), LogError> {
    if let Some(before) = files.back() {
        check_order(&file, before, next_after(files))?;
    }
    files.push_back(Arc::new(file));
    Ok(())
}

/// Lists the sealed files of a directory, oldest first, with the first and last command in their
/// names.
pub(super) fn list(dir: &Path) -> Result<Vec<(PathBuf, Index, Index)>, LogError> {
    let mut files = Vec::new();
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        Err(error) => return Err(IoError::at("list", dir)(error).into()),
    };
    for entry in entries {
        let path = entry.map_err(IoError::at("list", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(commands) = name.strip_suffix(".sealed") else { continue };
        let numbers = commands.split_once('-').and_then(|(first, last)| {
            Some((Index(first.parse().ok()?), Index(last.parse().ok()?)))
        });
        let Some((first, last)) = numbers else { return Err(LogError::Stray(path)) };
        files.push((path, first, last));
    }
    files.sort_by_key(|(_, first, last)| (*first, *last));
    Ok(files)
}

/// Checks that a file contains the commands that its name states.
fn check_name(
    file: &Sealed,
    first: Index,
    last: Index,
    next: (RaftIndex, Index),
) -> Result<(), LogError> {
    let (from, to) = (file.footer.before.next(), file.footer.index);
    // An erasure may have trimmed the file.
    if to == last && (from == first || (from > first && !file.footer.is_chained())) {
        return Ok(());
    }
    let what = format!("file holds commands {from} to {to}");
    Err(Damage::at(&file.path, 0, next, what))
}

/// Checks that a file follows the one before it and begins with the entry and command `next`.
fn check_order(file: &Sealed, before: &Sealed, next: (RaftIndex, Index)) -> Result<(), LogError> {
    let begins = (file.footer.first, file.footer.before.next());
    if begins != next {
        let shown = |(entry, command)| format!("entry {entry} and command {command}");
        return Err(Gap::before(&file.path, shown(begins), shown(next), next));
    }
    let is_chained = file.footer.is_chained() && before.footer.is_chained();
    if is_chained && file.footer.previous != Some(before.hash) {
        let what = format!("file does not follow {}", before.path.display());
        return Err(Damage::at(&file.path, 0, next, what));
    }
    Ok(())
}
