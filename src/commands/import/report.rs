//! What became of the entries of an import.

use std::io::{self, Write};

use etcd_base::util::printable::Printable;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::entry::{InputPosition, SkipReason};
use super::writer::ImportWrite;

/// How much of a key is shown. A line without a tab can be long.
const KEY_CHARS: usize = 200;

/// Creates a progress bar for reading this many bytes. It is hidden if standard error is not a
/// terminal.
pub(super) fn progress(what: &'static str, bytes: u64) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(bytes), ProgressDrawTarget::stderr_with_hz(10));
    let style = ProgressStyle::with_template("{msg} {bar:30} {bytes}/{total_bytes}, {eta} left");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar.with_message(what)
}

/// Returns a number with its noun.
pub(super) fn count(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

/// The entries that one quota or limit has refused.
#[derive(Debug)]
struct RefusedEntries {
    /// The text of the cluster's response.
    message: String,
    /// The first of them, which is reported with that text.
    first: InputPosition,
    /// The number of the others.
    more: u64,
}

/// Counts the entries, and writes a line to standard error for each that is not imported. Of those that one quota
/// refuses, only the first gets a line.
#[derive(Debug)]
pub(super) struct Report {
    bar: ProgressBar,
    imported: u64,
    /// Keys that exist, whose values were kept.
    kept: u64,
    /// Entries that need not be imported.
    skipped: u64,
    /// Entries that should be in the cluster, and are not.
    missing: u64,
    without_space: Vec<RefusedEntries>,
}

impl Report {
    pub(super) fn new(bar: ProgressBar) -> Self {
        Self { bar, imported: 0, kept: 0, skipped: 0, missing: 0, without_space: Vec::new() }
    }

    /// Adds the result of an entry.
    pub(super) fn add(&mut self, step: &ImportWrite, result: Result<(), SkipReason>) {
        match result {
            Ok(()) => {
                self.imported += 1;
                if let Ok((_, true)) = step.checked {
                    self.report_step(step, "replaces an earlier value of the same key");
                }
            }
            Err(SkipReason::Exists) => self.kept += 1,
            Err(reason) => {
                let (count, what) = if reason.is_harmless() {
                    (&mut self.skipped, "skipped")
                } else {
                    (&mut self.missing, "not imported")
                };
                *count += 1;
                if !self.repeats_lack_of_space(step, &reason) {
                    self.report_step(step, &format!("{what}: {reason}"));
                }
            }
        }
    }

    /// Counts an entry for which there is no space. Returns whether an earlier one had the same error.
    fn repeats_lack_of_space(&mut self, step: &ImportWrite, reason: &SkipReason) -> bool {
        let SkipReason::NoSpace(message) = reason else { return false };
        if let Some(known) = self.without_space.iter_mut().find(|known| known.message == *message) {
            known.more += 1;
            return true;
        }
        let first = step.place.clone();
        self.without_space.push(RefusedEntries { message: message.clone(), first, more: 0 });
        false
    }

    fn report_step(&self, step: &ImportWrite, what: &str) {
        let key = String::from_utf8_lossy(&step.key);
        let end = key.char_indices().nth(KEY_CHARS).map_or(key.len(), |(at, _)| at);
        let (key, rest) = (Printable(&key[..end]), if end < key.len() { "…" } else { "" });
        let colon = if step.key.is_empty() { "" } else { ": " };
        self.bar.suspend(|| {
            // If standard error is closed, the exit status still shows that entries are missing.
            let _written = writeln!(io::stderr(), "{}{colon}{key}{rest}: {what}", step.place);
        });
    }

    /// Ends the progress bar, and writes the summary.
    pub(super) fn finish(&self, is_check: bool, out: &mut dyn Write) -> io::Result<()> {
        self.bar.finish_and_clear();
        for RefusedEntries { first, more, .. } in self.without_space.iter().filter(|it| it.more > 0)
        {
            let entries = count(*more, "more entry", "more entries");
            let _written =
                writeln!(io::stderr(), "{entries} not imported, for the same reason as {first}");
        }

        let Self { imported, kept, skipped, .. } = self;
        let done = if is_check { "can import" } else { "imported" };
        write!(out, "{done} {}", count(*imported, "key", "keys"))?;
        if *kept > 0 {
            write!(out, ", kept {kept} that exist")?;
        }
        if *skipped > 0 {
            write!(out, ", skipped {}", count(*skipped, "entry", "entries"))?;
        }
        writeln!(out)
    }

    /// Returns the number of entries that should be in the cluster, and are not.
    pub(super) fn missing(&self) -> Option<u64> {
        Some(self.missing).filter(|missing| *missing > 0)
    }
}
