//! The machines that proposed entries, by name.

use std::collections::HashMap;
use std::sync::Arc;

use etcd_log::{Command, NodeId, Payload};
use etcd_projections::State;

use super::ToolError;
use super::source::OpenedLog;
use super::walk::Read;

/// The names of all machines in a log, including those that joined later or have left. A founder
/// proposes entries before its own join command.
pub(super) struct Proposers {
    names: HashMap<NodeId, Arc<str>>,
}

impl Proposers {
    /// Collects the machines from the initial state and from the join commands in the log.
    pub(super) fn of(source: &OpenedLog, start: &State) -> Result<Self, ToolError> {
        let machines = start.machines().iter();
        let mut names: HashMap<_, _> =
            machines.map(|machine| (machine.node, Arc::clone(&machine.name))).collect();
        for read in source.entries_as_stored()?.1 {
            let Read::Entry { payload: Payload::Batch(batch), .. } = read? else { continue };
            for command in &batch.commands {
                if let Command::Join(machine) = command {
                    names.insert(machine.node, Arc::clone(&machine.name));
                }
            }
        }
        Ok(Self { names })
    }

    /// Returns whether a machine has this name or ID.
    pub(super) fn is(&self, node: Option<NodeId>, machine: &str) -> bool {
        node.is_some_and(|node| {
            let name = self.names.get(&node);
            name.is_some_and(|name| &**name == machine) || node.to_string() == machine
        })
    }
}
