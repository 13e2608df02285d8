//! Which leader has written which entries: the part of the history that outlasts its deletion.
//!
//! A leader whose history is trimmed compares the log of a member with this, before it replaces that log by a
//! checkpoint (`contradiction`). The table has only what this machine has applied, so it may have gaps.
//!
//! A cluster of several machines saves it with each checkpoint, in `checkpoints/terms`: a checksum, and JSON. A file
//! that is missing, damaged or of another cluster counts as empty.

use std::collections::VecDeque;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, LogId, RaftIndex, write_durably};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The name of the file, in the directory of the checkpoints.
const FILE_NAME: &str = "terms";

/// The number of leaders that are kept. That is years of restarts, and less than 100 kB.
const MAX_SPANS: usize = 1000;

/// The table. Clones share it.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct Terms {
    /// In the order of the log.
    spans: Arc<Mutex<VecDeque<Span>>>,
    file: Option<Arc<TermsFile>>,
}

/// Consecutive entries of one leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Span {
    first: RaftIndex,
    last: LogId,
}

#[derive(Debug)]
struct TermsFile {
    path: PathBuf,
    cluster: ClusterId,
    /// Held while the file is written.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct Contents {
    cluster: ClusterId,
    spans: VecDeque<Span>,
}

impl Terms {
    /// Reads the table of a cluster from the directory of the checkpoints.
    pub(in crate::consensus) fn open(dir: &Path, cluster: ClusterId) -> Self {
        let path = dir.join(FILE_NAME);
        let contents = read(&path).filter(|contents| contents.cluster == cluster);
        let spans = contents.map(|contents| contents.spans).unwrap_or_default();
        let file = TermsFile { path, cluster, turn: tokio::sync::Mutex::default() };
        Self { spans: Arc::new(Mutex::new(spans)), file: Some(Arc::new(file)) }
    }

    /// Notes the entry that was applied last. The table ends there, even if its file was newer than the log.
    pub(in crate::consensus) fn note_applied(&self, id: LogId) {
        let mut spans = lock(&self.spans);
        while spans.pop_back_if(|span| span.first >= id.index).is_some() {}
        if let Some(span) = spans.back_mut() {
            if (span.last.term, span.last.node) == (id.term, id.node) {
                span.last = id;
                return;
            }
            span.last.index = span.last.index.min(RaftIndex(id.index.0 - 1));
        }

        if spans.len() >= MAX_SPANS {
            spans.pop_front();
        }
        spans.push_back(Span { first: id.index, last: id });
    }

    /// Begins again with an installed checkpoint, whose sender may have been unable to compare the histories.
    pub(in crate::consensus) fn note_installed(&self, applied: Option<LogId>) {
        *lock(&self.spans) =
            applied.map(|last| Span { first: last.index, last }).into_iter().collect();
    }

    /// Returns the id of the entry at an index, or else of the last known one before it.
    pub(in crate::consensus) fn at_or_before(&self, index: RaftIndex) -> Option<LogId> {
        let span = *lock(&self.spans).iter().rfind(|span| span.first <= index)?;
        Some(LogId { index: index.min(span.last.index), ..span.last })
    }

    /// Writes the file. A failure is only logged, since the machine works without it.
    pub(in crate::consensus) async fn save(&self) {
        let Some(file) = &self.file else { return };
        let _turn = file.turn.lock().await;
        let contents = Contents { cluster: file.cluster, spans: lock(&self.spans).clone() };
        let json = serde_json::to_string(&contents).expect("it is plain data");
        let text = format!("{} {json}", checksum(&json));

        let path = file.path.clone();
        let writing = move || write_durably(&path, |mut file| file.write_all(text.as_bytes()));
        if let Err(error) = blocking(writing).await {
            tracing::warn!("cannot save the terms of the log: {}", ErrorChain(&error));
        }
    }
}

fn read(path: &Path) -> Option<Contents> {
    let text = std::fs::read_to_string(path).ok()?;
    let (sum, json) = text.split_once(' ')?;
    // A flipped digit could exclude a healthy member.
    if sum != checksum(json) {
        return None;
    }
    serde_json::from_str(json).ok()
}

fn checksum(json: &str) -> String {
    format!("{:016x}", xxh3_64(json.as_bytes()))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_log::{NodeId, Term};
    use tempfile::TempDir;

    use super::*;

    fn id(index: u64, term: u64) -> LogId {
        LogId { term: Term(term), node: NodeId(1), index: RaftIndex(index) }
    }

    fn apply(terms: &Terms, entries: std::ops::RangeInclusive<u64>, term: u64) {
        entries.for_each(|index| terms.note_applied(id(index, term)));
    }

    #[test]
    fn table_names_only_entries_that_were_applied() {
        let terms = Terms::default();
        apply(&terms, 3..=5, 1);
        apply(&terms, 8..=9, 4);
        let found = [2, 4, 7, 8, 20].map(|index| terms.at_or_before(RaftIndex(index)));
        assert_eq!(found, [None, Some(id(4, 1)), Some(id(5, 1)), Some(id(8, 4)), Some(id(9, 4))]);

        terms.note_installed(Some(id(30, 6)));
        let found = [29, 30].map(|index| terms.at_or_before(RaftIndex(index)));
        assert_eq!(found, [None, Some(id(30, 6))]);
    }

    /// A copy of a running machine may have a file that is newer than its log.
    #[test]
    fn table_forgets_what_the_log_does_not_continue_with() {
        let terms = Terms::default();
        apply(&terms, 0..=9, 1);
        apply(&terms, 10..=19, 3);
        apply(&terms, 5..=6, 2);
        let found = [4, 5, 15].map(|index| terms.at_or_before(RaftIndex(index)));
        assert_eq!(found, [Some(id(4, 1)), Some(id(5, 2)), Some(id(6, 2))]);
    }

    #[tokio::test]
    async fn file_counts_only_if_it_is_intact_and_of_this_cluster() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let saved =
            |cluster| Terms::open(dir.path(), ClusterId(cluster)).at_or_before(RaftIndex(4));
        assert_eq!(saved(1), None);
        let terms = Terms::open(dir.path(), ClusterId(1));
        apply(&terms, 0..=9, 7);
        terms.save().await;
        assert_eq!([saved(1), saved(2)], [Some(id(4, 7)), None]);

        let path = dir.path().join(FILE_NAME);
        let damaged = std::fs::read_to_string(&path).unwrap().replace("\"term\":7", "\"term\":6");
        std::fs::write(&path, damaged).unwrap();
        assert_eq!(saved(1), None);
    }
}
