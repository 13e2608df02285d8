//! The sizes of commands, in memory and encoded. They bound queues, batches and messages.

use super::binary::{SetBytes, SetIf};
use super::command::{Command, TestAndSet};
use super::json_text::written;
use super::key_path::KeyPath;
use super::redacted::{Tested, TestedChange};
use super::txn::{Txn, TxnStep};
use super::value::Value;

/// Which size is wanted.
#[derive(Clone, Copy, Debug)]
pub(super) enum Measure {
    Memory,
    /// In the log, and at most a third more in an exported one.
    Written,
}

impl Measure {
    pub(super) fn text(self, text: &str) -> usize {
        match self {
            Self::Memory => text.len(),
            Self::Written => written(text),
        }
    }

    pub(super) fn key(self, key: &KeyPath) -> usize {
        match self {
            Self::Memory => key.as_bytes().len(),
            Self::Written if key.is_path() => written(key.as_str()),
            // An exported log can have six bytes for each, and its lines four times a command's size.
            Self::Written => 16 + 2 * key.as_bytes().len(),
        }
    }

    pub(super) fn value(self, value: &Value) -> usize {
        if value.is_text() {
            self.text(&value.encoded())
        } else if value.is_erased() {
            128
        } else {
            value.len()
        }
    }
}

impl Txn {
    /// Returns whether it is too large for JSON, and for what machines forward before log format 10.
    pub(super) fn is_large(&self) -> bool {
        // The rest is for the user or address around it.
        const MAX: usize = Command::MAX_JSON_BYTES - 256;
        // No byte takes more than six, so few transactions have to be read.
        let size = self.sum(Measure::Memory);
        let is_large = size > MAX || (6 * size > MAX && self.sum(Measure::Written) > MAX);
        // An erasure may make it longer, but must not raise its format. It is packed then anyway.
        is_large && !self.has_placeholder()
    }

    fn has_placeholder(&self) -> bool {
        self.steps().any(|step| match step {
            TxnStep::PutBytes { value, .. } => value.is_erased(),
            TxnStep::Txn(nested) => nested.has_placeholder(),
            _ => false,
        })
    }
}

impl Command {
    /// The maximum [size](Self::size) of a command. No machine proposes a larger one.
    pub const MAX_BYTES: usize = 96 << 20;

    /// The maximum [encoded size](Self::written_size) of a command that is not packed. It is more than 1.5 MiB of
    /// control characters take.
    pub const MAX_JSON_BYTES: usize = 12 << 20;

    /// Returns the approximate size of the command in memory, in bytes.
    pub fn size(&self) -> usize {
        64 + self.sum(Measure::Memory)
    }

    /// Returns the approximate encoded size of the command, in bytes. It is rarely too low.
    ///
    /// Reads every byte of the texts, because JSON needs six bytes for a control character.
    pub fn written_size(&self) -> usize {
        64 + self.sum(Measure::Written)
    }

    /// Sums up the sizes of all parts whose length is not bounded by a small constant.
    fn sum(&self, size: Measure) -> usize {
        let names = || self.names().into_iter().flatten().map(|it| size.text(it)).sum::<usize>();
        match self {
            Self::Set { key, value, .. }
            | Self::Create { key, value, .. }
            | Self::TestAndDelete { key, prev_value: value } => size.key(key) + size.text(value),
            Self::TestAndSet(TestAndSet { key, prev_value, value, .. }) => {
                size.key(key) + size.text(prev_value) + size.text(value)
            }
            Self::SetBytes(SetBytes { key, value, condition, .. }) => {
                let prev =
                    if let Some(SetIf::Value(prev)) = condition { size.value(prev) } else { 0 };
                32 + size.key(key) + size.value(value) + prev
            }
            Self::Delete { key }
            | Self::DeleteDir { key }
            | Self::DeleteTree { key }
            | Self::Quota { prefix: key, .. } => size.key(key),
            Self::Refresh { key, prev_value, .. } => {
                size.key(key) + size.text(prev_value.as_deref().unwrap_or_default())
            }
            Self::Sync { .. }
            | Self::Upgrade { .. }
            | Self::Compact { .. }
            | Self::Lease { .. }
            | Self::Skip {}
            | Self::SkipBy(_)
            | Self::Refused {}
            | Self::Alarm { .. }
            | Self::ShiftLeases(_)
            | Self::RestrictJoins { .. }
            | Self::OpenMetrics {}
            | Self::ExtendLeases { .. } => 0,
            Self::Restore(restore) => restore.sum(size),
            Self::Stage(stage) => {
                let changes = stage.changes.iter().map(|change| change.sum(size));
                64 + size.key(&stage.scope()) + changes.sum::<usize>()
            }
            Self::RestoreStaged(restore) => 192 + size.key(&restore.scope()),
            Self::Revert(revert) => {
                128 + revert.changes.iter().map(|it| it.sum(size)).sum::<usize>()
            }
            Self::Erase(erase) => 128 + erase.range.encoded_size(),
            Self::Retain { range, .. } => range.encoded_size(),
            Self::Tested(Tested { key, then: TestedChange::Set(value, _), .. }) => {
                128 + size.key(key) + size.value(value)
            }
            Self::Tested(Tested { key, .. }) => 128 + size.key(key),
            Self::Txn(txn) => txn.sum(size),
            Self::TakeOver(taken) => taken.sum(size),
            Self::Mirror(step) => step.sum(size),
            Self::As(asked) => 128 + size.text(asked.id.as_str()) + asked.command.sum(size),
            Self::By(authored) => {
                32 + size.text(authored.user.as_str()) + authored.command.sum(size)
            }
            // As text, an address has at most 45 characters.
            Self::From(addressed) => 80 + addressed.command.sum(size),
            Self::User { .. } | Self::Token { .. } | Self::Auth { .. } => 512 + names(),
            Self::Role { change, .. } => 128 + names() + change.size(),
            Self::Join(machine) => {
                let texts = [&machine.name, &machine.peer_url, &machine.client_url];
                texts.into_iter().map(|text| size.text(text)).sum()
            }
            Self::Leave { name } => size.text(name),
            Self::Member { change, .. } => {
                let urls = change.peer_urls().iter().chain(change.client_urls());
                64 + urls.map(|url| 3 + size.text(url)).sum::<usize>()
            }
        }
    }
}
