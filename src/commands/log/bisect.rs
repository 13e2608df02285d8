//! `etcd log bisect`: finds the first command after which a condition holds.
//!
//! ```text
//! no │ no          │ no         │ yes        binary search over the checkpoints
//!                  └─ no no no yes           replay after the last checkpoint with "no"
//! ```
//!
//! If the condition held more than once, the search finds the start of any such period after a
//! checkpoint without it. Without checkpoints it finds the first.

use std::fmt::Display;
use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_log::{KeyPath, Payload, Value};
use etcd_projections::{KeyTree, Position, TreeChange, TreeEvent, unknown_variant};
use serde::Serialize;

use super::ToolError;
use super::log_path::LogPath;
use super::progress::Progress;
use super::show::{CommitLine, commit_lines};
use super::source::OpenedLog;
use super::style::OutputStyle;
use super::walk::Walk;
use crate::shared::printable_json::write_json;

/// The condition to search for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// A key has a value.
    Holds {
        /// The key.
        key: KeyPath,
        /// The value.
        value: String,
    },
    /// A key or a directory exists.
    Exists(KeyPath),
    /// A directory contains more than this number of keys, including subdirectories.
    Over {
        /// The directory.
        directory: KeyPath,
        /// The number of keys.
        count: usize,
    },
}

/// The result of a search.
#[derive(Debug, Serialize)]
struct BisectResult {
    #[serde(flatten)]
    position: Position,
    /// The number of replayed commands.
    replayed: u64,
    /// The number of checkpoints that were read.
    checkpoints: u64,
}

/// Finds the first command after which a condition holds.
///
/// # Errors
///
/// If the condition never holds or held from the beginning, if the log cannot be read, or if the
/// output cannot be written.
pub(crate) fn bisect(
    from: &LogPath,
    condition: &Condition,
    (json, style): (bool, OutputStyle),
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let source = OpenedLog::open(from)?;
    let mut search = Bisection { source: &source, condition, checkpoints: 0 };
    let mut walk = search.start()?.shown(Progress::of("bisect", &source));
    let begun = walk.position();
    let mut state = ConditionState::of(condition, walk.state().tree());
    if state.holds() {
        return Err(ToolError::HoldsAlready { what: condition.to_string(), oldest: begun.index });
    }
    let mut replayed = 0;
    while let Some(step) = walk.next(None)? {
        let Payload::Batch(batch) = &step.payload else { continue };
        for shown in commit_lines(batch, &step.commits) {
            replayed += u64::from(shown.command.is_some());
            shown.event.into_iter().for_each(|event| state.follow(event));
            if state.holds() {
                let position = shown.position;
                let found = BisectResult { position, replayed, checkpoints: search.checkpoints };
                return if json {
                    Ok(write_json(out, &found)?)
                } else {
                    found.write(&shown, style, out)
                };
            }
        }
    }
    Err(ToolError::NeverHolds { what: condition.to_string(), last: walk.position().index })
}

impl BisectResult {
    fn write(
        &self,
        shown: &CommitLine<'_>,
        style: OutputStyle,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        shown.write_text(style, out)?;
        let Self { position: _, replayed, checkpoints } = self;
        write_effort((*replayed, *checkpoints), style, out)
    }
}

/// Writes how much of the log a search has read.
pub(super) fn write_effort(
    (replayed, checkpoints): (impl Display, impl Display),
    style: OutputStyle,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let dimmed = style.dimmed();
    writeln!(
        out,
        "{dimmed}{replayed} commands replayed, {checkpoints} checkpoints read{dimmed:#}"
    )?;
    Ok(())
}

/// A binary search over checkpoints.
struct Bisection<'a> {
    source: &'a OpenedLog,
    condition: &'a Condition,
    checkpoints: u64,
}

impl Bisection<'_> {
    /// Starts a replay from the last checkpoint without the condition, or from the beginning.
    fn start(&mut self) -> Result<Walk, ToolError> {
        let mut files = self.source.checkpoints()?;
        let (mut low, mut high) = (0, files.len());
        let mut start = None;
        while low < high {
            let middle = usize::midpoint(low, high);
            self.checkpoints += 1;
            let Some(walk) = self.source.walk_from(&files[middle]) else {
                files.remove(middle);
                high -= 1;
                continue;
            };
            if ConditionState::of(self.condition, walk.state().tree()).holds() {
                high = middle;
            } else {
                (low, start) = (middle + 1, Some(walk));
            }
        }
        start.map_or_else(|| self.source.walk(1), Ok)
    }
}

/// The value of a condition during a replay.
struct ConditionState<'a> {
    condition: &'a Condition,
    /// 1 if the key has the value, or exists; for [`Condition::Over`], the number of keys.
    count: usize,
}

impl<'a> ConditionState<'a> {
    fn of(condition: &'a Condition, tree: &KeyTree) -> Self {
        let count = match condition {
            Condition::Holds { key, value } => {
                usize::from(tree.value(key).is_some_and(|found| has_text(found, value)))
            }
            Condition::Exists(key) => usize::from(tree.entry(key).is_some()),
            Condition::Over { directory, .. } => tree.files_below(directory).count(),
        };
        Self { condition, count }
    }

    fn holds(&self) -> bool {
        match self.condition {
            Condition::Holds { .. } | Condition::Exists(_) => self.count > 0,
            Condition::Over { count, .. } => self.count > *count,
        }
    }

    /// Updates the value with the next event.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn follow(&mut self, event: &TreeEvent) {
        let is_at = |key: &KeyPath| event.key == *key;
        match (self.condition, &event.change) {
            (Condition::Holds { key, value: expected }, TreeChange::Set { value, .. })
                if is_at(key) =>
            {
                self.count = usize::from(has_text(value, expected));
            }
            // Setting a key creates its parent directories.
            (Condition::Exists(key), TreeChange::Set { .. }) if key.covers(&event.key) => {
                self.count = 1;
            }
            (Condition::Holds { key, .. } | Condition::Exists(key), change)
                if is_at(key) && !matches!(change, TreeChange::Set { .. }) =>
            {
                self.count = 0;
            }
            (Condition::Over { directory, .. }, change)
                if directory.covers(&event.key) && !is_at(directory) =>
            {
                match change {
                    TreeChange::Set { prev: None, .. } => self.count += 1,
                    TreeChange::Delete { .. } | TreeChange::Expire { .. } => self.count -= 1,
                    TreeChange::Set { .. } | TreeChange::DeleteDir | TreeChange::Refresh { .. } => {
                    }
                    _ => unknown_variant(change),
                }
            }
            _ => {}
        }
    }
}

/// Returns whether a value has this text. An erased one has none.
fn has_text(value: &Value, text: &str) -> bool {
    !value.is_erased() && value.encoded() == text
}

impl Display for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Holds { key, value } => write!(f, "{} is {value:?}", Printable(key)),
            Self::Exists(key) => write!(f, "{} exists", Printable(key)),
            Self::Over { directory, count } => {
                write!(f, "{} holds more than {count} keys", Printable(directory))
            }
        }
    }
}
