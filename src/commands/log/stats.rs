//! `etcd log stats`: counts the commands and events of a log, and shows their rate over time.
//!
//! ```text
//! commands: 4211, 12 of them refused; set 4000, delete 150, testAndSet 61
//! events:   4230, 31 of them expiries
//! …
//! 2026-11-22T12:30:00Z  ████████▌ 512
//! 2026-11-22T12:31:00Z  █▎ 77
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io::Write;

use chrono::SecondsFormat;
use etcd_base::util::printable::Printable;
use etcd_log::{KeyPath, LogTime, Payload};
use etcd_projections::{TreeChange, is_reserved};
use serde::Serialize;

use super::ToolError;
use super::log_path::LogPath;
use super::progress::Progress;
use super::show::{CommitLine, commit_lines};
use super::source::OpenedLog;
use super::style::OutputStyle;
use crate::shared::printable_json::write_json;
use etcd_machine::command_text::Action;

/// The number of busiest keys and directories to list.
const BUSIEST: usize = 10;

/// The maximum number of intervals in the chart.
const MAX_INTERVALS: usize = 24;

/// The width of the longest bar, in characters.
const BAR_WIDTH: u64 = 50;

/// The statistics of a log.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats {
    commands: u64,
    refused: u64,
    events: u64,
    expired: u64,
    /// The approximate size of all commands in the log.
    bytes: u64,
    /// The logged times of the first and the last command.
    first: LogTime,
    last: LogTime,
    by_action: BTreeMap<&'static str, u64>,
    busiest_keys: Vec<BusyKey>,
    busiest_directories: Vec<BusyKey>,
    rate: Rate,
    #[serde(skip)]
    by_key: HashMap<String, u64>,
    #[serde(skip)]
    by_directory: HashMap<String, u64>,
}

/// A key or a directory, with its number of commands and expiries.
#[derive(Debug, Serialize)]
struct BusyKey {
    key: String,
    count: u64,
}

/// The number of commands in each interval. The intervals double in length as needed to limit their
/// number.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Rate {
    /// The start of the first interval.
    from: LogTime,
    /// The length of an interval.
    seconds: u64,
    commands: Vec<u64>,
}

/// Prints the statistics of a log as text, or as a line of JSON.
///
/// # Errors
///
/// If the log cannot be read, or the output cannot be written.
pub(crate) fn stats(
    from: &LogPath,
    (json, style): (bool, OutputStyle),
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let source = OpenedLog::open(from)?;
    let mut walk = source.walk(1)?.shown(Progress::of("stats", &source));
    let mut stats = Stats::default();
    while let Some(step) = walk.next(None)? {
        if let Payload::Batch(batch) = &step.payload {
            commit_lines(batch, &step.commits).for_each(|shown| stats.take(&shown));
        }
    }
    if stats.commands == 0 {
        return Err(ToolError::Nothing(source.path().to_owned()));
    }
    stats.busiest_keys = busiest(&stats.by_key);
    stats.busiest_directories = busiest(&stats.by_directory);
    if json { Ok(write_json(out, &stats)?) } else { stats.print(style, out) }
}

impl Stats {
    fn take(&mut self, shown: &CommitLine<'_>) {
        let key = shown.key.as_ref().map(KeyPath::as_str);
        self.events += u64::from(shown.event.is_some());
        self.refused += u64::from(shown.result.is_err());
        if let (Some(command), Some(action)) = (shown.command, shown.action) {
            self.count(shown.position.time, action, command.written_size() as u64);
            self.count_key(key);
        } else if shown.action == Some(Action::Expire) {
            self.expired += 1;
            self.count_key(key);
        }
        // These commands have no key of their own, so each one that they change counts.
        if let (Some(Action::Txn | Action::TakeOver), Some(event)) = (shown.action, shown.event)
            && !is_reserved(&event.key)
            && !matches!(event.change, TreeChange::DeleteDir)
        {
            self.count_key(Some(event.key.as_str()));
        }
    }

    fn count(&mut self, time: LogTime, action: Action, bytes: u64) {
        if self.commands == 0 {
            (self.first, self.rate.from) = (time, time);
        }
        self.last = time;
        self.commands += 1;
        self.bytes += bytes;
        *self.by_action.entry(action.name()).or_default() += 1;
        self.rate.count(time);
    }

    fn count_key(&mut self, key: Option<&str>) {
        let Some(key) = key.filter(|key| !key.is_empty()) else { return };
        *self.by_key.entry(key.to_owned()).or_default() += 1;
        if let Some((directory, _)) = key.rsplit_once('/') {
            *self.by_directory.entry(format!("{directory}/")).or_default() += 1;
        }
    }

    fn print(&self, style: OutputStyle, out: &mut dyn Write) -> Result<(), ToolError> {
        let title = style.title();
        let kinds: Vec<_> =
            self.by_action.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        let Self { commands, refused, events, expired, bytes, first, last, .. } = self;
        writeln!(out, "commands: {commands}, {refused} of them refused; {}", kinds.join(", "))?;
        writeln!(out, "events:   {events}, {expired} of them expiries")?;
        writeln!(out, "bytes:    about {bytes}")?;
        writeln!(out, "time:     {first} to {last}")?;
        for (what, busiest) in
            [("keys", &self.busiest_keys), ("directories", &self.busiest_directories)]
        {
            writeln!(out, "{title}busiest {what}:{title:#}")?;
            for BusyKey { key, count } in busiest {
                writeln!(out, "{count:>8}  {}", Printable(key))?;
            }
        }
        self.rate.print(style, out)
    }
}

/// Returns the keys with the highest counts, ordered by count and name.
fn busiest(counts: &HashMap<String, u64>) -> Vec<BusyKey> {
    let mut sorted: Vec<_> = counts.iter().collect();
    sorted.sort_by_key(|(key, count)| (Reverse(**count), *key));
    let busy = |(key, count): (&String, &u64)| BusyKey { key: key.clone(), count: *count };
    sorted.into_iter().take(BUSIEST).map(busy).collect()
}

impl Default for Rate {
    fn default() -> Self {
        Self { from: LogTime(0), seconds: 1, commands: Vec::new() }
    }
}

impl Rate {
    fn count(&mut self, time: LogTime) {
        let seconds = time.0.saturating_sub(self.from.0) / 1_000_000_000;
        while seconds / self.seconds >= MAX_INTERVALS as u64 {
            self.commands = self.commands.chunks(2).map(|pair| pair.iter().sum()).collect();
            self.seconds *= 2;
        }
        let span = usize::try_from(seconds / self.seconds).unwrap_or(MAX_INTERVALS - 1);
        if self.commands.len() <= span {
            self.commands.resize(span + 1, 0);
        }
        self.commands[span] += 1;
    }

    fn print(&self, style: OutputStyle, out: &mut dyn Write) -> Result<(), ToolError> {
        let (title, added) = (style.title(), style.added());
        let max = self.commands.iter().copied().max().unwrap_or_default().max(1);
        writeln!(out, "{title}commands per {} s:{title:#}", self.seconds)?;
        for (at, count) in (0..).zip(&self.commands) {
            let begins = self.from.plus_seconds(at * self.seconds).to_utc();
            let begins = begins.to_rfc3339_opts(SecondsFormat::Secs, true);
            writeln!(out, "  {begins}  {added}{}{added:#} {count}", bar(*count, max))?;
        }
        Ok(())
    }
}

/// Returns a bar in proportion to `max`, with a resolution of an eighth of a character.
fn bar(count: u64, max: u64) -> String {
    const EIGHTHS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];
    let eighths = u128::from(count) * u128::from(BAR_WIDTH) * 8 / u128::from(max);
    let eighths = usize::try_from(eighths).unwrap_or_default();
    "█".repeat(eighths / 8) + EIGHTHS[eighths % 8]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_double_without_loss() {
        let mut rate = Rate::default();
        for second in [0, 1, 1, 23, 24, 1000, 1000, 100_000] {
            rate.count(LogTime(0).plus_seconds(second));
            assert!(rate.commands.len() <= MAX_INTERVALS, "{rate:?}");
        }
        assert_eq!(rate.commands.iter().sum::<u64>(), 8);
        assert_eq!((rate.seconds, rate.commands.last()), (8192, Some(&1)));
    }

    #[test]
    fn bar_length_is_proportional() {
        assert_eq!((&*bar(0, 7), &*bar(1, 400)), ("", "▏"));
        assert_eq!(bar(3, 3).chars().count() as u64, BAR_WIDTH);
        assert_eq!(bar(u64::MAX, u64::MAX), bar(1, 1));
    }
}
