//! `etcd import`: writes the keys of an export into a running cluster.
//!
//! ```text
//! file ─▶ export ─▶ check: the directories     first pass: an invalid export writes nothing
//! file ─▶ export ─▶ check ─▶ writer ─▶ cluster second pass
//!                      └────────┴─▶ report     what was not imported, and why
//! ```
//!
//! One entry is read at a time, so the size of an export is not limited by the memory.

pub(crate) mod args;
mod check;
mod entry;
mod export;
mod input;
mod json;
mod lines;
mod listing;
mod report;
mod rows;
mod snapshot;
mod table;
mod tree;
mod writer;

use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use chrono::Utc;
use etcd_follow::Client;
use etcd_log::KeyPath;
use tokio::sync::mpsc;

use crate::keys::KeyError;
use check::Checker;
pub(crate) use entry::Format;
use entry::{Entry, SkipReason};
use export::{Closed, ReadError};
use input::Input;
use report::{Report, count, progress};
use writer::{ImportWrite, Writer};

/// The maximum size of a value: that of a request body.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// The same for exact keys, which may be written with a call of etcd v3.
const MAX_EXACT_VALUE_BYTES: usize = 3 << 19;

/// The number of entries that are read ahead of the writes.
const STEPS_AHEAD: usize = 32;

/// The arguments of an import.
#[derive(Clone, Debug)]
pub struct Import {
    /// The export; `-` for standard input.
    pub file: PathBuf,
    /// The format; `None` to recognize it.
    pub format: Option<Format>,
    /// The directory to import into.
    pub prefix: KeyPath,
    /// Whether to keep the values of keys that exist.
    pub if_absent: bool,
    /// Whether to take keys as they are written. Those of a listing always are.
    pub exact: bool,
    /// Whether to accept an empty input, and an export whose values are all empty.
    pub(crate) allow_empty: bool,
    /// The lifetime of keys with a lease, in seconds. Without it, they are not imported.
    pub(crate) lease_ttl: Option<NonZeroU64>,
}

/// The reason why an import fails.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The export cannot be read to its end.
    #[error("cannot read {}", name_of(file))]
    Read {
        /// The file.
        file: PathBuf,
        /// The error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// No machine can respond.
    #[error(transparent)]
    Unreachable(#[from] KeyError),
    /// The cluster accepts no more writes.
    #[error("stopped at {place}: {message}")]
    Stopped {
        /// The first entry that was not written.
        place: String,
        /// The error message of the machine.
        message: String,
    },
    /// Some entries cannot be imported. All others were.
    #[error("{} be imported", count(*.0, "entry cannot", "entries cannot"))]
    Partial(u64),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

fn name_of(file: &Path) -> std::path::Display<'_> {
    let is_stdin = file == Path::new(input::STDIN);
    if is_stdin { Path::new("standard input").display() } else { file.display() }
}

impl ImportError {
    /// Returns the exit status.
    pub fn status(&self) -> u8 {
        match self {
            Self::Unreachable(error) => error.status(),
            Self::Partial(_) => 8,
            _ => 1,
        }
    }
}

/// Writes the keys of an export into a cluster; without a cluster, only checks them.
///
/// # Errors
///
/// If the export cannot be read; then no key was written. If the cluster cannot be reached or
/// accepts no more writes. [`ImportError::Partial`] if entries are missing in the cluster.
pub async fn import(
    import: Import,
    cluster: Option<&Client>,
    out: &mut dyn Write,
) -> Result<(), ImportError> {
    let file = import.file.clone();
    let cannot_read = |source: ReadError| ImportError::Read { file, source: source.into() };
    let mut input = match Input::open(&import.file) {
        Ok(input) => input,
        Err(error) => return Err(cannot_read(error.into())),
    };
    let mut checker = Checker::new(import.prefix.clone(), import.lease_ttl);
    let without_slash = match survey(&mut input, &import, &mut checker) {
        Ok(count) => count,
        Err(error) => return Err(cannot_read(error)),
    };
    let bar = progress("importing", input.bytes());
    let mut report = Report::new(bar.clone());
    let (sender, steps) = mpsc::channel(STEPS_AHEAD);
    let reading = tokio::task::spawn_blocking(move || {
        let mut each = |entry| sender.blocking_send(step(entry, &mut checker)).map_err(|_| Closed);
        if input.is_blank()? {
            return Ok(());
        }
        export::read_file(input.reader(&bar)?, import.format, Utc::now(), &mut each)
    });
    let written = match cluster {
        Some(cluster) => Writer::new(cluster, import.if_absent).run(steps, &mut report).await,
        None => check_only(steps, &mut report).await,
    };
    let read = reading.await.unwrap_or_else(|error| Err(io::Error::from(error).into()));
    report.finish(cluster.is_none(), out)?;
    written?;
    if without_slash > 0 && !import.exact && import.prefix.is_root() {
        let keys = count(without_slash, "key gets", "keys get");
        tracing::warn!("{keys} a leading slash; --exact imports keys as they are written");
    }
    read.map_err(cannot_read)?;
    report.missing().map_or(Ok(()), |missing| Err(ImportError::Partial(missing)))
}

/// Reads an export for the first time, and records its directories. Refuses one that has lost its
/// keys or its values. Returns the number of keys of etcd 3 that do not begin with a slash.
fn survey(input: &mut Input, import: &Import, checker: &mut Checker) -> Result<u64, ReadError> {
    if input.is_blank()? {
        return if import.allow_empty { Ok(0) } else { Err(ReadError::Empty) };
    }
    let (now, bar) = (Utc::now(), progress("checking", input.bytes()));
    let (mut has_keys, mut has_text, mut has_values) = (false, false, false);
    let (mut has_entries, mut without_slash) = (false, 0);
    let mut each = |Entry { format, key, content, .. }: Entry| {
        checker.is_exact = import.exact || format == Format::Etcd;
        checker.has_directory_marks = format != Format::Etcd3;
        has_entries |= content != Err(SkipReason::Header);
        has_text |= content == Err(SkipReason::NoTab);
        if let Ok(content) = content {
            has_keys = true;
            // These formats cannot tell an empty value from a missing one.
            let may_omit = matches!(format, Format::Etcd3 | Format::Consul);
            has_values |= !may_omit || !content.value.is_empty();
            without_slash += u64::from(format == Format::Etcd3 && !key.starts_with(b"/"));
            checker.survey(&key, content, now);
        }
        Ok(())
    };
    let read = export::read_file(input.reader(&bar)?, import.format, now, &mut each);
    bar.finish_and_clear();
    read?;
    if !has_entries && !import.allow_empty {
        return Err(ReadError::Empty);
    }
    if has_text && !has_keys {
        return Err(ReadError::UnknownFormat);
    }
    if has_keys && !has_values && !import.allow_empty {
        return Err(ReadError::KeysOnly);
    }
    Ok(without_slash)
}

fn step(Entry { place, key, content, .. }: Entry, checker: &mut Checker) -> ImportWrite {
    let write = content.and_then(|content| checker.check(&key, content, Utc::now()));
    ImportWrite { place, key, checked: write }
}

/// Reports what an import would do.
async fn check_only(
    mut steps: mpsc::Receiver<ImportWrite>,
    report: &mut Report,
) -> Result<(), ImportError> {
    while let Some(step) = steps.recv().await {
        let checked = step.checked.as_ref().map(|_| ()).map_err(Clone::clone);
        report.add(&step, checked);
    }
    Ok(())
}
