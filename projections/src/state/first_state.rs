//! A state as the first lines of a recording, and back. `etcd_log::recording::first_state` has their format.
//!
//! Unlike a checkpoint, it has only what later commands and digests depend on. So it lacks the watch ring, and the responses
//! that retries get.

use std::sync::Arc;

use etcd_log::recording::first_state::{FirstState, StateHeader, StateItem};
use etcd_log::{Digest, EventNumber, Index, SecretHash};

use super::State;
use super::snapshot::{CheckpointItem, RestoreError, SnapshotHeader};
use super::validate::validate;
use crate::keys::revisions::RevisionCounter;
use crate::keys::staged::StagedPart;
use crate::model::position::Position;
use crate::model::request::{RecordedResult, RequestRecord, Requested};

impl State {
    /// Returns the header of the state as the first of a recording.
    pub fn first_state_header(&self) -> StateHeader {
        let Position { index, event, time } = self.position;
        StateHeader {
            index,
            event,
            time,
            digest: Some(self.digest()).filter(|digest| *digest != Digest::ERASED),
            revision: self.tree().revision(),
            restored: self.tree().revision_counter().restored(),
            forgotten: Some(self.requests().forgotten()).filter(|index| *index > Index(0)),
        }
    }

    /// Returns the items that follow that header.
    pub fn first_state_items(&self) -> impl Iterator<Item = StateItem> {
        self.checkpoint_items().filter_map(to_state_item)
    }

    /// Restores the first state of a recording. `ring_capacity` is the maximum number of events in the watch ring, which
    /// begins empty.
    ///
    /// # Errors
    ///
    /// If no log can result in the state.
    ///
    /// # Panics
    ///
    /// If `ring_capacity` is zero.
    pub fn from_first_state(first: FirstState, ring_capacity: usize) -> Result<Self, RestoreError> {
        validate(&first)?;
        let FirstState { header, mut items, .. } = first;
        let lacks_secrets = lock_omitted(&mut items);
        let mut summary = SnapshotHeader {
            position: Position { index: header.index, event: header.event, time: header.time },
            digest: header.digest.unwrap_or(Digest::ERASED),
            nodes: 0,
            events: 0,
            dropped: header.index,
            requests: 0,
            forgotten: header.forgotten.unwrap_or_default(),
            secrets: 0,
            access: EventNumber(0),
        };
        for item in &items {
            match item {
                StateItem::Directory { .. } | StateItem::Key { .. } => summary.nodes += 1,
                StateItem::Request { .. } => summary.requests += 1,
                StateItem::Secret { .. } => summary.secrets += 1,
                StateItem::Stage { .. } => {}
            }
        }

        let counter = RevisionCounter::between_commits(header.revision, header.restored);
        let items = items.into_iter().map(to_checkpoint_item);
        let items = [CheckpointItem::Revision(counter)].into_iter().chain(items);
        let mut state = Self::from_checkpoint(&summary, items, ring_capacity)?;
        if lacks_secrets {
            state.digester.omit_secret();
        }
        Ok(state)
    }
}

/// Replaces the omitted hashes by locked ones. Returns whether there are any.
fn lock_omitted(items: &mut [StateItem]) -> bool {
    let mut has_any = false;
    for item in items {
        if let StateItem::Secret { hash, .. } = item
            && hash.is_omitted()
        {
            *hash = SecretHash::locked();
            has_any = true;
        }
    }
    has_any
}

fn to_state_item(item: CheckpointItem) -> Option<StateItem> {
    Some(match item {
        CheckpointItem::Directory { key } => StateItem::Directory { key },
        CheckpointItem::File { key, value, deadline, revisions } => {
            StateItem::Key { key, value, deadline, revisions: revisions.into() }
        }
        CheckpointItem::Request(record) => {
            let RequestRecord { request, index, time, .. } = Arc::unwrap_or_clone(record);
            let Requested { id, hash, by, .. } = Arc::unwrap_or_clone(request);
            StateItem::Request { id, hash, by, index, time }
        }
        CheckpointItem::Secret { key, hash } => StateItem::Secret { key, hash },
        CheckpointItem::Staged(part) => {
            StateItem::Stage { index: part.index, time: part.time, stage: part.stage.clone() }
        }
        CheckpointItem::Event(_)
        | CheckpointItem::Revision(_)
        | CheckpointItem::AuthDisabled(_) => {
            return None;
        }
    })
}

fn to_checkpoint_item(item: StateItem) -> CheckpointItem {
    match item {
        StateItem::Directory { key } => CheckpointItem::Directory { key },
        StateItem::Key { key, value, deadline, revisions } => {
            CheckpointItem::File { key, value, deadline, revisions: revisions.into() }
        }
        StateItem::Request { id, hash, by, index, time } => {
            let request = Arc::new(Requested { id, hash, at: None, by });
            let result = RecordedResult::Evicted;
            let record = RequestRecord { request, index, time, result, changed: 0 };
            CheckpointItem::Request(Arc::new(record))
        }
        StateItem::Secret { key, hash } => CheckpointItem::Secret { key, hash },
        StateItem::Stage { index, time, stage } => {
            CheckpointItem::Staged(Arc::new(StagedPart::new(index, time, stage)))
        }
    }
}
