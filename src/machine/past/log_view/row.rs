//! A row of the view of the log. Its texts are bounded, so that a page takes little memory.

use std::fmt::{self, Write as _};
use std::net::IpAddr;

use etcd_base::decode::may_be_secret;
use etcd_base::util::printable::Printable;
use etcd_log::{Command, KeyPath, LogTime, Revision, UserName};
use etcd_projections::{Erasures, KeyChange, Success, TreeChange};

use super::point::LogPoint;
use super::step::Step;
use crate::command_text::{Action, CommandText, EventText};

/// The length at which a text is cut, in bytes.
const MAX_TEXT_BYTES: usize = 300;

/// The length of the longest key in a row.
const MAX_KEY_BYTES: usize = 1 << 10;

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogResult {
    /// A command was executed.
    Done,
    /// A command was refused, and has changed nothing.
    Refused,
    /// Keys or leases have expired.
    Expired,
}

/// A command with its result, or the expiries of one logged time.
#[derive(Clone, Debug)]
pub struct LogRow {
    pub point: LogPoint,
    pub time: LogTime,
    pub action: Action,
    /// The key that stands for it, unless that is longer than a KiB.
    pub key: Option<KeyPath>,
    /// The command, without its author.
    pub text: String,
    pub by: Option<UserName>,
    /// The address of the client, if the command has no user.
    pub client: Option<IpAddr>,
    pub result: LogResult,
    /// Why it was refused, or took the other branch of a transaction.
    pub reason: Option<String>,
    /// The revision after it.
    pub revision: Revision,
    /// How many keys of clients it has changed.
    pub changes: usize,
}

impl LogResult {
    pub const ALL: [Self; 3] = [Self::Done, Self::Refused, Self::Expired];

    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Refused => "refused",
            Self::Expired => "expired",
        }
    }

    pub(super) fn of(step: Step<'_>) -> Self {
        match (step.command, &step.last.result) {
            (None, _) => Self::Expired,
            (Some(_), Ok(_)) => Self::Done,
            (Some(_), Err(_)) => Self::Refused,
        }
    }
}

impl LogRow {
    /// What stands for a value that may be a Secret. A reader could not recognize its beginning as one.
    pub const MASKED: &str = "(Kubernetes object)";

    /// Describes a step. The values of the `pending` erasures are still in the log, and are left out.
    pub(super) fn of(step: Step<'_>, pending: &Erasures) -> Self {
        let point = step.point();
        let action = step.command.map_or(Action::Expire, Action::of_command);
        let key = step.key();
        let is_erased =
            point.index <= pending.last() && step.has_key(|key| pending.of_key(key).is_some());
        let without_values = |instead: &str| {
            let text = match &key {
                Some(key) => cut(format_args!("{action} {} {instead}", Printable(key))),
                None => format!("{action} {instead}"),
            };
            (text, None)
        };
        let (text, reason) = if is_erased && action != Action::Erase {
            without_values("(erased)")
        } else if step.has_value(|value| may_be_secret(value.as_bytes())) {
            without_values(Self::MASKED)
        } else {
            (cut(StepText(step)), reason_of(step))
        };
        Self {
            point,
            time: step.last.position.time,
            action,
            key: key.filter(|key| key.as_bytes().len() <= MAX_KEY_BYTES),
            text,
            by: step.command.and_then(|command| command.authored().0.cloned()),
            client: step.command.and_then(Command::address),
            result: LogResult::of(step),
            reason,
            revision: step.last.revision,
            changes: step.client_changes().count(),
        }
    }
}

fn reason_of(step: Step<'_>) -> Option<String> {
    match &step.last.result {
        Err(refusal) => Some(cut(Printable(refusal))),
        Ok(Success::Txn(txn)) if !txn.succeeded => Some("conditions failed".to_owned()),
        Ok(_) => None,
    }
}

/// The text of a step. Transactions, undos, expiries and the steps of a mirror say little without their changes.
struct StepText<'b>(Step<'b>);

impl fmt::Display for StepText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(step) = *self;
        let Some(command) = step.command.map(Command::inner) else {
            let is_shown = |change: &&KeyChange| {
                !change.is_internal() || matches!(change.event().change, TreeChange::Expire { .. })
            };
            return write_changes(f, "", step.changes().filter(is_shown));
        };
        if let Some(index) = command.restored() {
            write!(f, "undo to {index}")?;
            return write_changes(f, ": ", step.client_changes());
        }
        CommandText(command).fmt(f)?;
        if matches!(command, Command::Txn(_) | Command::Mirror(_)) {
            write_changes(f, ": ", step.client_changes())?;
        }
        Ok(())
    }
}

fn write_changes<'c>(
    f: &mut fmt::Formatter<'_>,
    mut separator: &str,
    changes: impl Iterator<Item = &'c KeyChange>,
) -> fmt::Result {
    for change in changes {
        write!(f, "{separator}{}", EventText(change.event()))?;
        separator = ", ";
    }
    Ok(())
}

/// Returns the beginning of a text, without formatting the rest.
fn cut(text: impl fmt::Display) -> String {
    let mut beginning = Beginning(String::new());
    if write!(beginning, "{text}").is_err() {
        beginning.0.push('…');
    }
    beginning.0
}

/// A text that fails once it is full.
struct Beginning(String);

impl fmt::Write for Beginning {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fitting = text.floor_char_boundary(MAX_TEXT_BYTES - self.0.len());
        self.0.push_str(&text[..fitting]);
        if fitting == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}
