//! Counts what a command deletes. Each deletion takes more memory for a moment than a small key frees, and
//! every machine applies those of a batch at once.

use etcd_log::{Command, KeyPath, KeyRange, Txn, TxnStep};

use crate::keys::tree::KeyTree;

/// Returns whether a command may delete more keys than it names.
pub fn deletes_many(command: &Command) -> bool {
    let command = command.inner();
    matches!(command, Command::DeleteTree { .. })
        || matches!(command, Command::Txn(txn) if deletes_range(txn))
}

fn deletes_range(txn: &Txn) -> bool {
    txn.steps().any(|step| {
        matches!(step, TxnStep::Delete(range) if !range.is_one_key())
            || matches!(step, TxnStep::Txn(nested) if deletes_range(nested))
    })
}

/// Returns the number of keys and directories that such a command deletes at most. It stops counting above `max`.
pub fn deletions(tree: &KeyTree, command: &Command, max: usize) -> usize {
    Deletions { tree, value_bytes: usize::MAX }.of(command, max)
}

/// Counts deletions in a tree.
#[derive(Clone, Copy)]
pub(super) struct Deletions<'t> {
    pub(super) tree: &'t KeyTree,
    /// So many bytes of a value count as another deletion.
    pub(super) value_bytes: usize,
}

impl Deletions<'_> {
    /// Counts those of a command, until they exceed `max`.
    pub(super) fn of(self, command: &Command, max: usize) -> usize {
        if let Command::Txn(txn) = command.inner() {
            self.of_txn(txn, max)
        } else if let Command::DeleteTree { key } = command.inner() {
            self.below(key, max)
        } else {
            0
        }
    }

    fn of_txn(self, txn: &Txn, max: usize) -> usize {
        let of_step = |step: &TxnStep, left| {
            if let TxnStep::Txn(nested) = step {
                self.of_txn(nested, left)
            } else if let TxnStep::Delete(range) = step
                && !range.is_one_key()
            {
                self.in_range(range, left)
            } else {
                0
            }
        };
        sum(&txn.then, max, of_step).max(sum(&txn.otherwise, max, of_step))
    }

    fn below(self, directory: &KeyPath, max: usize) -> usize {
        sum(self.tree.entries_in(directory), max, |(key, entry), left| {
            1 + entry
                .value()
                .map_or_else(|| self.below(&key, left), |it| it.len() / self.value_bytes)
        })
    }

    /// Counts the keys of a range, and the directories above them: each begins where a key differs from the one before.
    fn in_range(self, range: &KeyRange, max: usize) -> usize {
        let mut before = &b""[..];
        sum(self.tree.keys_in(range), max, |found, _| {
            let key = found.key.as_bytes();
            let shared = before.iter().zip(key).take_while(|(one, other)| one == other).count();
            before = key;
            key[shared..].split(|byte| *byte == b'/').count() + found.value.len() / self.value_bytes
        })
    }
}

/// Adds up counts until they exceed `max`. `count` also gets what is left of that.
fn sum<T>(
    items: impl IntoIterator<Item = T>,
    max: usize,
    mut count: impl FnMut(T, usize) -> usize,
) -> usize {
    let (mut items, mut sum) = (items.into_iter(), 0);
    while sum <= max
        && let Some(item) = items.next()
    {
        sum += count(item, max - sum);
    }
    sum
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, LogTime};

    use super::*;
    use crate::state::State;

    #[test]
    fn directories_and_the_larger_branch_count_up_to_a_bound() {
        let key = |path: &str| KeyPath::clean(path).unwrap();
        let set =
            |at| Command::Set { key: key(&format!("/a/{at}/b")), value: "v".into(), ttl: None };
        let mut state = State::new(1);
        state.commit(&Batch::new(LogTime(1), (0..10).map(set).collect()));
        let count = |command, max| deletions(state.tree(), command, max);
        let tree = Command::DeleteTree { key: key("/a") };
        assert_eq!([count(&tree, 100), count(&tree, 5)], [20, 6]);
        let delete = |path| vec![TxnStep::Delete(KeyRange::below(&key(path)))];
        let txn = Command::Txn(Txn { otherwise: delete("/a"), ..Txn::of(delete("/a/1")) });
        assert_eq!([count(&txn, 100), count(&txn, 5)], [22, 6]);
        let changes = |commands, max| state.changes_of(&Batch::new(LogTime(1), commands), max);
        assert_eq!(changes(vec![txn.clone(), set(0)], 100), 25);
        assert!(changes(vec![tree.clone(); 6], 100) > 100);
        assert!(deletes_many(&txn) && !deletes_many(&set(0)));
    }

    #[test]
    fn few_large_values_take_long_to_delete() {
        let (mut state, top) = (State::new(1), KeyPath::clean("/a").unwrap());
        let set =
            Command::Set { key: top.child("b"), value: "v".repeat(1 << 20).into(), ttl: None };
        state.commit(&Batch::new(LogTime(1), vec![set]));
        let range = Command::Txn(Txn::of(vec![TxnStep::Delete(KeyRange::below(&top))]));
        for command in [range, Command::DeleteTree { key: top }] {
            assert!(deletions(state.tree(), &command, 100) <= 3);
            assert!(state.changes_of(&Batch::new(LogTime(1), vec![command]), 100) > 100);
        }
    }
}
