//! Batches: the commands of one Raft entry, and the leader's time.
//!
//! ```text
//! {"time":"2026-11-22T10:00:00.000000000Z","commands":[
//!    {"set":{"key":"/foo","value":"bar","ttl":5}},
//!    {"delete":{"key":"/old"}}],
//!  "check":{"entry":57,"index":41,"event":40,"time":"…","digest":"…"}}   in some batches
//! ```
//!
//! Unknown fields are rejected, never skipped.

use serde::{Deserialize, Serialize};

use super::command::Command;
use super::format::LogFormat;
use super::numbers::{Digest, EventNumber, Index, LogTime, RaftIndex};
use super::skip::SkipLengths;

/// The content of one Raft entry: the leader's time, and the commands that it proposed together.
///
/// A batch without commands is a *tick*: it only advances the log clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// The leader's clock when it proposed the batch.
    pub time: LogTime,
    /// The commands, in the order of their indices.
    pub commands: Vec<Command>,
    /// The proposer's state before this batch, for comparison; absent from most batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
}

/// A machine's position and digest after it applied an entry.
///
/// A machine that applied the same entry and has another position or digest has diverged, and must
/// stop.
///
/// Checks that earlier releases have logged have no `entry`. They can be compared only at exactly
/// the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// The last entry that the state contains; absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<RaftIndex>,
    /// The index of the last command.
    pub index: Index,
    /// The number of the last event.
    pub event: EventNumber,
    /// The logged time.
    pub time: LogTime,
    /// The hash over all commits up to this position.
    pub digest: Digest,
}

impl Batch {
    /// Creates a batch without a check.
    pub fn new(time: LogTime, commands: Vec<Command>) -> Self {
        Self { time, commands, check: None }
    }

    /// Returns whether the batch skips numbers: see [`Command::Skip`].
    pub fn is_skip(&self) -> bool {
        self.skip().is_some()
    }

    /// Returns how many numbers the batch skips, if its only command is [`Command::Skip`] or [`Command::SkipBy`].
    pub fn skip(&self) -> Option<SkipLengths> {
        match self.commands[..] {
            [Command::Skip {}] => Some(SkipLengths::default()),
            [Command::SkipBy(lengths)] => Some(lengths),
            _ => None,
        }
    }

    /// Returns how many indexes the batch takes: one for each command, unless it is a skip.
    pub fn indexes(&self) -> u64 {
        self.skip().map_or(self.commands.len() as u64, |lengths| lengths.indexes.get())
    }

    /// Returns a batch with the first `commands` commands only, for a replay that stops within it.
    pub fn first(&self, commands: usize) -> Self {
        self.part(0, commands)
    }

    /// Returns `commands` commands of the batch, without the first `skip`. The check is kept only
    /// if the part starts with the first command, because it describes the state before that.
    pub fn part(&self, skip: usize, commands: usize) -> Self {
        let check = self.check.filter(|_| skip == 0);
        let commands = self.commands.iter().skip(skip).take(commands).cloned().collect();
        Self { time: self.time, commands, check }
    }

    /// Returns the maximum number of keys that the commands change. Keys that expire meanwhile are
    /// not included.
    pub fn changes(&self) -> usize {
        self.commands.iter().map(Command::changes).sum()
    }

    /// Returns the oldest log format that supports all commands of the batch.
    pub fn format(&self) -> LogFormat {
        self.commands.iter().map(Command::format).max().unwrap_or(LogFormat::FIRST)
    }

    /// Returns the newest log format that a command of the batch activates, if one does.
    pub fn puts_in_force(&self) -> Option<LogFormat> {
        self.commands.iter().filter_map(Command::puts_in_force).max()
    }

    /// Returns the approximate size of the batch in memory, in bytes.
    pub fn size(&self) -> usize {
        64 + self.commands.iter().map(Command::size).sum::<usize>()
    }

    /// Returns the approximate encoded size of the batch, in bytes. It is rarely too low.
    pub fn written_size(&self) -> usize {
        64 + self.commands.iter().map(Command::written_size).sum::<usize>()
    }
}
