//! A linearizability checker. It searches an order of all operations on a key, each at some time
//! between its call and its response, in which every response is correct.
//!
//! Linearizability is local (Herlihy and Wing, 1990), so each key is checked alone. The search is
//! that of Wing and Gong (1993) with memoization (Lowe, 2017). An operation without a response may
//! have happened at any time after its call, or never.
#![allow(dead_code, reason = "each test program uses only a part")]
#![allow(unreachable_pub, reason = "several test programs share this")]

#[cfg(test)]
mod every_order;
pub mod order;

use std::collections::{BTreeMap, HashSet};

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Set(String),
    /// Sets the key if it does not exist.
    Create(String),
    TestAndSet {
        prev: String,
        value: String,
    },
    Delete,
    TestAndDelete {
        prev: String,
    },
    Get,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The write succeeded. The previous value, if there was one.
    Done(Option<String>),
    /// The comparison failed. The value found.
    Found(String),
    /// The key did not exist.
    NotFound,
    /// The key existed. The response does not contain its value.
    Exists,
    /// The value that was read.
    Value(String),
    /// There was no response.
    Unknown,
}

/// An operation on a key, from its call to its response.
#[derive(Clone, Debug)]
pub struct Operation {
    pub key: String,
    pub call: Call,
    pub response: Response,
    /// The times of the call and of the response, by any monotonic clock.
    pub called: u64,
    pub responded: u64,
}

/// Checks a history. The error names the first key that is not linearizable.
pub fn check(history: &[Operation]) -> Result<(), String> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        keys.entry(&operation.key).or_default().push(operation);
    }
    for (key, mut operations) in keys {
        operations.sort_by_key(|op| op.called);
        if !Search::of(&operations).finds_an_order() {
            let lines: Vec<_> = operations.iter().map(|op| format!("{op:?}")).collect();
            return Err(format!("{key} is not linearizable:\n{}", lines.join("\n")));
        }
    }
    Ok(())
}

type Value = Option<String>;

/// The operations to be ordered, sorted by the times of their calls.
struct Search<'h> {
    /// Operations with a response. All of them happened.
    known: Vec<&'h Operation>,
    /// Operations that may have happened.
    unknown: Vec<&'h Operation>,
    /// The values in responses, and those that operations without a response compare with.
    seen: HashSet<&'h str>,
}

/// A state of the search: the operations ordered so far, and the resulting value.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct State {
    /// All known operations before this one are ordered.
    first: usize,
    /// The later known operations that are ordered.
    done: Vec<usize>,
    /// The unknown operations that are ordered.
    guessed: Vec<usize>,
    /// Whether the last ordered operation is an unknown one.
    is_guess: bool,
    value: Value,
}

impl<'h> Search<'h> {
    fn of(operations: &[&'h Operation]) -> Self {
        let is_unknown = |op: &&Operation| op.response == Response::Unknown;
        let (mut unknown, known): (Vec<_>, Vec<_>) =
            operations.iter().copied().partition(is_unknown);
        // An unknown write whose value no other operation has seen does not matter, unless there is
        // an `Exists`, the only response that does not contain the value found.
        let seen: HashSet<&str> = operations.iter().filter_map(|op| expected_value(op)).collect();
        let is_any_seen = known.iter().any(|op| op.response == Response::Exists);
        unknown.retain(|op| match &op.call {
            Call::Get => false,
            Call::Set(value) | Call::Create(value) | Call::TestAndSet { value, .. } => {
                is_any_seen || seen.contains(value.as_str())
            }
            Call::Delete | Call::TestAndDelete { .. } => true,
        });
        Self { known, unknown, seen }
    }

    fn finds_an_order(&self) -> bool {
        let (mut seen, mut stack) = (HashSet::new(), vec![State::default()]);
        while let Some(state) = stack.pop() {
            // Operations without a response need not have happened.
            if state.first == self.known.len() {
                return true;
            }
            for next in self.steps_from(&state) {
                if seen.insert(next.clone()) {
                    stack.push(next);
                }
            }
        }
        false
    }

    /// Returns the possible next states, or a subset that is sufficient.
    fn steps_from(&self, state: &State) -> Vec<State> {
        let (possible, earliest) = self.possible(state);
        let right = |at| Some((at, apply(self.known[at], &state.value)?));
        let right: Vec<_> = possible.into_iter().filter_map(right).collect();
        // An operation that fits now and leaves the value unchanged can always come first.
        if let Some((idle, value)) = right.iter().find(|(_, value)| *value == state.value) {
            return vec![state.with_known(*idle, value.clone())];
        }
        let known = right.into_iter().map(|(at, value)| state.with_known(at, value));
        known.chain(self.guesses(state, earliest)).collect()
    }

    /// Returns the known operations that may come next, and the earliest response among them.
    fn possible(&self, state: &State) -> (Vec<usize>, u64) {
        let (mut possible, mut earliest) = (Vec::new(), u64::MAX);
        for at in (state.first..self.known.len()).filter(|at| !state.done.contains(at)) {
            if self.known[at].called > earliest {
                break;
            }
            earliest = earliest.min(self.known[at].responded);
            possible.push(at);
        }
        (possible, earliest)
    }

    /// Returns the states after an unknown operation. It must change the value; and after another
    /// unknown operation, it must depend on the value, or that one would be superfluous.
    fn guesses(&self, state: &State, earliest: u64) -> Vec<State> {
        let (mut guesses, mut alike) = (Vec::new(), Vec::new());
        for (at, op) in self.unknown.iter().enumerate() {
            if op.called > earliest || state.guessed.contains(&at) {
                continue;
            }
            // Among equivalent unknown operations, the first one called can stand for any of them.
            let kind = self.kind(op);
            if kind.is_some() && alike.contains(&kind) {
                continue;
            }
            alike.push(kind);
            let depends = !matches!(op.call, Call::Set(_) | Call::Delete);
            let value = apply(op, &state.value).expect("any answer is right");
            if value != state.value && (depends || !state.is_guess) {
                guesses.push(state.with_guess(at, value));
            }
        }
        guesses
    }
}

impl Search<'_> {
    /// Classifies an unknown operation that is equivalent to others: a delete, or a write of a
    /// value that no response contains.
    fn kind(&self, operation: &Operation) -> Option<Kind> {
        match &operation.call {
            Call::Delete => Some(Kind::Deletes),
            Call::Set(value) if !self.seen.contains(value.as_str()) => Some(Kind::Sets),
            Call::Create(value) if !self.seen.contains(value.as_str()) => Some(Kind::Creates),
            _ => None,
        }
    }
}

/// The classes of equivalent unknown operations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Deletes,
    Sets,
    Creates,
}

impl State {
    fn with_known(&self, at: usize, value: Value) -> Self {
        let mut next = Self { value, is_guess: false, ..self.clone() };
        next.done.push(at);
        next.done.sort_unstable();
        while let Some(place) = next.done.iter().position(|done| *done == next.first) {
            next.done.remove(place);
            next.first += 1;
        }
        next
    }

    fn with_guess(&self, at: usize, value: Value) -> Self {
        let mut next = Self { value, is_guess: true, ..self.clone() };
        next.guessed.push(at);
        next.guessed.sort_unstable();
        next
    }
}

/// The value that an operation has seen, or would have to see.
fn expected_value(operation: &Operation) -> Option<&str> {
    match (&operation.response, &operation.call) {
        (Response::Done(value), _) => value.as_deref(),
        (Response::Found(value) | Response::Value(value), _) => Some(value),
        (Response::Unknown, Call::TestAndSet { prev, .. } | Call::TestAndDelete { prev }) => {
            Some(prev)
        }
        (Response::NotFound | Response::Exists | Response::Unknown, _) => None,
    }
}

/// Returns the value after an operation, or `None` if its response is wrong.
fn apply(operation: &Operation, before: &Value) -> Option<Value> {
    let (call, response) = (&operation.call, &operation.response);
    if *response == Response::Unknown {
        return Some(match (call, before) {
            (Call::Set(value), _) | (Call::Create(value), None) => Some(value.clone()),
            (Call::TestAndSet { prev, value }, Some(found)) if prev == found => Some(value.clone()),
            (Call::Delete, _) => None,
            (Call::TestAndDelete { prev }, Some(found)) if prev == found => None,
            _ => before.clone(),
        });
    }
    match (call, response, before) {
        (Call::Set(value), Response::Done(prev), _) if prev == before => Some(Some(value.clone())),
        (Call::Create(value), Response::Done(None), None) => Some(Some(value.clone())),
        (Call::Create(_), Response::Exists, Some(_)) => Some(before.clone()),
        (Call::TestAndSet { prev, value }, Response::Done(returned_value), Some(found))
            if prev == found && returned_value == before =>
        {
            Some(Some(value.clone()))
        }
        (Call::TestAndDelete { prev }, Response::Done(returned_value), Some(found))
            if prev == found && returned_value == before =>
        {
            Some(None)
        }
        (
            Call::TestAndSet { prev, .. } | Call::TestAndDelete { prev },
            Response::Found(found),
            Some(there),
        ) if found == there && prev != there => Some(before.clone()),
        (Call::Delete, Response::Done(prev), Some(_)) if prev == before => Some(None),
        (
            Call::TestAndSet { .. } | Call::TestAndDelete { .. } | Call::Delete | Call::Get,
            Response::NotFound,
            None,
        ) => Some(None),
        (Call::Get, Response::Value(found), Some(there)) if found == there => Some(before.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(call: Call, response: Response, called: u64, responded: u64) -> Operation {
        Operation { key: "/k".to_owned(), call, response, called, responded }
    }

    fn set(value: &str, prev: Option<&str>, called: u64, responded: u64) -> Operation {
        let response = Response::Done(prev.map(str::to_owned));
        op(Call::Set(value.to_owned()), response, called, responded)
    }

    fn test_and_set(
        prev: &str,
        value: &str,
        returned_value: Option<&str>,
        called: u64,
    ) -> Operation {
        let call = Call::TestAndSet { prev: prev.to_owned(), value: value.to_owned() };
        op(call, Response::Done(returned_value.map(str::to_owned)), called, called + 1)
    }

    fn delete(returned_value: Option<&str>, called: u64) -> Operation {
        op(Call::Delete, Response::Done(returned_value.map(str::to_owned)), called, called + 1)
    }

    fn get(value: &str, called: u64, responded: u64) -> Operation {
        op(Call::Get, Response::Value(value.to_owned()), called, responded)
    }

    #[test]
    fn stale_read_is_detected() {
        let history = [set("a", None, 1, 2), set("b", Some("a"), 3, 4), get("a", 5, 6)];
        assert!(check(&history).is_err());
        let history = [set("a", None, 1, 2), set("b", Some("a"), 3, 6), get("a", 4, 5)];
        assert!(check(&history).is_ok(), "the read overlaps the write");
    }

    #[test]
    fn lost_write_is_detected() {
        let history = [set("a", None, 1, 2), op(Call::Get, Response::NotFound, 3, 4)];
        assert!(check(&history).is_err());
    }

    #[test]
    fn write_without_a_response_takes_effect_at_most_once() {
        let unknown = op(Call::Set("b".to_owned()), Response::Unknown, 3, 4);
        let first = set("a", None, 1, 2);
        assert!(check(&[first.clone(), unknown.clone(), get("a", 5, 6)]).is_ok());
        assert!(check(&[first.clone(), unknown.clone(), get("b", 5, 6)]).is_ok());
        let late = [first.clone(), unknown.clone(), get("a", 5, 6), get("b", 7, 8)];
        assert!(check(&late).is_ok(), "it may take effect long after its call");
        assert!(check(&[first, unknown, get("b", 5, 6), get("a", 7, 8)]).is_err());
    }

    #[test]
    fn write_that_takes_effect_twice_is_detected() {
        let once = set("a", None, 1, 2);
        let history = [once, set("b", Some("a"), 3, 4), get("b", 5, 6), get("a", 7, 8)];
        assert!(check(&history).is_err());
    }

    #[test]
    fn create_fails_exactly_if_the_key_exists() {
        let create = |value: &str, response, called| {
            op(Call::Create(value.to_owned()), response, called, called + 1)
        };
        let first = create("a", Response::Done(None), 1);
        assert!(check(&[first.clone(), create("b", Response::Exists, 3), get("a", 5, 6)]).is_ok());
        assert!(check(&[first.clone(), create("b", Response::Done(None), 3)]).is_err());
        assert!(check(&[create("b", Response::Exists, 1)]).is_err());
        // Another client may have created the key with a value that no response contains.
        let unseen = op(Call::Set("x".to_owned()), Response::Unknown, 1, 2);
        assert!(check(&[unseen, create("b", Response::Exists, 3)]).is_ok());
    }

    #[test]
    fn wrong_previous_value_is_detected() {
        let once = || set("a", None, 1, 2);
        for (returned_value, is_right) in [(Some("a"), true), (Some("b"), false), (None, false)] {
            for write in [
                set("c", returned_value, 3, 4),
                test_and_set("a", "c", returned_value, 3),
                delete(returned_value, 3),
            ] {
                let history = [once(), write];
                assert_eq!(check(&history).is_ok(), is_right, "{history:?}");
            }
        }
    }
}
