//! The summary of a state: what a write needs to know on its way into the log.
//!
//! A reader of the keys waits while an entry is applied in place. The summary is read without a lock, so the next
//! writes are admitted, proposed and replicated meanwhile.

use std::time::Duration;

use etcd_log::{Check, Command, LogFormat, LogId, LogTime};
use etcd_projections::{Access, Position, State};

/// The small parts of a state, and some figures about the others.
#[derive(Debug)]
pub struct Summary {
    /// The last entry applied; none before the first.
    pub applied: Option<LogId>,
    /// The time that this process has spent applying entries.
    pub(crate) apply_time: Duration,
    pub position: Position,
    pub format: LogFormat,
    /// Whether the cluster has a format that this version does not write. A log has none before its `sync`.
    pub(crate) is_old_log: bool,
    pub access: Access,
    pub is_mirror: bool,
    /// Whether the cluster mirrors an etcd that needs credentials, and has no authentication of its own.
    pub is_closed_mirror: bool,
    pub footprint: u64,
    /// The size of all keys and values, as quotas count it.
    pub size: u64,
    /// When the next key or lease expires.
    pub(crate) next_deadline: Option<LogTime>,
    /// A check of this state, for the log.
    pub check: Option<Check>,
    /// The last position that a check has verified.
    pub checked: Option<Position>,
}

impl Summary {
    pub(super) fn of(state: &State, applied: Option<LogId>, apply_time: Duration) -> Self {
        let mirror = state.tree().mirror();
        let is_protected = mirror.is_some_and(|it| it.source.is_protected);
        Self {
            applied,
            apply_time,
            position: state.position(),
            format: state.format(),
            is_old_log: state.format() < LogFormat::OLDEST_WRITTEN && state.cluster().is_some(),
            access: state.access().clone(),
            is_mirror: mirror.is_some(),
            is_closed_mirror: is_protected && !state.access().is_enabled(),
            footprint: state.footprint(),
            size: state.quotas().total(),
            next_deadline: state.expiry().next().map(|(deadline, _)| deadline),
            check: applied.and_then(|entry| state.check_after(entry.index)),
            checked: state.checked(),
        }
    }

    /// Returns whether the log must be upgraded before it takes a command. An old log takes only its upgrade, and
    /// the changes of the members that it has commands for: an absent member prevents the upgrade.
    pub(crate) fn is_too_old_for(&self, command: &Command) -> bool {
        if !self.is_old_log {
            return false;
        }
        match command.inner() {
            Command::Upgrade { .. } | Command::Join(_) | Command::Leave { .. } => false,
            member @ Command::Member { .. } => member.format() > self.format,
            _ => true,
        }
    }
}
