//! Counts what a command deletes. Each deletion takes more memory for a moment than a small key frees, and
//! every machine applies those of a batch at once.

use etcd_log::{Command, KeyPath, KeyRange, Txn, TxnStep};

use crate::keys::tree::KeyTree;

/// Returns whether a command may delete more keys than it names.
pub fn deletes_many(command: &Command) -> bool {
    match command.inner() {
        Command::Txn(txn) => deletes_range(txn),
        other => matches!(other, Command::DeleteTree { .. }),
    }
}

fn deletes_range(txn: &Txn) -> bool {
    txn.steps().any(|step| match step {
        TxnStep::Delete(range) => !range.is_one_key(),
        TxnStep::Txn(nested) => deletes_range(nested),
        _ => false,
    })
}

/// Returns the number of keys and directories that such a command deletes at most. It stops counting above `max`.
pub fn deletions(tree: &KeyTree, command: &Command, max: usize) -> usize {
    match command.inner() {
        Command::Txn(txn) => of_txn(tree, txn, max),
        Command::DeleteTree { key } => below(tree, key, max),
        _ => 0,
    }
}

fn of_txn(tree: &KeyTree, txn: &Txn, max: usize) -> usize {
    let of_step = |step: &TxnStep, left| match step {
        TxnStep::Delete(range) if !range.is_one_key() => in_range(tree, range, left),
        TxnStep::Txn(nested) => of_txn(tree, nested, left),
        _ => 0,
    };
    sum(&txn.then, max, of_step).max(sum(&txn.otherwise, max, of_step))
}

fn below(tree: &KeyTree, directory: &KeyPath, max: usize) -> usize {
    sum(tree.entries_in(directory), max, |(key, entry), left| {
        1 + if entry.value().is_none() { below(tree, &key, left) } else { 0 }
    })
}

/// Counts the keys of a range, and the directories above them: each begins where a key differs from the one before.
fn in_range(tree: &KeyTree, range: &KeyRange, max: usize) -> usize {
    let mut before = &b""[..];
    sum(tree.keys_in(range), max, |found, _| {
        let key = found.key.as_bytes();
        let shared = before.iter().zip(key).take_while(|(one, other)| one == other).count();
        before = key;
        key[shared..].split(|byte| *byte == b'/').count()
    })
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
}
