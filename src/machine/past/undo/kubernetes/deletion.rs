//! A deletion takes several writes: the first sets `deletionTimestamp`, and the last removes the key. An object that
//! comes back with a value in between is deleted again.

use etcd_base::decode::Metadata;
use etcd_log::KeyPath;
use etcd_storage::events::Interest;

use crate::past::error::PastError;
use crate::past::undo::model::inputs::PlanInputs;
use crate::past::undo::model::key::Earlier;

/// Moves the earlier state of an object back to before its deletion began, if the history has that.
pub(in crate::past::undo) fn rewind_deletion(
    inputs: PlanInputs<'_>,
    key: &KeyPath,
    earlier: &mut Earlier,
) -> Result<(), PastError> {
    let metadata = earlier.state.as_ref().and_then(|state| Metadata::of(&state.value));
    let Some(deleted) = metadata.filter(Metadata::is_terminating) else { return Ok(()) };
    let mut events = inputs.reader.events.before(earlier.position, Interest::Below(key.clone()));
    loop {
        inputs.reader.deadline.check()?;
        let chunk = match events.next(1) {
            Ok(Some(chunk)) => chunk,
            Err(gap) if gap.at.index >= inputs.oldest => return Err(gap.into()),
            Ok(None) | Err(_) => return Ok(()),
        };
        let changes = chunk.stored.iter().filter_map(|record| record.change());
        for change in changes.filter(|change| change.event().key == *key) {
            let before = change.before().filter(|_| change.event().index >= inputs.oldest);
            let metadata = before.as_ref().and_then(|state| Metadata::of(&state.value));
            let Some(same) = metadata.filter(|it| it.uid == deleted.uid) else { return Ok(()) };
            if !same.is_terminating() {
                earlier.state = before;
                return Ok(());
            }
        }
    }
}
