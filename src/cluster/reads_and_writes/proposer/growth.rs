//! Growth: what commands add to the footprint, and whether the data limit leaves room for that.
//!
//! | a command | is accepted |
//! |---|---|
//! | adds nothing | always |
//! | makes existing keys a little larger | up to a sixteenth above the limit |
//! | adds more | while the footprint is below the limit, up to a sixteenth above it |
//! | stages changes | while they and the footprint are at most twice the limit |
//!
//! So writes are refused from the same footprint on at which the alarm is listed. Existing keys may
//! still grow because Kubernetes adds a field to an object before it deletes it. Only the last
//! command of a staged revert shows whether that adds data, or makes a full store smaller.
//!
//! All commands of a batch are compared with the state before it, and the larger branch of a
//! transaction counts. What a command frees makes room only for its own writes.

use std::collections::HashSet;

use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_log::{
    Command, KeyPath, KeyRange, LeaseChange, MirroredChange, PutLease, RestoreChange, SetBytes,
    Stage, TestAndSet, Txn, TxnStep, Value,
};
use etcd_projections::{KeyTree, State};

const ENTRY: u64 = State::ENTRY_FOOTPRINT;

/// The growth of existing keys that counts as little.
const LITTLE_BYTES: u64 = 1 << 10;

/// The most that one byte of a command adds: it may be a slash, which makes a directory.
const MAX_GROWTH_PER_BYTE: u64 = ENTRY + 16;

/// What a command adds to the footprint, at most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Growth {
    pub(super) bytes: u64,
    /// Whether it creates a key or a lease.
    creates: bool,
}

impl Growth {
    pub(super) fn of(state: &State, command: &Command) -> Self {
        if let (by, Command::As(asked)) = command.authored()
            && state.requests().get(by, &asked.id, state.position().time).is_some()
        {
            // A retry gets the recorded result.
            return Self::default();
        }
        let mut writes = Writes::to(state.tree());
        match command.inner() {
            Command::Set { key, value, ttl }
            | Command::Create { key, value, ttl }
            | Command::TestAndSet(TestAndSet { key, value, ttl, .. }) => {
                writes.set(key, Some(&value.into()), ttl.is_some(), PutLease::None);
            }
            Command::SetBytes(SetBytes { key, value, ttl, .. }) => {
                writes.set(key, Some(value), ttl.is_some(), PutLease::None);
            }
            Command::Txn(txn) => {
                return busy(command.size() > LARGE_BYTES, || Self::of_txn(state.tree(), txn));
            }
            Command::Restore(revert) => revert.changes.iter().for_each(|it| writes.revert(it)),
            Command::Revert(revert) => revert.changes.iter().for_each(|it| writes.revert(it)),
            Command::RestoreStaged(revert) => {
                return busy(true, || {
                    state.staged().changes(&revert.scope()).for_each(|it| writes.revert(it));
                    writes.growth()
                });
            }
            Command::Mirror(step) => step.changes().iter().for_each(|it| writes.mirror(it)),
            Command::Lease { change: LeaseChange::Grant(_), .. } => {
                return Self { bytes: 4 * ENTRY + State::LEASE_FOOTPRINT, creates: true };
            }
            // The others delete, move deadlines, or administer the cluster: an operator may have to log
            // in, or add a machine, to make room.
            _ => {}
        }
        writes.growth()
    }

    fn of_txn(tree: &KeyTree, txn: &Txn) -> Self {
        let [one, other] = [&txn.then, &txn.otherwise].map(|steps| {
            let mut writes = Writes::to(tree);
            for step in steps {
                writes.step(step);
            }
            writes.growth()
        });
        Self { bytes: one.bytes.max(other.bytes), creates: one.creates || other.creates }
    }
}

/// The writes that a command makes together.
struct Writes<'t> {
    tree: &'t KeyTree,
    added: Growth,
    /// What its overwrites free.
    freed: u64,
    deleted: Vec<KeyRange>,
    new_directories: HashSet<KeyPath>,
}

impl<'t> Writes<'t> {
    fn to(tree: &'t KeyTree) -> Self {
        Self {
            tree,
            added: Growth::default(),
            freed: 0,
            deleted: Vec::new(),
            new_directories: HashSet::new(),
        }
    }

    fn step(&mut self, step: &TxnStep) {
        match step {
            TxnStep::Put { key, value, lease } => {
                self.set(key, value.as_ref().map(Value::from).as_ref(), false, *lease);
            }
            TxnStep::PutBytes { key, value, lease } => self.set(key, Some(value), false, *lease),
            TxnStep::Delete(range) => self.deleted.push(range.clone()),
            TxnStep::Txn(txn) => {
                let nested = Growth::of_txn(self.tree, txn);
                self.added.bytes += nested.bytes;
                self.added.creates |= nested.creates;
            }
            _ => {}
        }
    }

    fn revert(&mut self, change: &RestoreChange) {
        match change.sets() {
            Some((value, ttl)) => {
                let lease = change.lease().map_or(PutLease::None, PutLease::Lease);
                self.set(change.key(), Some(&value), ttl.is_some(), lease);
            }
            None => self.deleted.push(KeyRange::of(change.key())),
        }
    }

    fn mirror(&mut self, change: &MirroredChange) {
        match change {
            MirroredChange::Put { key, value, lease, .. } => {
                self.set(key, Some(value), false, lease.map_or(PutLease::None, PutLease::Lease));
            }
            MirroredChange::Delete(key) => self.deleted.push(KeyRange::of(key)),
            MirroredChange::Staged(_) => {}
        }
    }

    /// Notes that a key gets a value; `None` if it keeps its value.
    fn set(&mut self, key: &KeyPath, value: Option<&Value>, has_ttl: bool, lease: PutLease) {
        let (found, name) = (self.tree.key_ref(key), key.as_bytes());
        let (before, key_bytes) =
            (found.as_ref().map_or(0, |it| it.value.len()), name.len() as u64);
        let after = value.map_or(before, Value::len);
        self.freed += before.saturating_sub(after) as u64;
        self.added.bytes += after.saturating_sub(before) as u64;
        if has_ttl && found.as_ref().is_none_or(|found| found.deadline.is_none()) {
            self.added.bytes += ENTRY;
        }
        if matches!(lease, PutLease::Lease(_)) && found.as_ref().is_none_or(|it| it.lease.is_none())
        {
            // A key of the system names it, with up to three bytes for each of its own.
            self.added.bytes += 2 * ENTRY + State::LEASE_FOOTPRINT + 2 * (64 + 3 * key_bytes);
        }
        if found.is_none() {
            self.added.creates = true;
            self.added.bytes += ENTRY + key_bytes;
            let mut above = key.parent();
            while let Some(directory) = above
                && !self.tree.is_directory(&directory)
                && self.new_directories.insert(directory.clone())
            {
                self.added.bytes += ENTRY + directory.as_bytes().len() as u64;
                above = directory.parent();
            }
        }
    }

    /// Returns the sum. Reads only as many deleted keys as outweigh what is added.
    fn growth(self) -> Growth {
        let mut bytes = self.added.bytes.saturating_sub(self.freed);
        let ranges = KeyRange::union(self.deleted);
        let mut deleted = ranges.iter().flat_map(|range| self.tree.keys_in(range));
        while bytes > 0
            && let Some(found) = deleted.next()
        {
            let size = found.key.as_bytes().len() + found.value.len();
            bytes = bytes.saturating_sub(ENTRY + size as u64);
        }
        Growth { bytes, creates: self.added.creates && bytes > 0 }
    }
}

/// Returns whether commands with this encoded size fit beside a footprint, whatever they contain.
pub(super) fn is_ample(used: u64, limit: u64, bytes: usize) -> bool {
    used.saturating_add((bytes as u64).saturating_mul(MAX_GROWTH_PER_BYTE)) <= limit
}

/// The room that the data limit leaves for the commands of one batch.
#[derive(Debug)]
pub struct Room<'s> {
    state: &'s State,
    /// The footprint, with the growth of all commands that are not applied yet.
    used: u64,
    limit: u64,
    /// Whether the commands fit whatever they contain, so that no key has to be looked up.
    is_ample: bool,
}

impl<'s> Room<'s> {
    /// Returns the room for commands with this encoded size.
    pub fn new(state: &'s State, in_flight: u64, limit: u64, bytes: usize) -> Self {
        let used = state.footprint().saturating_add(in_flight);
        Self { state, used, limit, is_ample: is_ample(used, limit, bytes) }
    }

    /// Takes the room that a command needs. Returns whether there is enough.
    pub fn take(&mut self, command: &Command) -> bool {
        match command.inner() {
            Command::Stage(part) => return self.can_stage(part),
            // It does not contain its changes.
            Command::RestoreStaged(_) => {}
            _ if self.is_ample => return true,
            _ => {}
        }
        let Growth { bytes, creates } = Growth::of(self.state, command);
        let is_little = !creates && bytes <= LITTLE_BYTES;
        let (after, ceiling) = (self.used + bytes, self.limit.saturating_add(self.limit / 16));
        let fits = bytes == 0 || (after <= ceiling && (is_little || self.used < self.limit));
        if fits {
            self.used = after;
        }
        fits
    }

    fn can_stage(&self, part: &Stage) -> bool {
        let replaced =
            if part.after.is_none() { self.state.staged().bytes(&part.scope()) } else { 0 };
        self.can_stage_changes(&part.changes, replaced)
    }

    /// Returns whether changes can be staged, in place of so many bytes of earlier ones.
    pub fn can_stage_changes(&self, changes: &[RestoreChange], replaced: u64) -> bool {
        let added: usize = changes.iter().map(RestoreChange::written_size).sum();
        let after = self.used + self.state.staged().total_bytes() - replaced + added as u64;
        after <= self.limit.saturating_mul(2)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{
        Batch, ClusterId, IdempotentCommand, Index, LeaseId, LogFormat, LogTime, Restore, Revision,
        StagedRestore, Ttl,
    };

    use super::*;

    const LEASE: LeaseId = LeaseId(1);

    fn key(path: &str) -> KeyPath {
        KeyPath::clean(path).unwrap()
    }

    fn put(path: &str, bytes: usize) -> TxnStep {
        let value = Some("v".repeat(bytes).into());
        TxnStep::Put { key: key(path), value, lease: PutLease::None }
    }

    fn set(path: &str, bytes: usize, ttl: u64) -> Command {
        Command::Set { key: key(path), value: "v".repeat(bytes).into(), ttl: Ttl::new(ttl) }
    }

    fn binary(bytes: usize) -> Value {
        Value::binary(vec![0xFF; bytes])
    }

    fn txn<const N: usize>(steps: [TxnStep; N]) -> Command {
        Command::Txn(Txn::of(steps.into()))
    }

    fn delete(path: &str) -> TxnStep {
        TxnStep::Delete(KeyRange::of(&key(path)))
    }

    fn lease(id: LeaseId, change: LeaseChange) -> Command {
        Command::Lease { id, change, from: None }
    }

    fn once(command: Command) -> Command {
        Command::As(IdempotentCommand::new("id".parse().unwrap(), Index(0), command))
    }

    /// Returns a state with a lease, and with 50,000 bytes in each of `/a` and `/b`.
    fn state() -> State {
        let mut state = State::new(1);
        let sync = Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST };
        let grant = lease(LEASE, LeaseChange::Grant(Ttl::MAX));
        let commands = vec![sync, grant, set("/a", 50_000, 0), once(set("/b", 50_000, 0))];
        state.commit(&Batch::new(LogTime(1), commands));
        state
    }

    fn adding() -> Vec<Command> {
        let leased = |path: &str| {
            let (value, lease) = (Some("v".into()), PutLease::Lease(LEASE));
            txn([TxnStep::Put { key: key(path), value, lease }])
        };
        let changes = vec![RestoreChange::Set { key: key("/c"), value: "v".into(), ttl: None }];
        vec![
            set("/c", 1, 0),
            set("/c", 1, 5),
            txn([TxnStep::put(
                KeyPath::from_bytes(b"/x/\xFF/y").unwrap(),
                Some(binary(9)),
                PutLease::None,
            )]),
            Command::SetBytes(SetBytes {
                key: key("/c"),
                value: binary(9),
                ttl: None,
                condition: None,
            }),
            set("/a", 52_000, 0),
            set(&"/d".repeat(100), 1, 0),
            leased("/c"),
            leased(&"%".repeat(1000)),
            lease(LeaseId(2), LeaseChange::Grant(Ttl::MAX)),
            txn([TxnStep::Txn(Txn::of(vec![put("/c", 1)]))]),
            txn([delete("/a"), delete("/a"), put("/c", 60_000)]),
            Command::Txn(Txn { otherwise: vec![put("/c", 1)], ..Txn::default() }),
            Command::Restore(Restore { key: key("/"), at: Index(1), base: Index(4), changes }),
        ]
    }

    #[test]
    fn growth_is_never_too_low() {
        for command in adding() {
            let mut state = state();
            let (before, growth) = (state.footprint(), Growth::of(&state, &command).bytes);
            assert!(growth <= command.written_size() as u64 * MAX_GROWTH_PER_BYTE);
            let commits = state.commit(&Batch::new(LogTime(2), vec![command.clone()]));
            assert!(commits[0].result.is_ok(), "{command:?}");
            assert!(state.footprint() <= before + growth, "{growth} for {command:?}");
        }
    }

    #[test]
    fn full_store_refuses_what_adds_data() {
        let state = state();
        let mut room = Room::new(&state, 0, state.footprint(), 1);
        for command in adding() {
            assert!(!room.take(&command), "{command:?}");
        }
    }

    #[test]
    fn what_adds_nothing_is_accepted_far_above_the_limit() {
        let state = state();
        let mut room = Room::new(&state, 0, 1, 1);
        for command in [
            set("/a", 50_000, 0),
            // As a data URL, a binary value is a longer text in the command.
            Command::Set { key: key("/a"), value: (&binary(50_000)).into(), ttl: None },
            txn([put("/a", 1), put("/b", 90_000)]),
            txn([put("/moved", 50_000 - 4), delete("/a")]),
            Command::Txn(Txn { otherwise: vec![TxnStep::Read], ..Txn::of(vec![delete("/a")]) }),
            Command::DeleteTree { key: key("/a") },
            Command::Compact { revision: Revision(2) },
            lease(LEASE, LeaseChange::KeepAlive),
            lease(LEASE, LeaseChange::Revoke),
            once(set("/retried", 1, 0)),
        ] {
            assert!(room.take(&command), "{command:?}");
        }
    }

    #[test]
    fn existing_keys_grow_a_little_up_to_the_ceiling() {
        let state = state();
        let mut room = Room::new(&state, 0, state.footprint(), 1);
        let accepted = (0..100).filter(|_| room.take(&set("/a", 51_000, 0))).count();
        assert_eq!(accepted as u64, state.footprint() / 16 / 1000);
    }

    #[test]
    fn commands_in_flight_count() {
        let state = state();
        let (limit, new) = (state.footprint() + 2500, set("/c", 1000 - 162, 0));
        for (in_flight, expected) in [(0, 3), (1000, 2), (2500, 0)] {
            let mut room = Room::new(&state, in_flight, limit, 1000);
            assert_eq!((0..10).filter(|_| room.take(&new)).count(), expected);
        }
        assert!(!Room::new(&state, 0, limit, 1000).take(&set("/c", 50_000, 0)));
        assert!(Room::new(&state, 0, 1 << 30, 1000).is_ample);
    }

    /// Stages a revert, and returns whether it fits into a limit, and the footprint after it.
    fn revert_fits(mut state: State, changes: &[RestoreChange], limit: u64) -> (bool, u64) {
        let (mut after, mut fits) = (None, true);
        let mut propose = |command: Command| {
            fits &= Room::new(&state, 0, limit, command.written_size()).take(&command);
            let commits = state.commit(&Batch::new(LogTime(2), vec![command]));
            assert!(commits[0].result.is_ok(), "{:?}", commits[0].result);
            commits[0].position.index
        };
        for part in changes.chunks(2) {
            after = Some(propose(Command::Stage(Stage { key: None, after, changes: part.into() })));
        }
        let (at, after) = (Index(1), after.unwrap());
        propose(Command::RestoreStaged(StagedRestore {
            key: None,
            at,
            base: after,
            after,
            guard: None,
            lag: 0,
        }));
        (fits, state.footprint())
    }

    fn reverted(number: usize) -> RestoreChange {
        RestoreChange::set(key(&format!("/r/a/b/c/{}/{number}", number % 7)), binary(9), None)
    }

    #[test]
    fn staged_revert_is_accepted_if_its_result_fits() {
        let changes: Vec<_> = (0..1000).map(reverted).collect();
        let (_, footprint) = revert_fits(state(), &changes, u64::MAX);
        assert!(revert_fits(state(), &changes, footprint).0);
        assert!(!revert_fits(state(), &changes, footprint / 10 * 9).0);
    }

    #[test]
    fn staged_revert_makes_a_full_store_smaller() {
        let deletions = ["/a", "/b"].map(|path| RestoreChange::Delete(key(path)));
        let changes: Vec<_> = deletions.into_iter().chain((0..100).map(reverted)).collect();
        let full = state().footprint();
        assert!(revert_fits(state(), &changes, full).0);
        assert!(!revert_fits(state(), &changes, full / 2).0, "staged changes are limited too");
    }
}
