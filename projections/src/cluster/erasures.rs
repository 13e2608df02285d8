//! Erasures and retention settings, as keys of the system hold them.
//!
//! ```text
//! /_etcd/erasures/HASH    /a,/a%00 41 40 57 request root    range, bound, command, kind, user
//! /_etcd/retention/HASH   /leases,/leaset 3600              range, seconds
//! ```
//!
//! An erasure replaces the last one of its range and kind, since it covers all of that.
//!
//! So if keys are erased again before a machine has cleaned its files, its history names the later erasure for all
//! their values.

use etcd_log::{Erase, EraseBound, Erased, EventNumber, Index, KeyPath, KeyRange, UserName, Value};
use xxhash_rust::xxh3::xxh3_128;

use crate::keys::tree::KeyTree;
use crate::model::erasure::{Erasure, Erasures};
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::{erasures_key, retention_key};

/// How long the replaced values of some keys are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The keys.
    pub range: KeyRange,
    /// The time from the change that replaces a value.
    pub seconds: u64,
}

impl Retention {
    /// Returns the command up to which this setting has erased.
    pub fn erased_upto(&self, erasures: &Erasures) -> Option<Index> {
        let last = erasures.iter().find(|it| it.command.retention && it.range == self.range);
        last.map(|last| last.upto.index)
    }
}

impl KeyTree {
    /// Returns the last erasure of each range.
    pub fn erasures(&self) -> Erasures {
        let directory = erasures_key();
        self.files_below(&directory).filter_map(|(_, node)| parse_erasure(node.value()?)).collect()
    }

    /// Returns the retention settings, sorted by their keys.
    pub fn retention(&self) -> Vec<Retention> {
        let directory = retention_key();
        let settings = self.files_below(&directory).filter_map(|(_, node)| {
            let (range, seconds) = node.value()?.as_str()?.split_once(' ')?;
            Some(Retention { range: range.parse().ok()?, seconds: seconds.parse().ok()? })
        });
        let mut settings: Vec<_> = settings.collect();
        settings.sort_by(|one, other| one.range.cmp(&other.range));
        settings
    }
}

/// Decides the next command, which is an erasure. Also returns the change that records it.
pub(crate) fn decide_erase(
    tree: &KeyTree,
    erase: &Erase,
    by: Option<&UserName>,
) -> Result<(Erasure, (KeyPath, TreeChange)), Refusal> {
    let (Erase { range, retention, .. }, now) = (erase, tree.position);
    let upto = erase.upto.unwrap_or(EraseBound { index: now.index, event: now.event });
    let upto = EraseBound { index: upto.index.min(now.index), event: upto.event.min(now.event) };
    let kind = if *retention { "retention" } else { "request" };
    let key = erasures_key().child(&name(&format!("{range} {kind}")));
    let is_covered = tree.value(&key).and_then(parse_erasure).is_some_and(|last| upto <= last.upto);
    if is_covered || (*retention && tree.value(&setting_key(range)).is_none()) {
        return Err(Refusal::NothingToDo);
    }
    let (index, by) = (now.index.next(), by.filter(|_| !retention));
    let user = by.map_or_default(|user| format!(" {user}"));
    let text = format!("{range} {} {} {} {kind}{user}", upto.index.0, upto.event.0, index.0);
    let command = Erased { index, by: by.cloned(), retention: *retention };
    Ok((Erasure { range: range.clone(), upto, command }, tree.overwriting(key, text)))
}

/// Decides a change of the retention of a range.
pub(crate) fn decide_retain(
    tree: &KeyTree,
    range: &KeyRange,
    seconds: Option<u64>,
) -> Result<(KeyPath, TreeChange), Refusal> {
    match seconds {
        Some(seconds) => Ok(tree.overwriting(setting_key(range), format!("{range} {seconds}"))),
        None => tree.deleting(setting_key(range)).ok_or(Refusal::NothingToDo),
    }
}

fn setting_key(range: &KeyRange) -> KeyPath {
    retention_key().child(&name(&range.to_string()))
}

/// Returns a part of a key for a text of any length.
fn name(text: &str) -> String {
    format!("{:032x}", xxh3_128(text.as_bytes()))
}

fn parse_erasure(value: &Value) -> Option<Erasure> {
    let mut parts = value.as_str()?.splitn(6, ' ');
    let range = parts.next()?.parse().ok()?;
    let mut number = || parts.next()?.parse().ok();
    let upto = EraseBound { index: Index(number()?), event: EventNumber(number()?) };
    let (index, retention) = (Index(number()?), parts.next()? == "retention");
    let by = parts.next().and_then(|user| user.parse().ok());
    Some(Erasure { range, upto, command: Erased { index, by, retention } })
}
