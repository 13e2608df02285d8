//! A checker of the order in the log: every response names the index of the state it is based on,
//! and all responses must be consistent.
//!
//! ```text
//! #5 set a=1     #6 set a=2     #7 delete a
//!       ▲ a read at index 5 finds 1, on any machine
//! ```
//!
//! * Each index belongs to one command, and later commands get higher ones.
//! * A linearizable read sees everything that was answered before its call.
//! * Other reads may be stale. But a machine never goes back to before an index that it has served
//!   or acknowledged, and a read that requires an index sees at least that one.
//! * A read returns the last value written up to its index.
//!
//! The index of a write without a response is unknown. It is at most that of the first read that
//! finds its value.

use std::collections::BTreeMap;

use super::{Call, Operation, Response, Value};

/// A response that names an index.
#[derive(Clone, Debug)]
pub struct IndexedResponse {
    /// The machine that gave it. A restarted machine keeps its name.
    pub machine: String,
    /// The times of the call and of the response, by any monotonic clock.
    pub called: u64,
    pub responded: u64,
    pub index: u64,
    pub what: What,
}

/// The contents of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A successful write, and the value it left.
    Wrote { key: String, value: Value },
    /// A rejected write, which has an index too.
    Refused,
    /// The value that a read returned.
    Read { key: String, value: Value, freshness: Freshness },
}

/// The required freshness of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    Linearizable,
    Stale,
    AtLeast(u64),
}

/// Checks the responses against each other, and against the writes without a response in a history.
pub fn check(shown: &[IndexedResponse], history: &[Operation]) -> Result<(), String> {
    check_in_time(shown)?;
    let mut keys: BTreeMap<&str, Key<'_>> = BTreeMap::new();
    for op in history.iter().filter(|op| op.response == Response::Unknown) {
        keys.entry(&op.key).or_default().unknown.push(op);
    }
    for one in shown {
        match &one.what {
            What::Wrote { key, .. } => keys.entry(key).or_default().add_write(one)?,
            What::Read { key, .. } => keys.entry(key).or_default().reads.push(one),
            What::Refused => {}
        }
    }
    keys.into_values().try_for_each(Key::check)
}

/// Checks that indexes do not go back, by the times of the calls and responses.
fn check_in_time(shown: &[IndexedResponse]) -> Result<(), String> {
    let mut events: Vec<(u64, bool, &IndexedResponse)> = Vec::new();
    for one in shown {
        // At equal times, calls are sorted before responses, so that a response counts only for
        // later calls.
        events.extend([(one.called, false, one), (one.responded, true, one)]);
    }
    events.sort_by_key(|(at, is_response, _)| (*at, *is_response));
    let mut newest: Option<&IndexedResponse> = None;
    let mut newest_on: BTreeMap<&str, &IndexedResponse> = BTreeMap::new();
    for (_, is_response, one) in events {
        if is_response {
            let later = |known: &&IndexedResponse| known.index < one.index;
            if newest.as_ref().is_none_or(later) {
                newest = Some(one);
            }
            let on = newest_on.entry(&one.machine).or_insert(one);
            if later(on) {
                *on = one;
            }
            continue;
        }
        let min = match &one.what {
            What::Wrote { .. } | What::Refused => newest.map(|newest| (newest, newest.index + 1)),
            What::Read { freshness: Freshness::Linearizable, .. } => {
                newest.map(|newest| (newest, newest.index))
            }
            What::Read { freshness: Freshness::Stale | Freshness::AtLeast(_), .. } => {
                newest_on.get(&*one.machine).map(|newest| (*newest, newest.index))
            }
        };
        if let Some((before, _)) = min.filter(|(_, min)| one.index < *min) {
            return Err(format!("{one:?} has a lower index than {before:?}"));
        }
        if let What::Read { freshness: Freshness::AtLeast(expected), .. } = one.what
            && one.index < expected
        {
            return Err(format!("{one:?} has a lower index than required"));
        }
    }
    Ok(())
}

/// Everything known about a key.
#[derive(Default)]
struct Key<'h> {
    writes: BTreeMap<u64, &'h IndexedResponse>,
    unknown: Vec<&'h Operation>,
    reads: Vec<&'h IndexedResponse>,
}

impl<'h> Key<'h> {
    fn add_write(&mut self, write: &'h IndexedResponse) -> Result<(), String> {
        match self.writes.insert(write.index, write) {
            Some(other) => Err(format!("{write:?} has the same index as {other:?}")),
            None => Ok(()),
        }
    }

    fn check(mut self) -> Result<(), String> {
        self.reads.sort_by_key(|read| read.index);
        // The index of the first read that found the value of an unknown write.
        let mut found: BTreeMap<&str, u64> = BTreeMap::new();
        let mut before: Option<&IndexedResponse> = None;
        for read in &self.reads {
            let What::Read { value, .. } = &read.what else { continue };
            if let Some(before) = before.filter(|before| before.index == read.index)
                && !matches!(&before.what, What::Read { value: other, .. } if other == value)
            {
                return Err(format!("{read:?} differs from {before:?}"));
            }
            before = Some(read);
            let last = self.writes.range(..=read.index).next_back();
            if *value == last.and_then(|(_, write)| left(write)) {
                continue;
            }
            let since = match value {
                Some(value) => *found.entry(value).or_insert(read.index),
                None => read.index,
            };
            let is_overwritten = last.is_some_and(|(index, _)| *index > since);
            if is_overwritten || !self.may_have_happened(value, read) {
                let last = last.map(|(_, write)| write);
                return Err(format!("{read:?} does not match the last write {last:?}"));
            }
        }
        Ok(())
    }

    /// Whether a write without a response may have left this value before the read was answered.
    fn may_have_happened(&self, value: &Value, read: &IndexedResponse) -> bool {
        let mut called = self.unknown.iter().filter(|op| op.called < read.responded);
        called.any(|op| match (&op.call, value) {
            (
                Call::Set(set) | Call::Create(set) | Call::TestAndSet { value: set, .. },
                Some(found),
            ) => set == found,
            (Call::Delete | Call::TestAndDelete { .. }, None) => true,
            _ => false,
        })
    }
}

/// The value after a write.
fn left(write: &IndexedResponse) -> Value {
    match &write.what {
        What::Wrote { value, .. } => value.clone(),
        What::Read { .. } | What::Refused => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "/k";

    fn shown(machine: &str, called: u64, index: u64, what: What) -> IndexedResponse {
        IndexedResponse { machine: machine.to_owned(), called, responded: called + 1, index, what }
    }

    fn wrote(called: u64, index: u64, value: Option<&str>) -> IndexedResponse {
        let value = value.map(str::to_owned);
        shown("m1", called, index, What::Wrote { key: KEY.to_owned(), value })
    }

    fn read(
        machine: &str,
        called: u64,
        index: u64,
        value: Option<&str>,
        freshness: Freshness,
    ) -> IndexedResponse {
        let value = value.map(str::to_owned);
        shown(machine, called, index, What::Read { key: KEY.to_owned(), value, freshness })
    }

    fn stale(machine: &str, called: u64, index: u64, value: Option<&str>) -> IndexedResponse {
        read(machine, called, index, value, Freshness::Stale)
    }

    fn unknown(call: Call, called: u64) -> Operation {
        let (key, response) = (KEY.to_owned(), Response::Unknown);
        Operation { key, call, response, called, responded: u64::MAX }
    }

    /// Checks two successive writes together with further responses.
    fn two(more: &[IndexedResponse], unknown: &[Operation]) -> Result<(), String> {
        let mut all = vec![wrote(1, 5, Some("a")), wrote(3, 7, Some("b"))];
        all.extend_from_slice(more);
        check(&all, unknown)
    }

    #[test]
    fn stale_read_may_miss_writes_acknowledged_by_other_machines_only() {
        assert_eq!(two(&[stale("m2", 10, 5, Some("a"))], &[]), Ok(()));
        assert_eq!(two(&[stale("m2", 10, 4, None)], &[]), Ok(()));
        assert!(two(&[stale("m1", 10, 5, Some("a"))], &[]).is_err());
        let overlapping =
            IndexedResponse { called: 2, responded: 12, ..stale("m1", 2, 5, Some("a")) };
        assert_eq!(two(&[overlapping], &[]), Ok(()), "it was called before the write was answered");
    }

    #[test]
    fn machine_never_serves_an_older_state_than_before() {
        let later = stale("m2", 10, 7, Some("b"));
        assert!(two(&[later.clone(), stale("m2", 12, 6, Some("a"))], &[]).is_err());
        assert_eq!(two(&[later, stale("m3", 12, 6, Some("a"))], &[]), Ok(()));
    }

    #[test]
    fn linearizable_read_sees_everything_answered_before() {
        let fresh = |index, value| read("m2", 20, index, Some(value), Freshness::Linearizable);
        assert_eq!(two(&[fresh(7, "b")], &[]), Ok(()));
        assert!(two(&[fresh(6, "a")], &[]).is_err());
        assert!(two(&[stale("m3", 10, 9, Some("b")), fresh(8, "b")], &[]).is_err());
    }

    #[test]
    fn read_has_at_least_its_required_index() {
        let at_least = |expected| read("m2", 10, 6, Some("a"), Freshness::AtLeast(expected));
        assert_eq!(two(&[at_least(6)], &[]), Ok(()));
        assert!(two(&[at_least(7)], &[]).is_err());
    }

    #[test]
    fn read_returns_the_last_write_up_to_its_index() {
        for (index, value, is_right) in [
            (4, Some("a"), false),
            (6, Some("b"), false),
            (7, Some("a"), false),
            (7, None, false),
            (7, Some("never"), false),
            (8, Some("b"), true),
        ] {
            let found = two(&[stale("m2", 10, index, value)], &[]);
            assert_eq!(found.is_ok(), is_right, "{value:?} at {index}");
        }
    }

    #[test]
    fn write_without_a_response_may_be_read_until_it_is_overwritten() {
        let lost = [unknown(Call::Set("x".to_owned()), 9)];
        let x = |machine, called, index| stale(machine, called, index, Some("x"));
        assert_eq!(two(&[x("m2", 10, 8)], &lost), Ok(()));
        assert!(
            two(&[x("m2", 7, 8)], &lost).is_err(),
            "the value was read before the write was called"
        );
        // The value was there before b was written, and must not return after it.
        assert!(two(&[x("m2", 10, 6), x("m3", 12, 8)], &lost).is_err());
        assert!(two(&[stale("m2", 10, 8, None)], &lost).is_err());
        assert_eq!(two(&[stale("m2", 10, 8, None)], &[unknown(Call::Delete, 9)]), Ok(()));
    }

    #[test]
    fn each_index_has_one_state_and_one_write() {
        let lost = [unknown(Call::Set("x".to_owned()), 9)];
        let other = [stale("m2", 10, 8, Some("b")), stale("m3", 10, 8, Some("x"))];
        assert!(two(&other, &lost).is_err());
        let twice = [wrote(1, 5, Some("a")), wrote(3, 5, Some("b"))];
        assert!(check(&twice, &[]).is_err());
        let back = [wrote(1, 5, Some("a")), wrote(3, 4, Some("b"))];
        assert!(check(&back, &[]).is_err());
    }
}
