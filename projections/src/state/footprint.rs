//! The footprint: an estimate of the memory that the keys of a state take.
//!
//! It is the same on all machines, and falls as soon as keys are deleted, which the memory of a process
//! does not. No decision of the fold depends on it, so it is not part of the log format.

use super::State;

impl State {
    /// What each key, directory and deadline adds to the footprint besides its bytes: its place in an index.
    pub const ENTRY_FOOTPRINT: u64 = 160;

    /// What a lease adds besides, and each key that has one. One command deletes all keys of an expired lease, or
    /// changes all leases after an outage, and that cannot be refused.
    pub const LEASE_FOOTPRINT: u64 = 384;

    /// Returns the footprint in bytes, in constant time.
    pub fn footprint(&self) -> u64 {
        let entries = (self.tree().len() + self.expiry().len()) as u64;
        // Most keys of the system name a key with a lease, and an index has that name once more.
        let bytes =
            self.quotas().total() + 2 * self.quotas().system() + self.tree().directory_bytes();
        let leases = (self.tree().leases().len() + self.tree().leased_keys()) as u64;
        bytes + entries * Self::ENTRY_FOOTPRINT + leases * Self::LEASE_FOOTPRINT
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{
        Batch, ClusterId, Command, KeyPath, KeyRange, LeaseChange, LeaseId, LogFormat, LogTime,
        PutLease, Ttl, Txn, TxnStep,
    };

    use super::*;
    use crate::accounts::quotas::Quotas;

    /// Returns by how much a command changes the footprint.
    fn growth(state: &mut State, command: Command) -> i64 {
        let before = state.footprint();
        assert!(state.commit(&Batch::new(LogTime(1), vec![command]))[0].result.is_ok());
        assert_eq!(state.quotas().system(), Quotas::restore(state.tree()).system());
        state.footprint().cast_signed() - before.cast_signed()
    }

    fn put(key: &str, lease: PutLease) -> Command {
        let (key, value) = (KeyPath::clean(key).unwrap(), Some("12345".into()));
        Command::Txn(Txn::of(vec![TxnStep::Put { key, value, lease }]))
    }

    #[test]
    fn keys_directories_and_leases_count_until_they_are_deleted() {
        let (mut state, id) = (State::new(1), LeaseId(1));
        growth(&mut state, Command::Sync { cluster: ClusterId(1), format: LogFormat::NEWEST });
        let change = LeaseChange::Grant(Ttl::MIN);
        assert!(growth(&mut state, Command::Lease { id, change, from: None }) > 2 * 160 + 384);
        let empty = state.footprint();
        assert_eq!(growth(&mut state, put("/a", PutLease::None)), 160 + 7);
        assert_eq!(growth(&mut state, put("/a", PutLease::None)), 0);
        assert_eq!(growth(&mut state, put("/dir/a", PutLease::None)), 2 * 160 + 3 + 11);
        assert!(growth(&mut state, put(&"k".repeat(3000), PutLease::Lease(id))) > 3 * 3000);
        growth(&mut state, Command::Txn(Txn::of(vec![TxnStep::Delete(KeyRange::all())])));
        assert_eq!(state.footprint(), empty);
    }

    #[test]
    fn lease_100_001_is_refused_only_before_format_10() {
        for (format, refusal) in [(9, Some(crate::Refusal::TooManyLeases)), (10, None)] {
            let mut state = State::new(1);
            let mut apply = |command| {
                state.commit(&Batch::new(LogTime(1), vec![command])).remove(0).result.err()
            };
            apply(Command::Sync { cluster: ClusterId(1), format: LogFormat(format) });
            let grant = |id| Command::Lease {
                id: LeaseId(id),
                change: LeaseChange::Grant(Ttl::MIN),
                from: None,
            };
            assert_eq!((1..=100_001).map(grant).map(apply).last(), Some(refusal));
        }
    }
}
