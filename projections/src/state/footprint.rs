//! The footprint: an estimate of the memory that the keys of a state take.
//!
//! It is the same on all machines, and falls as soon as keys are deleted, which the memory of a process
//! does not. No decision of the fold depends on it, so it is not part of the log format.

use super::State;

impl State {
    /// What each key, directory and deadline adds to the footprint besides its bytes. That covers its
    /// place in an index, and half of what deleting or restoring it takes for a moment: the data limit leaves
    /// as much memory again.
    pub const ENTRY_FOOTPRINT: u64 = 384;

    /// Returns the footprint in bytes, in constant time.
    pub fn footprint(&self) -> u64 {
        let entries = (self.tree.len() + self.expiry.len()) as u64;
        // Most keys of the system name a key with a lease, and an index has that name once more.
        let bytes = self.quotas.total() + 2 * self.quotas.system() + self.tree.directory_bytes();
        bytes + entries * Self::ENTRY_FOOTPRINT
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
        assert_eq!(state.quotas.system(), Quotas::restore(&state.tree).system());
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
        assert!(growth(&mut state, Command::Lease { id, change, from: None }) > 2 * 384);
        let empty = state.footprint();
        assert_eq!(growth(&mut state, put("/a", PutLease::None)), 384 + 7);
        assert_eq!(growth(&mut state, put("/a", PutLease::None)), 0);
        assert_eq!(growth(&mut state, put("/dir/a", PutLease::None)), 2 * 384 + 3 + 11);
        assert!(growth(&mut state, put(&"k".repeat(3000), PutLease::Lease(id))) > 3 * 3000);
        growth(&mut state, Command::Txn(Txn::of(vec![TxnStep::Delete(KeyRange::all())])));
        assert_eq!(state.footprint(), empty);
    }
}
