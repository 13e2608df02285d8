//! The conditions in the log output: a line when one begins, and one when it has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::health::{Code, Condition};
use etcd_base::util::lock::lock;
use etcd_log::NodeId;
use tokio::time::Instant;

use super::Node;

/// The interval at which the conditions are compared with those in the log.
const INTERVAL: Duration = Duration::from_secs(1);

/// For how long a condition must be absent before its end is logged. One that comes and goes is logged once.
const END_AFTER: Duration = Duration::from_secs(10);

/// The conditions that the log has reported, and not yet their end.
#[derive(Debug, Default)]
pub(super) struct LoggedConditions {
    /// By their code and their machine.
    open: BTreeMap<(String, String), Span>,
    /// Whether the machine has finished its start.
    is_ready: bool,
}

/// The time for which a condition has held.
#[derive(Debug)]
struct Span {
    begun: Instant,
    last_seen: Instant,
}

impl Node {
    /// Logs each condition when it begins, and when it has ended. Runs until the machine shuts down.
    pub async fn log_conditions(self) {
        let mut shutdown = self.shutdown();
        while shutdown.sleep(INTERVAL).await {
            self.log_changes();
        }
    }

    /// Logs the conditions of a machine that has finished its start.
    pub fn log_first_conditions(&self) {
        lock(&self.inner.logged_conditions).is_ready = true;
        self.log_changes();
    }

    fn log_changes(&self) {
        let mut conditions = self.conditions();
        let mut logged = lock(&self.inner.logged_conditions);
        if !logged.is_ready {
            // Most others depend on a state that is not current yet.
            conditions.retain(|it| it.is_any(&[Code::DiskFull, Code::FilesVanished]));
        }

        let now = Instant::now();
        let key = |condition: &Condition| (condition.code.clone(), condition.machine.clone());
        for condition in &conditions {
            if !logged.open.contains_key(&key(condition)) {
                tracing::warn!("{} [{}]", self.first_line(condition), condition.code);
            }
        }
        for condition in &conditions {
            let begun = now - self.silence_of(&condition.machine);
            let span = logged.open.entry(key(condition)).or_insert(Span { begun, last_seen: now });
            span.last_seen = now;
        }
        logged.open.retain(|(code, machine), span| {
            span.last_seen == now || !self.log_if_ended(code, machine, span)
        });
    }

    /// Describes a condition that has begun. Operators search for "no leader" and "is unreachable".
    fn first_line(&self, condition: &Condition) -> String {
        let Condition { machine, remedy, .. } = condition;
        if condition.is_any(&[Code::NoLeader]) {
            format!("no leader{}; {remedy}", describe(&self.missing()))
        } else if condition.is_any(&[Code::MachineUnreachable]) {
            format!("machine {machine} is {condition}")
        } else if machine == self.own_name() {
            condition.to_string()
        } else {
            format!("machine {machine} {condition}")
        }
    }

    /// Logs the end of a condition that is absent now, if it is due and known. Returns whether it can be forgotten.
    fn log_if_ended(&self, code: &str, machine: &str, span: &Span) -> bool {
        let consensus = &self.inner.consensus;
        // Only the leader knows the other machines, and only those that it hears.
        let is_known = machine == self.own_name()
            || (consensus.leads() && self.id_of(machine).is_some_and(|node| consensus.hears(node)));
        if is_known && code == Code::MachineUnreachable.name() {
            let seconds = span.begun.elapsed().as_secs();
            tracing::info!("machine {machine} is reachable again after {seconds} s");
            return true;
        }

        let is_due = span.last_seen.elapsed() >= END_AFTER;
        if is_due && is_known {
            tracing::info!("machine {machine} no longer has the condition {code}");
        }
        is_due
    }

    /// Returns for how long a machine has not responded to this leader.
    fn silence_of(&self, machine: &str) -> Duration {
        let silence = self.id_of(machine).and_then(|node| self.inner.consensus.silence_of(node));
        silence.unwrap_or_default()
    }

    fn id_of(&self, machine: &str) -> Option<NodeId> {
        let machines = self.inner.published.machines();
        machines.iter().find(|known| *known.name == *machine).map(|known| known.node)
    }
}

/// Describes the missing machines for a log line; empty if there are none.
fn describe(missing: &[Arc<str>]) -> String {
    match missing {
        [] => String::new(),
        [one] => format!(": {one} is unreachable"),
        many => format!(": {} are unreachable", many.join(", ")),
    }
}
