//! What a leader's heartbeat says about the log of its receiver, and how two logs are compared.
//!
//! It follows the message. Unknown fields are ignored.

use std::cmp::Ordering;

use etcd_log::{Entry, LogId, LogTime};
use serde::{Deserialize, Serialize};

use super::encoding::{decode, encode};
use super::response::Acknowledgement;

/// What a leader knows of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// What the member has last acknowledged to this process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acknowledged: Option<Acknowledgement>,
    /// An entry of the leader that the member has refused, because its own log differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refused: Option<Landmark>,
    /// The number with which the member has asked the leader to confirm this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) challenge: Option<u64>,
}

impl Standing {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(self, &[])
    }

    /// Decodes what follows a heartbeat; `None` if the leader is of a release before 0.9.0.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        decode(payload).ok().map(|(standing, _)| standing)
    }
}

/// An entry by which two logs are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Landmark {
    pub(crate) entry: LogId,
    /// The time of its batch, if that is known. A machine that has forgotten its vote can lead twice in one
    /// term, and then gives two entries the same id. No erasure changes the time.
    pub(crate) time: Option<LogTime>,
}

impl Landmark {
    pub(crate) fn of(entry: &Entry) -> Self {
        Self { entry: entry.id, time: entry.batch().map(|batch| batch.time) }
    }

    /// Returns the landmark of an entry of which only the id is known.
    pub(crate) fn at(entry: LogId) -> Self {
        Self { entry, time: None }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(self, &[])
    }

    /// Decodes what follows a pre-vote request; `None` if its sender has committed nothing.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        decode(payload).ok().map(|(landmark, _)| landmark)
    }

    /// Returns whether no log can contain both entries. It has one at each index, and its leaders never go back.
    pub(crate) fn contradicts(self, other: Self) -> bool {
        let leader = (self.entry.term, self.entry.node);
        let other_leader = (other.entry.term, other.entry.node);
        match self.entry.index.cmp(&other.entry.index) {
            Ordering::Less => leader > other_leader,
            Ordering::Greater => leader < other_leader,
            Ordering::Equal => match (self.time, other.time) {
                (Some(time), Some(other_time)) if time != other_time => true,
                _ => leader != other_leader,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{NodeId, RaftIndex, Term};

    use super::*;

    fn at(index: u64, term: u64) -> Landmark {
        Landmark::at(LogId { term: Term(term), node: NodeId(1), index: RaftIndex(index) })
    }

    #[test]
    fn entries_contradict_each_other_only_if_no_log_has_both() {
        let timed = |time| Landmark { time: Some(LogTime(time)), ..at(10, 3) };
        let by_another = Landmark::at(LogId { node: NodeId(2), ..at(10, 3).entry });
        for (other, expected) in [
            (at(10, 3), false),
            (timed(7), false),
            (at(9, 2), false),
            (at(9, 3), false),
            (at(11, 3), false),
            (at(11, 4), false),
            (timed(8), true),
            (by_another, true),
            (at(10, 2), true),
            (at(10, 4), true),
            (at(9, 4), true),
            (at(11, 2), true),
        ] {
            assert_eq!(timed(7).contradicts(other), expected, "{other:?}");
            assert_eq!(other.contradicts(timed(7)), expected, "{other:?}");
        }
    }

    #[test]
    fn standing_may_be_missing_or_have_later_fields() {
        assert_eq!(Standing::decode(&[]), None);
        let later = encode(&serde_json::json!({"challenge": 7, "more": true}), &[]);
        let expected = Standing { challenge: Some(7), ..Standing::default() };
        assert_eq!(Standing::decode(&later), Some(expected));
        assert_eq!(Standing::decode(&expected.encode()), Some(expected));
    }
}
