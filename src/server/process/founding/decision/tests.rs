//! A table of responses, and a model of machines that are asked, killed, and lose their disks.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn list(addresses: &[&str]) -> Vec<String> {
    addresses.iter().map(|&address| address.to_owned()).collect()
}

#[test]
fn only_the_first_machine_creates_and_only_with_all_others() {
    let ours = list(&["a:1", "b:1", "c:1"]);
    let new = |process| FoundingResponse::New { process: NodeId(process), list: ours.clone() };
    let other =
        |process| FoundingResponse::New { process: NodeId(process), list: list(&["a:1", "b:1"]) };
    let (member, silent) = (FoundingResponse::Member(ClusterId(9)), FoundingResponse::Silent);
    let found = |machines| Decision::Found { machines };
    // This machine has the id 1.
    for (responses, expected) in [
        ([new(1), new(2), new(3)], found(3)),
        ([new(2), new(1), new(3)], Decision::Wait),
        ([new(2), new(3), new(4)], Decision::Wait),
        ([new(1), new(2), silent.clone()], Decision::Wait),
        ([new(1), new(2), other(3)], Decision::Wait),
        ([other(1), new(2), new(3)], Decision::Wait),
        ([silent.clone(), new(1), new(2)], Decision::Wait),
        ([silent.clone(), silent.clone(), member.clone()], Decision::Join),
        ([new(1), new(2), member.clone()], Decision::Join),
        ([member, new(1), other(2)], Decision::Join),
        // Two names of one machine.
        ([new(1), new(1), new(2)], found(2)),
    ] {
        assert_eq!(decide(NodeId(1), &ours, &responses), expected, "{responses:?}");
    }
    let alone = list(&["a:1"]);
    let own = FoundingResponse::New { process: NodeId(1), list: alone.clone() };
    assert_eq!(decide(NodeId(1), &alone, &[own]), found(1));
    assert_eq!(decide(NodeId(1), &alone, &[silent]), Decision::Wait);
    assert_eq!(decide(NodeId(1), &[], &[]), Decision::Wait);
}

#[test]
fn responses_must_be_the_same_in_two_rounds() {
    let ours = list(&["a:1", "b:1"]);
    let round = |other| {
        let new = |process| FoundingResponse::New { process: NodeId(process), list: ours.clone() };
        [new(1), new(other)]
    };
    let mut rounds = FoundingRounds::new(NodeId(1), &ours);
    assert_eq!(rounds.decide(&round(2)), Decision::Confirm);
    // The other machine was restarted.
    assert_eq!(rounds.decide(&round(3)), Decision::Confirm);
    assert_eq!(rounds.decide(&[round(3)[0].clone(), FoundingResponse::Silent]), Decision::Wait);
    assert_eq!(rounds.decide(&round(3)), Decision::Confirm);
    assert_eq!(rounds.decide(&round(3)), Decision::Found { machines: 2 });
}

const MACHINES: usize = 3;

/// A step of the model.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The machine asks the next address, or acts on a complete round.
    Proceed(usize),
    /// The same, and the message is lost.
    Lose(usize),
    /// The machine is killed and started again.
    Restart(usize),
    /// The same, with an empty disk.
    Wipe(usize),
}

/// A machine. What it has on disk is `cluster`.
struct Machine {
    list: Vec<String>,
    cluster: Option<ClusterId>,
    process: NodeId,
    rounds: FoundingRounds,
    /// The responses of the current round.
    responses: Vec<FoundingResponse>,
    /// A decision that the machine has yet to carry out.
    decided: Option<Decision>,
}

impl Machine {
    fn start(list: Vec<String>, cluster: Option<ClusterId>, process: u64) -> Self {
        let (process, responses) = (NodeId(process), Vec::new());
        let rounds = FoundingRounds::new(process, &list);
        Self { list, cluster, process, rounds, responses, decided: None }
    }

    fn response(&self) -> FoundingResponse {
        match (self.cluster, self.decided) {
            (Some(cluster), _) => FoundingResponse::Member(cluster),
            (None, Some(_)) => FoundingResponse::Silent,
            (None, None) => {
                FoundingResponse::New { process: self.process, list: self.list.clone() }
            }
        }
    }
}

/// All machines, and the number of clusters that were created.
struct Model {
    machines: Vec<Machine>,
    started: u64,
    created: u64,
}

impl Model {
    /// The machines have the same list, unless the last one has `other`.
    fn new(other: Option<Vec<String>>) -> Self {
        let ours = list(&["0", "1", "2"]);
        let mut lists = vec![ours; MACHINES];
        if let Some(other) = other {
            lists[MACHINES - 1] = other;
        }
        let machines = (1..).zip(lists).map(|(process, list)| Machine::start(list, None, process));
        Self { machines: machines.collect(), started: MACHINES as u64, created: 0 }
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Proceed(at) => self.proceed(at, false),
            Step::Lose(at) => self.proceed(at, true),
            Step::Restart(at) => self.start(at, self.machines[at].cluster),
            Step::Wipe(at) => self.start(at, None),
        }
    }

    fn start(&mut self, at: usize, cluster: Option<ClusterId>) {
        self.started += 1;
        let list = self.machines[at].list.clone();
        self.machines[at] = Machine::start(list, cluster, self.started);
    }

    fn proceed(&mut self, at: usize, is_lost: bool) {
        let machine = &self.machines[at];
        if machine.cluster.is_some() {
            return;
        }
        match machine.decided {
            Some(Decision::Found { .. }) => self.found(at),
            Some(_) => self.join(at, is_lost),
            None => self.ask(at, is_lost),
        }
    }

    fn ask(&mut self, at: usize, is_lost: bool) {
        let machine = &self.machines[at];
        let asked: usize = machine.list[machine.responses.len()].parse().unwrap();
        let response =
            if is_lost { FoundingResponse::Silent } else { self.machines[asked].response() };
        let machine = &mut self.machines[at];
        machine.responses.push(response);
        if machine.responses.len() == machine.list.len() {
            let decision = machine.rounds.decide(&machine.responses);
            match decision {
                Decision::Found { .. } | Decision::Join => machine.decided = Some(decision),
                Decision::Confirm | Decision::Wait => machine.responses.clear(),
            }
        }
    }

    /// Joins through the first member that has responded, if it still is one.
    fn join(&mut self, at: usize, is_lost: bool) {
        let machine = &self.machines[at];
        let is_member =
            |response: &FoundingResponse| matches!(response, FoundingResponse::Member(_));
        let through = machine.responses.iter().position(is_member).unwrap();
        let through: usize = machine.list[through].parse().unwrap();
        let cluster = self.machines[through].cluster.filter(|_| !is_lost);
        let machine = &mut self.machines[at];
        (machine.cluster, machine.decided) = (cluster, None);
        machine.responses.clear();
    }

    /// Creates a cluster. No other machine may have data of one.
    fn found(&mut self, at: usize) {
        let known: Vec<_> = self.machines.iter().map(|machine| machine.cluster).collect();
        assert_eq!((at, known), (0, vec![None; MACHINES]), "a second cluster");
        self.created += 1;
        self.machines[at].cluster = Some(ClusterId(self.created));
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..MACHINES, 0..20).prop_map(|(at, kind)| match kind {
        0 => Step::Wipe(at),
        1 => Step::Restart(at),
        2 => Step::Lose(at),
        _ => Step::Proceed(at),
    });
    vec(step, 0..400)
}

proptest! {
    /// Whatever machines are killed, or lose their disks, and whenever responses arrive.
    #[test]
    fn machine_creates_only_if_no_other_one_has_a_cluster(steps in steps()) {
        let mut model = Model::new(None);
        for step in steps {
            model.run(step);
        }
    }

    #[test]
    fn no_machine_creates_while_one_has_another_list(
        steps in steps(),
        other in prop_oneof![Just(list(&["2", "1", "0"])), Just(list(&["0", "2"])), Just(list(&["0", "1", "2", "0"]))],
    ) {
        let mut model = Model::new(Some(other));
        for step in steps {
            model.run(step);
        }
        prop_assert_eq!(model.created, 0);
    }
}

/// Otherwise the properties above would hold for machines that never found a cluster.
#[test]
fn machines_without_faults_form_one_cluster() {
    let mut model = Model::new(None);
    for step in 0..100 {
        model.run(Step::Proceed(step % MACHINES));
    }
    let clusters: Vec<_> = model.machines.iter().map(|machine| machine.cluster).collect();
    assert_eq!(clusters, [Some(ClusterId(1)); MACHINES]);
}
