//! Rebasing reverts: updates the base index of a revert that is still valid.
//!
//! ```text
//! computed at index 41 ─▶ 42, 43 change other keys ─▶ the base becomes 43
//!                      └▶ 42 changes its keys ──────▶ the base stays 41: refused
//! ```
//!
//! A revert is refused unless it directly follows the command that it names as its base
//! (`etcd-projections`). Under constant writes to other keys it would never succeed. The leader
//! knows the commands before it when it makes a batch, and updates the base if none of them affects
//! the reverted keys. If another leader inserts an entry in between, the revert is refused.

use etcd_log::{Command, Index, KeyPath, KeyRange, LeaseChange, Subject, Txn, TxnStep};
use etcd_projections::{State, is_reserved, unknown_variant};

/// Sets the base of each revert to the command before it, unless its keys have changed since it
/// was computed.
pub(super) fn rebase(state: &State, commands: &mut [Command]) {
    let last = state.position().index;
    for at in 0..commands.len() {
        let (before, rest) = commands.split_at_mut(at);
        let (scope, base) = match rest[0].inner_mut() {
            Command::Restore(revert) => (revert.scope(), &mut revert.base),
            Command::RestoreStaged(revert) => (revert.scope(), &mut revert.base),
            _ => continue,
        };
        let is_untouched = before.iter().all(|command| !touches(command, &scope));
        if is_untouched && is_unchanged(state, &scope, *base) {
            *base = Index(last.0 + at as u64);
        }
    }
}

/// Returns whether the ring shows that no event has affected a revert since it was computed.
fn is_unchanged(state: &State, scope: &KeyPath, base: Index) -> bool {
    let (ring, next) = (state.ring(), base.next());
    if base > state.position().index || !ring.reaches_back_to(next) {
        return false;
    }
    ring.events_since(ring.first_at(next)).all(|event| !concerns(&event.key, scope))
}

/// Returns whether a change of one key affects a revert of another: the same key, a key below it,
/// or one above it, which may have become a file. No revert contains keys of the system.
pub fn concerns(changed: &KeyPath, reverted: &KeyPath) -> bool {
    !is_reserved(changed) && (reverted.covers(changed) || changed.covers(reverted))
}

/// Returns whether a command may affect a revert of this key.
fn touches(command: &Command, key: &KeyPath) -> bool {
    match (command.inner(), command.class().subject) {
        (Command::Restore(other), _) => concerns(&other.scope(), key),
        (Command::RestoreStaged(other), _) => concerns(&other.scope(), key),
        (Command::Revert(other), _) => other.changes.iter().any(|it| concerns(it.key(), key)),
        (Command::Txn(txn), _) => touches_by_txn(txn, key),
        (Command::Mirror(step), _) => !step.changes().is_empty(),
        // No machine proposes these.
        (Command::Tested(_) | Command::Refused {}, _) => true,
        // The keys of a lease that ends are not known here.
        (Command::Lease { change, .. }, _) => *change == LeaseChange::Revoke,
        // A revert does not conflict with renewed deadlines, or it would never succeed while
        // services send heartbeats. No revert contains system keys.
        (Command::Refresh { .. } | Command::Stage(_), _)
        | (_, Subject::Leases | Subject::System) => false,
        (_, Subject::Key(changed)) => concerns(changed, key),
        _ => true,
    }
}

/// Returns whether a transaction may affect a revert of this key.
#[deny(clippy::wildcard_enum_match_arm)]
fn touches_by_txn(txn: &Txn, key: &KeyPath) -> bool {
    txn.steps().any(|step| match step {
        TxnStep::Put { key: changed, .. } | TxnStep::PutBytes { key: changed, .. } => {
            concerns(changed, key)
        }
        TxnStep::Delete(range) => {
            let is_above = key.directories().any(|path| range.holds_text(path));
            is_above || KeyRange::subtree(key).iter().any(|below| below.overlaps(range))
        }
        TxnStep::Read | TxnStep::ReadAt(_) => false,
        TxnStep::Txn(txn) => touches_by_txn(txn, key),
        _ => unknown_variant(step),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_log::{Batch, IdempotentCommand, LeaseId, LogTime, PutLease, RequestHash, Restore};

    use super::*;

    fn key(path: &str) -> KeyPath {
        KeyPath::clean(path).unwrap()
    }

    fn set(path: &str) -> Command {
        Command::Set { key: key(path), value: Arc::from("x"), ttl: None }
    }

    fn revert(path: &str, base: u64) -> Command {
        let changes = Vec::new();
        Command::Restore(Restore { key: key(path), at: Index(1), base: Index(base), changes })
    }

    fn bases(state: &State, mut commands: Vec<Command>) -> Vec<u64> {
        rebase(state, &mut commands);
        let base = |command: &Command| match command.inner() {
            Command::Restore(revert) => Some(revert.base.0),
            _ => None,
        };
        commands.iter().filter_map(base).collect()
    }

    #[test]
    fn revert_of_all_keys_conflicts_with_changes_outside_the_root() {
        let outside = KeyPath::exact("a").unwrap();
        let changes = vec![etcd_log::RestoreChange::Delete(outside.clone())];
        let all =
            Command::Restore(Restore { key: key("/"), at: Index(0), base: Index(0), changes });
        let write = Command::Set { key: outside, value: Arc::from("x"), ttl: None };
        let mut state = State::new(3);
        assert_eq!(bases(&state, vec![write.clone(), all.clone()]), [0]);
        state.commit(&Batch::new(LogTime(1), vec![write]));
        assert_eq!(bases(&state, vec![all]), [0]);
        assert_eq!(bases(&state, vec![revert("/", 0)]), [1]);
    }

    #[test]
    fn revert_is_rebased_if_its_keys_are_untouched() {
        let mut state = State::new(3);
        let written = ["/p/a", "/q/b", "/p", "/pq", "/q/a"].map(set);
        state.commit(&Batch::new(LogTime(1), written.into()));
        // The third command is refused, as /p is a directory, and makes no event.
        assert_eq!(bases(&state, vec![revert("/p", 0)]), [0], "the ring does not go back so far");
        assert_eq!(bases(&state, vec![revert("/p", 1)]), [5]);
        assert_eq!(bases(&state, vec![revert("/q", 1)]), [1]);
        assert_eq!(bases(&state, vec![revert("/q", 4)]), [4]);
        assert_eq!(bases(&state, vec![revert("/q", 5)]), [5]);
        assert_eq!(bases(&state, vec![revert("/q", 6)]), [6], "that has not come yet");
        assert_eq!(bases(&state, vec![set("/q/b"), set("/z"), revert("/p", 4)]), [7]);
        assert_eq!(bases(&state, vec![set("/p/x"), revert("/p", 4)]), [4]);
        let under = |command| {
            let (id, hash) = ("x".parse().unwrap(), RequestHash(1));
            Command::As(IdempotentCommand { id, hash, since: Index(0), command: Box::new(command) })
        };
        assert_eq!(bases(&state, vec![under(set("/p/x")), under(revert("/p", 4))]), [4]);
        assert_eq!(bases(&state, vec![under(set("/z")), under(revert("/p", 4))]), [6]);
        assert_eq!(bases(&state, vec![revert("/p/x", 4), revert("/p", 4)]), [5, 4]);
        let txn = |step| Command::Txn(Txn::of(vec![step]));
        let put = |path| {
            let (value, lease) = (Some(Arc::from("x")), PutLease::None);
            TxnStep::Put { key: key(path), value, lease }
        };
        assert_eq!(bases(&state, vec![txn(put("/p/x")), revert("/p", 4)]), [4]);
        assert_eq!(bases(&state, vec![txn(put("/z")), revert("/p", 4)]), [6]);
        for (range, base) in [("/p/,/p0", 4), ("/p,/p%00", 4), ("/,/a", 4), ("/pa,/pb", 6)] {
            let delete = txn(TxnStep::Delete(range.parse().unwrap()));
            assert_eq!(bases(&state, vec![delete, revert("/p/x", 4)]), [base], "{range}");
        }
        let lease = |change| Command::Lease { id: LeaseId(1), change, from: None };
        assert_eq!(bases(&state, vec![lease(LeaseChange::KeepAlive), revert("/p", 4)]), [6]);
        assert_eq!(bases(&state, vec![lease(LeaseChange::Revoke), revert("/p", 4)]), [4]);
        // A change above the reverted key may block it.
        let mut state = State::new(3);
        state.commit(&Batch::new(LogTime(1), vec![set("/a"), set("/q"), set("/p/x")]));
        assert_eq!(bases(&state, vec![revert("/q/a", 1), revert("/q/a", 2)]), [1, 2]);
        assert_eq!(bases(&state, vec![revert("/q/a", 2)]), [3]);
        let remove = Command::DeleteDir { key: key("/p") };
        assert_eq!(bases(&state, vec![remove, revert("/p/x/y", 3)]), [3]);
    }
}
