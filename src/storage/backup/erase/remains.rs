//! Whether a series that no machine cleans has erased values. It is only read.
//!
//! Each value of a covered key counts, unless the cluster still has it. That does not depend on how far an erasure
//! reaches. So a retention by prefix, which repeats its erasure, does not cause the series to be read again.
//!
//! *Limits*: a value also counts if it was replaced only after the erasure. Incomplete files are not searched.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{Command, Index, KeyPath, KeyRange, Target, Tested, Txn, TxnStep, Value};
use etcd_projections::{CheckpointItem, Erasures, RecordedResult, Refusal, TreeEvent};

use super::goal::hash_of;
use super::local_store;
use crate::backup::BackupError;
use crate::backup::listing::{Base, Listing, Part};
use crate::backup::series::StoredSeries;
use crate::erasure_pass::Pace;

/// What the last search in a series has found.
#[derive(Default)]
pub(crate) struct Remains {
    /// The files and the keys that it has searched.
    listing: Listing,
    ranges: BTreeSet<KeyRange>,
    findings: Findings,
}

#[derive(Default)]
struct Findings {
    /// Whether a file has an erased value, or may have one.
    has_erased: bool,
    /// The hashes of the covered values that the cluster still had.
    current: BTreeMap<KeyPath, u128>,
}

/// A search, which ends at the first erased value.
struct Search<'s> {
    series: &'s StoredSeries,
    erasures: &'s Erasures,
    current_value: &'s dyn Fn(&KeyPath) -> Option<Value>,
    findings: Findings,
}

impl Remains {
    /// Returns whether a series may have values of some erasures, given those that the cluster has now. Blocks.
    pub(crate) fn has_erased_values(
        &mut self,
        series: &StoredSeries,
        erasures: &Erasures,
        current_value: &dyn Fn(&KeyPath) -> Option<Value>,
        pace: &mut Pace,
    ) -> Result<bool, BackupError> {
        let listing = series.list()?;
        let ranges: BTreeSet<_> = erasures.iter().map(|erasure| erasure.range.clone()).collect();
        if listing != self.listing || ranges != self.ranges {
            let findings = Findings::default();
            let mut search = Search { series, erasures, current_value, findings };
            match search.run(&listing, pace) {
                // What cannot be read may have anything.
                Err(error)
                    if error.is_fault_of_file() || matches!(error, BackupError::NoIdentity(_)) =>
                {
                    search.findings.has_erased = true;
                }
                searched => searched?,
            }
            *self = Self { listing, ranges, findings: search.findings };
        }

        let Findings { has_erased, current } = &self.findings;
        let is_replaced = |(key, hash): (&KeyPath, &u128)| {
            current_value(key).is_none_or(|value| hash_of(&value) != *hash)
        };
        Ok(*has_erased || current.iter().any(is_replaced))
    }
}

impl Search<'_> {
    fn run(&mut self, listing: &Listing, pace: &mut Pace) -> Result<(), BackupError> {
        self.findings.has_erased = !listing.leftovers.is_empty();
        for run in listing.runs() {
            // Later bases have only the values of the first one, and those of the log.
            if let Some(base) = run.bases.first() {
                self.read_base(base)?;
            }
            for part in &run.parts {
                if self.findings.has_erased {
                    return Ok(());
                }
                self.read_part(part, pace)?;
            }
        }
        Ok(())
    }

    fn read_base(&mut self, base: &Base) -> Result<(), BackupError> {
        let draft = self.series.fetch_base(&base.file)?;
        let store = local_store(self.series);
        store.read_as(&draft, |contents| {
            for item in contents.items {
                self.note_item(&item);
            }
            Ok(())
        })?;
        Ok(())
    }

    fn read_part(&mut self, part: &Part, pace: &mut Pace) -> Result<(), BackupError> {
        self.series.require_space(part.file.bytes, "a file of the backup")?;
        let local = self.series.fetch_part(&part.file)?;
        let first = local.file.entries().start;
        for entry in local.into_entries(first) {
            pace.pause()?;
            let entry = entry?;
            let Some(batch) = entry.batch() else { continue };
            for command in &batch.commands {
                self.note_command(command.inner());
            }
        }
        Ok(())
    }

    fn note_item(&mut self, item: &CheckpointItem) {
        match item {
            CheckpointItem::File { key, value, .. } => self.note_value(key, value),
            CheckpointItem::Event(event) => self.note_event(event),
            CheckpointItem::Request(record) => match &record.result {
                RecordedResult::Succeeded(event) => self.note_event(event),
                // It does not name the key of its values.
                RecordedResult::Refused(Refusal::TestFailed { .. }) => {
                    self.findings.has_erased = true;
                }
                RecordedResult::Refused(_) | RecordedResult::Evicted => {}
            },
            CheckpointItem::Staged(_) => self.findings.has_erased = true,
            _ => {}
        }
    }

    fn note_event(&mut self, event: &TreeEvent) {
        for value in event.change.values() {
            self.note_value(&event.key, value);
        }
    }

    fn note_command(&mut self, command: &Command) {
        if let Some((tested, expected)) = Tested::of(command) {
            self.note_value(&tested.key, &expected);
        }
        if let Command::Txn(txn) = command {
            self.findings.has_erased |= compares_value(txn, self.erasures);
        }
        command.clone().replace_values(&mut |key, value| {
            self.note_value(key, value);
            None
        });
    }

    fn note_value(&mut self, key: &KeyPath, value: &Value) {
        if value.is_erased() || self.erasures.of_key(key).is_none() {
            return;
        }
        let hash = hash_of(value);
        if (self.current_value)(key).is_some_and(|current| hash_of(&current) == hash) {
            // The cluster may have changed the key during the search.
            let earlier = self.findings.current.insert(key.clone(), hash);
            self.findings.has_erased |= earlier.is_some_and(|earlier| earlier != hash);
        } else {
            self.findings.has_erased = true;
        }
    }
}

/// Returns whether a transaction, or one in it, compares a covered key with a value.
fn compares_value(txn: &Txn, erasures: &Erasures) -> bool {
    let has_condition = txn.conditions.iter().any(|condition| {
        matches!(condition.target, Target::Value(_) | Target::Bytes(_))
            && erasures.overlap(&condition.range, Index(0))
    });
    has_condition
        || txn
            .steps()
            .any(|step| matches!(step, TxnStep::Txn(inner) if compares_value(inner, erasures)))
}
