//! The verdict against the truth, in both directions: a lasting fault is reported, and nothing else is.

use std::time::Duration;

use etcd_base::health::{Code, Condition, Severity};

use super::faults::Fault;
use super::{Simulation, erasures};

/// The interval of the check.
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a new leader takes to call a member unreachable.
const NEW_LEADER: Duration = Duration::from_millis(3500);

/// The conditions that follow from what the clients write, and not from a fault.
const OF_THE_DATA: [Code; 2] = [Code::DataLimitNear, Code::DataLimitReached];

impl Simulation {
    /// Compares what the running machines report with the faults, once those have not changed for some time.
    pub(crate) fn check_verdict(&mut self) -> Result<(), String> {
        let now = self.sim.elapsed();
        if now < self.verdict_checked + INTERVAL || !self.world.probes().is_long() {
            return Ok(());
        }
        self.verdict_checked = now;
        if let Some(name) = self.world.running_set_back() {
            return Err(format!("{name} runs on an older copy of its storage"));
        }
        // What a copy makes the others report is checked at the end (`aftermath`).
        if self.world.has_split() || self.live_machines().any(|it| self.world.is_suspect(it)) {
            return Ok(());
        }

        let faults: Vec<_> = self.faults.iter().map(|(_, fault)| fault).collect();
        let mut reported = self.reported_problems();
        self.check_data_limits(&reported)?;
        reported.retain(|condition| !condition.is_any(&OF_THE_DATA));
        if let Some(fault) = faults.iter().find(|fault| !self.is_reported(fault, &reported)) {
            return Err(format!("no machine reports {fault:?}, but only {reported:?}"));
        }
        if let Some(condition) =
            reported.iter().find(|condition| !self.has_cause(condition, &faults))
        {
            return Err(format!("{condition:?} is reported under {faults:?}"));
        }
        self.world.count(
            if faults.is_empty() { "verdicts without a fault" } else { "verdicts under a fault" },
            1,
        );
        Ok(())
    }

    /// Returns the conditions that make a cluster unhealthy, of all machines that run.
    fn reported_problems(&self) -> Vec<Condition> {
        let mut reported = Vec::new();
        for (name, ..) in self.world.machines_up() {
            if !self.faults.iter().any(|(_, fault)| *fault == Fault::Pause(name.clone())) {
                reported.extend(self.problems_of(&name));
            }
        }
        reported
    }

    /// Returns those of one machine.
    pub(crate) fn problems_of(&self, name: &str) -> Vec<Condition> {
        let (node, runtime) = self.world.machine(name);
        let _on_its_clock = runtime.enter();
        let mut reported = node.conditions();
        reported.retain(|it| it.severity > Severity::Warning);
        // The clients set retentions whether or not they compact, and that is no fault.
        reported.retain(|it| !it.is_any(&[Code::RetentionStalled]));
        reported
    }

    /// Checks that exactly the machines report their data limit that have used four fifths of it.
    fn check_data_limits(&self, reported: &[Condition]) -> Result<(), String> {
        let limit = self.world.config().data_limit;
        for (name, node, _) in self.world.machines_up() {
            let is_near = node.now().state.footprint() >= limit - limit / 5;
            let is_reported =
                reported.iter().any(|it| it.machine == name && it.is_any(&OF_THE_DATA));
            // The leader also reports for a machine that it does not reach.
            let is_undisturbed = self.faults.iter().all(|(_, fault)| is_harmless(fault));
            if is_undisturbed && is_near != is_reported {
                return Err(format!("{name} is near its data limit: {is_near}, but {reported:?}"));
            }
        }
        Ok(())
    }

    /// Returns whether a fault is reported, or breaks no promise.
    fn is_reported(&self, fault: &Fault, reported: &[Condition]) -> bool {
        let has =
            |name: &str, code| reported.iter().any(|it| it.machine == name && it.is_any(&[code]));
        let is_leader = |name: &String| self.world.leader().as_ref() == Some(name);
        let is_missed = |name: &str| {
            // A machine that is still joining reports no other machine.
            let has_witness = self.names.iter().any(|other| other != name && self.runs(other));
            let is_member = self.runs(name) && has_witness;
            let is_leader_new = self.sim.elapsed() < self.world.last_election() + NEW_LEADER;
            // Without it, the others may have no majority.
            let has_no_leader = reported.iter().any(|it| it.is_any(&[Code::NoLeader]));
            !is_member
                || is_leader_new
                || self.is_between_leaders()
                || has_no_leader
                || has(name, Code::MachineUnreachable)
        };
        match fault {
            Fault::DiskFull(name) if self.runs(name) => has(name, Code::DiskFull),
            Fault::DiskHangs(name) if self.runs(name) => has(name, Code::DiskStalled),
            Fault::FilesVanish(name) if self.runs(name) => has(name, Code::FilesVanished),
            Fault::Pause(name)
            | Fault::Isolate(name)
            | Fault::SendsNothing(name)
            | Fault::ReceivesNothing(name) => is_missed(name),
            Fault::CutOneWay(one, other) if is_leader(one) => is_missed(other),
            Fault::CutOneWay(one, other) if is_leader(other) => is_missed(one),
            Fault::Loses(_, name) if is_leader(name) => {
                self.live_machines().filter(|other| *other != name).all(|other| is_missed(other))
            }
            _ => true,
        }
    }

    /// Returns whether the last leader has just left its office, as in a handover. Only a leader reports a member.
    fn is_between_leaders(&self) -> bool {
        self.world.leader().is_none() && self.sim.elapsed() < self.world.last_led() + INTERVAL
    }

    /// Returns whether the truth explains a condition.
    fn has_cause(&self, condition: &Condition, faults: &[&Fault]) -> bool {
        let stored = || self.world.stored(&condition.machine);
        if condition.is_any(&[Code::DiskFull]) {
            stored().disk().space.is_low()
        } else if condition.is_any(&[Code::DiskStalled]) {
            stored().disk().hangs
        } else if condition.is_any(&[Code::FilesVanished]) {
            stored().disk().has_vanished
        } else if condition.is_any(&[Code::MachineStuck, Code::WritesStuck]) {
            faults.iter().any(|fault| !is_harmless(fault))
        } else if condition.is_any(&[Code::NoLeader]) && stored().disk().has_vanished {
            // It refuses to hear a leader, so it cannot know.
            false
        } else if condition.is_any(&[Code::NoLeader, Code::MachineUnreachable, Code::LinkBroken]) {
            faults.iter().any(|fault| !is_harmless(fault))
                || self.names.iter().any(|it| !self.runs(it))
        } else if condition.is_any(&[Code::MachineSetBack]) {
            // It is still reported after the machine has stopped.
            stored().disk().is_copy()
        } else if condition.is_any(&[Code::ClusterSplit]) {
            // Until the next digest in the log stops such a machine, it serves another state.
            self.world.is_any_machine_damaged()
        } else if condition.is_any(&[Code::NotErased]) {
            // It outlasts its fault until the next attempt has succeeded. The end of a run waits for that.
            !erasures::are_done(&self.world)
        } else {
            false
        }
    }

    fn runs(&self, name: &str) -> bool {
        self.world.is_ready(name) && self.world.machines_up().iter().any(|(up, ..)| up == name)
    }
}

/// Returns whether all machines can keep their part in Raft under a fault.
fn is_harmless(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::NarrowLinks(_)
            | Fault::SlowNames(_)
            | Fault::DiskFull(_)
            | Fault::LateProposals(..)
            | Fault::Forger
    )
}
