//! The commands of the scripts that stand for clients of etcd v3.
//!
//! ```text
//! txn KEY=VALUE… [bytes=N]           sets all keys at one revision
//! range NAME KEY [revision=N]        watches the keys below a key
//! changes NAME                       shows the available changes, a line for those returned together
//! unread N KEY revision=N            makes so many watches, whose clients take only their first changes
//! grant ID  keep_alive ID            grants a lease of a minute; extends it
//! ```

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, KeyPath, KeyRange, LeaseId, PutLease, Revision, Ttl, Txn, TxnStep};

use super::action::Action;
use super::{Output, Runner, TIMEOUT_MILLIS, lines};
use crate::node::{Client, RangeWatch};
use crate::security::Principal;

const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MILLIS);

impl Runner {
    /// Sets keys in one transaction.
    pub(super) fn txn(&mut self, pairs: &[(String, String)], bytes: Option<usize>) -> Output {
        let put = |(key, value): &(String, String)| {
            let value = bytes.map_or_else(|| value.clone(), |bytes| "v".repeat(bytes));
            let (value, lease) = (Some(Arc::from(value)), PutLease::None);
            KeyPath::clean(key).map(|key| TxnStep::Put { key, value, lease })
        };
        let txn = Txn::of(pairs.iter().map(put).collect::<Result<_, _>>()?);
        self.request("n1", "txn", Command::Txn(txn), TIMEOUT, None);
        Ok(String::new())
    }

    /// Grants or extends a lease, without waiting for the response.
    pub(super) fn lease(&mut self, id: u64, is_new: bool) -> Output {
        let (client, ttl) = (self.client(), Ttl::new(60).ok_or("no lifetime")?);
        let (output, request) = (self.world.output.clone(), self.another());
        self.world.spawn(async move {
            let done = if is_new {
                let granted = client.grant_lease(LeaseId(id), ttl, TIMEOUT).await;
                granted.map(|revision| format!("granted at revision {}", revision.0))
            } else {
                let extended = client.keep_lease_alive(LeaseId(id), TIMEOUT).await;
                extended.map(|kept| match kept {
                    Some(kept) => format!("extended at revision {}", kept.revision.0),
                    None => "has ended".to_owned(),
                })
            };
            let shown = done.unwrap_or_else(|error| error.to_string());
            output.add(request, format!("lease {id}: {shown}"));
        });
        Ok(String::new())
    }

    /// Runs the commands about watches of ranges.
    pub(super) fn watch_range(&mut self, action: &Action) -> Output {
        let mut shown = Vec::new();
        match action {
            Action::Range { name, key, revision } => {
                let watch = self.range(key, *revision)?;
                self.ranges.insert(name.clone(), watch);
            }
            Action::Changes(name) => {
                let watch = self.ranges.get_mut(name).ok_or("no such watch")?;
                loop {
                    match self.world.at_once(watch.next()) {
                        Some(Ok(changes)) => shown.push(together(changes.iter())),
                        Some(Err(error)) => break shown.push(error.to_string()),
                        None => break shown.push("waits".to_owned()),
                    }
                }
            }
            Action::Unread { count, key, revision } => {
                let mut held = Vec::new();
                for number in 0..*count {
                    let mut watch = self.range(key, Some(*revision))?;
                    let changes = self.world.run(watch.next())?;
                    held.push(changes.len());
                    self.ranges.insert(format!("{key} {number}"), watch);
                }
                let line = |same: &[usize]| format!("{} watches hold {}", same.len(), same[0]);
                shown.extend(held.chunk_by(PartialEq::eq).map(line));
            }
            other => unreachable!("{other:?} is no watch of a range"),
        }
        Ok(lines(shown.into_iter()))
    }

    fn range(&self, key: &str, first: Option<u64>) -> Result<RangeWatch, Box<dyn Error>> {
        let (client, key) = (self.client(), KeyPath::clean(key)?);
        let watch = client.watch_range(KeyRange::below(&key), key, first.map(Revision), TIMEOUT);
        Ok(self.world.run(watch)?.0)
    }

    fn client(&self) -> Client {
        self.node("n1").client(Principal::Anonymous)
    }
}

/// Formats changes that were returned together, each as its key and revision.
fn together<'c>(changes: impl Iterator<Item = &'c etcd_projections::KeyChange>) -> String {
    let shown = changes.map(|it| format!("{}@{}", it.key(), it.revision().0));
    shown.collect::<Vec<_>>().join(" ")
}
