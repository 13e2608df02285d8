//! Runs the golden scripts of reconciliation: the members in the log, the Raft group, and the steps
//! between them.
//!
//! ```text
//! group NAME… [learners=NAMES] [to=NAMES]     sets the voters; to: a joint configuration
//! log NAME…                                   adds these machines to the log
//! join NAME [node=N] [port=N]   leave NAME    changes the log; port: a new address
//! near NAME…   far NAME…                      sets which machines have caught up with the log
//! next                                        shows the next step
//! step                                        takes the next step
//! crash                                       takes it; the leader crashes after one entry
//! settle                                      takes steps until none is left
//! ```
//!
//! A change of the voters takes two entries, as under a leader of version 0.5: the first has both sets of
//! voters, and the second removes the machines that have lost their vote. Other steps take one
//! entry. The next leader continues from the entries that a crashed one has written.
//!
//! Each script is a test, and its first lines state what its output shows.
//!
//! ```text
//! cargo test --lib reconcile::scripts::reconcile::join
//! UPDATE_GOLDENFILES=1 cargo test --lib reconcile::scripts
//! ```
//!
//! The second command records all outputs again. Compare the changes with the claims.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;

use etcd_base::util::{scripts_are_tests, timeout};
use etcd_log::{Batch, Command, LogTime, Machine};
use etcd_projections::State;
use test_each_file::test_each_path;

use super::*;

/// More steps than any script takes: they must be repeating.
const MAX_STEPS: usize = 20;

test_each_path! { in "tests/scripts/reconcile" as reconcile => run }

fn run(script: &Path) {
    timeout::begin();
    let recorded = goldenscript::run(&mut Runner::new(), script);
    recorded.unwrap_or_else(|error| panic!("{}: {error}", script.display()));
}

#[test]
fn all_scripts_are_tests() {
    scripts_are_tests::check(
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")),
        "tests/scripts/reconcile",
        "members::reconcile::scripts::reconcile",
    );
}

#[derive(Debug, goldenscript::Command)]
enum Action {
    Group {
        #[arg(key, optional)]
        learners: Option<String>,
        #[arg(key, optional)]
        to: Option<String>,
        voters: Vec<String>,
    },
    Log(Vec<String>),
    Join {
        name: String,
        #[arg(key, optional)]
        node: Option<u64>,
        #[arg(key, optional)]
        port: Option<u16>,
    },
    Leave(String),
    Near(Vec<String>),
    Far(Vec<String>),
    Next,
    Step,
    Crash,
    Settle,
}

struct Runner {
    /// The state with the members in the log.
    state: State,
    /// The Raft group according to its leader.
    group: Membership,
    near: BTreeSet<NodeId>,
}

impl Runner {
    fn new() -> Self {
        let group = Membership { voters: Vec::new(), nodes: std::collections::BTreeMap::new() };
        Self { state: State::new(5), group, near: BTreeSet::new() }
    }

    fn next(&self) -> Option<MembershipStep> {
        next_step(&self.group, self.state.machines(), |node| self.near.contains(&node))
    }

    /// Takes the next step: all of its entries, or only the first.
    fn step(&mut self, whole: bool) -> String {
        let Some(step) = self.next() else { return "nothing to do\n".to_owned() };
        let mut group = self.group.clone();
        let last = group.voters.last().cloned().unwrap_or_default();
        let with = |node| last.iter().copied().chain([node]).collect();
        let without = |node| last.iter().copied().filter(|other| *other != node).collect();
        let votes = |node| last.contains(&node);
        match &step {
            MembershipStep::LeaveJointConfig => group.voters.push(last),
            MembershipStep::Promote(node) => group.voters.push(with(*node)),
            MembershipStep::Remove(node) if votes(*node) => group.voters.push(without(*node)),
            MembershipStep::Remove(node) => drop(group.nodes.remove(node)),
            MembershipStep::Add(node, address) | MembershipStep::Move(node, address) => {
                group.nodes.insert(*node, Arc::clone(address));
            }
        }
        if whole || step == MembershipStep::LeaveJointConfig {
            leave_joint(&mut group);
        }
        self.group = group;
        let crashed = if whole { "" } else { ", and crash" };
        format!("{}{crashed}: {}\n", step_shown(&step), group_shown(&self.group))
    }

    fn settle(&mut self) -> String {
        let mut steps = String::new();
        for _ in 0..MAX_STEPS {
            if self.next().is_none() {
                return steps + "nothing to do\n";
            }
            steps.push_str(&self.step(true));
        }
        panic!("it does not come to an end:\n{steps}");
    }

    /// Applies a command of the log.
    fn apply(&mut self, command: Command) {
        self.state.commit(&Batch::new(LogTime(0), vec![command]));
    }

    fn log_shown(&self) -> String {
        let machines = self.state.machines().iter().map(|machine| {
            let same = format!("n{}", machine.node.0);
            let node = if *machine.name == *same { String::new() } else { format!("={same}") };
            format!("{}{node}{}", machine.name, port_shown(machine.peer_address()))
        });
        format!("log {}\n", machines.collect::<Vec<_>>().join(" "))
    }
}

/// Leaves the joint configuration, and removes machines that only had a vote in the old set.
fn leave_joint(group: &mut Membership) {
    let Some(last) = group.voters.pop() else { return };
    let before: BTreeSet<_> = group.voters.drain(..).flatten().collect();
    group.nodes.retain(|node, _| last.contains(node) || !before.contains(node));
    group.voters.push(last);
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        Ok(match action {
            Action::Group { learners, to, voters } => {
                let to = to.as_deref().map(listed).transpose()?;
                let learners = learners.as_deref().map(listed).transpose()?;
                let voters: Result<BTreeSet<_>, _> = voters.iter().map(|name| node(name)).collect();
                let voters: Vec<_> = [voters?].into_iter().chain(to).collect();
                let nodes = voters.iter().flatten().copied().chain(learners.into_iter().flatten());
                let nodes = nodes.map(|node| (node, Arc::from(address(node, None)))).collect();
                self.group = Membership { voters, nodes };
                format!("{}\n", group_shown(&self.group))
            }
            Action::Log(names) => {
                for name in names {
                    self.apply(joins(name, node(name)?, None));
                }
                self.log_shown()
            }
            Action::Join { name, node: id, port } => {
                let id = id.map_or_else(|| node(name), |id| Ok(NodeId(id)))?;
                self.apply(joins(name, id, *port));
                self.log_shown()
            }
            Action::Leave(name) => {
                self.apply(Command::Leave { name: Arc::from(&**name) });
                self.log_shown()
            }
            Action::Near(names) => {
                let names: Result<Vec<_>, _> = names.iter().map(|name| node(name)).collect();
                self.near.extend(names?);
                String::new()
            }
            Action::Far(names) => {
                let names: Result<Vec<_>, _> = names.iter().map(|name| node(name)).collect();
                let names = names?;
                self.near.retain(|node| !names.contains(node));
                String::new()
            }
            Action::Next => {
                self.next().map_or("nothing to do".to_owned(), |step| step_shown(&step)) + "\n"
            }
            Action::Step => self.step(true),
            Action::Crash => self.step(false),
            Action::Settle => self.settle(),
        })
    }
}

fn joins(name: &str, node: NodeId, port: Option<u16>) -> Command {
    Command::Join(Machine {
        name: Arc::from(name),
        node,
        peer_url: Arc::from(format!("http://{}", address(node, port))),
        client_url: Arc::from("http://h:4001"),
    })
}

/// Returns the id of a machine by its name: `n3` is machine 3.
fn node(name: &str) -> Result<NodeId, Box<dyn Error>> {
    let number = name.strip_prefix('n').and_then(|number| number.parse().ok());
    Ok(NodeId(number.ok_or_else(|| format!("{name} names no machine"))?))
}

fn listed(names: &str) -> Result<BTreeSet<NodeId>, Box<dyn Error>> {
    names.split_whitespace().map(node).collect()
}

/// Returns the address of a machine.
fn address(node: NodeId, port: Option<u16>) -> String {
    format!("n{}:{}", node.0, port.unwrap_or(PORT))
}

/// The initial port of all machines.
const PORT: u16 = 7001;

fn port_shown(address: &str) -> String {
    let port = address.rsplit(':').next().unwrap_or_default();
    if port == PORT.to_string() { String::new() } else { format!(":{port}") }
}

fn step_shown(step: &MembershipStep) -> String {
    match step {
        MembershipStep::LeaveJointConfig => "leave the joint configuration".to_owned(),
        MembershipStep::Remove(node) => format!("remove n{}", node.0),
        MembershipStep::Add(node, address) => format!("add n{} at {address}", node.0),
        MembershipStep::Move(node, address) => format!("move n{} to {address}", node.0),
        MembershipStep::Promote(node) => format!("promote n{}", node.0),
    }
}

fn group_shown(group: &Membership) -> String {
    let shown = |node: &NodeId| {
        let port = group.nodes.get(node).map_or(" nowhere".to_owned(), |at| port_shown(at));
        format!("n{}{port}", node.0)
    };
    let voters = group.voters.iter();
    let voters: Vec<_> =
        voters.map(|voters| voters.iter().map(shown).collect::<Vec<_>>().join(" ")).collect();
    let is_learner = |node: &&NodeId| !group.voters.iter().any(|voters| voters.contains(node));
    let learners = group.nodes.keys().filter(is_learner).map(shown);
    let learners: Vec<_> = learners.collect();
    let learners = if learners.is_empty() {
        String::new()
    } else {
        format!(" learners {}", learners.join(" "))
    };
    format!("voters {}{learners}", voters.join(" | "))
}
