//! Beyond 100,000 leases, a shift moves an offset. A state with few leases, which has none, is the oracle.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use etcd_log::{
    Batch, ClusterId, Command, KeyPath, LeaseChange, LeaseId, LeaseShift, LogFormat, LogTime, Ttl,
};
use etcd_projections::{LeaseOffset, State};
use xxhash_rust::xxh3::xxh3_64;

use crate::timeout;

/// The leases that both states have, and those that only one has.
const USED: u64 = 6;
const IDLE: u64 = 100_001;

fn lease(id: u64, change: LeaseChange) -> Command {
    Command::Lease { id: LeaseId(id), change, from: None }
}

fn grant(id: u64, seconds: u64) -> Command {
    lease(id, LeaseChange::Grant(Ttl::new(seconds).unwrap()))
}

struct States {
    few: State,
    many: State,
    now: LogTime,
}

impl States {
    fn new() -> Self {
        let (mut few, now) = (State::new(1), LogTime(1));
        let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST };
        few.commit(&Batch::new(now, vec![sync]));
        let mut many = few.clone();
        many.commit(&Batch::new(now, (1..=IDLE).map(|id| grant(USED + id, 1_000_000)).collect()));
        Self { few, many, now }
    }

    /// Applies a command to both, and compares them. Returns the number of changes in the larger one.
    fn apply(&mut self, time: LogTime, command: Command) -> usize {
        let batch = Batch::new(time, vec![command]);
        self.few.commit(&batch);
        let changes = self.many.commit(&batch).last().unwrap().changes.len();
        for id in (1..=USED).map(LeaseId) {
            assert_eq!(self.many.tree().leases().get(id), self.few.tree().leases().get(id));
        }
        let deadlines = self.few.expiry();
        assert!(self.many.expiry().iter().take(deadlines.len()).eq(deadlines.iter()), "{batch:?}");
        changes
    }

    /// Shifts to so many seconds after the logged time. That is back, if the last shift went further.
    fn shift(&mut self, seconds: u64, fast: bool) -> usize {
        let from = self.few.position().time;
        self.now = from.plus_seconds(seconds);
        self.apply(from, Command::ShiftLeases(LeaseShift { from, to: self.now, grace: 5, fast }))
    }

    fn use_at_random(&mut self, steps: std::ops::Range<u64>) {
        for step in steps {
            let [kind, id, seconds, ..] = xxh3_64(&step.to_le_bytes()).to_le_bytes().map(u64::from);
            let (id, seconds) = (1 + id % USED, 1 + seconds % 30);
            self.now = self.now.plus_seconds(1);
            let key = KeyPath::clean(&id.to_string()).unwrap();
            let command = match kind % 8 {
                0..3 => grant(id, seconds),
                3..6 => lease(id, LeaseChange::KeepAlive),
                6 => lease(id, LeaseChange::Revoke),
                _ => Command::Set { key, value: "v".into(), ttl: Ttl::new(seconds) },
            };
            self.apply(self.now, command);
        }
    }
}

#[test]
#[ignore = "slow_computing"]
fn shift_of_many_leases_changes_few_keys_and_gives_the_same_deadlines() {
    timeout::begin();
    let mut states = States::new();
    for (round, outages) in (0..).zip([[1, 2], [3600, 7], [20, 20], [9, 86_400]].repeat(3)) {
        states.use_at_random(round * 20..round * 20 + 20);
        for seconds in outages {
            assert!(states.shift(seconds, false) as u64 <= 2 + USED);
        }
    }
    let (header, items) = (states.many.snapshot_header(), states.many.checkpoint_items());
    states.many = State::from_checkpoint(&header, items, 1).unwrap();
    states.use_at_random(1000..1020);
    states.shift(3, true);
    states.use_at_random(2000..2020);
    assert!(states.shift(3, true) as u64 <= 2 + USED);

    // With fewer leases, their keys have the true deadlines again.
    for id in USED + 1..=2 * USED + 1 {
        states.apply(states.now, lease(id, LeaseChange::Revoke));
    }
    assert_ne!(LeaseOffset::of(states.many.tree()), LeaseOffset::default());
    states.shift(3, true);
    assert_eq!(states.many.tree().entry(&LeaseOffset::key()), None);
    states.use_at_random(3000..3020);
}
