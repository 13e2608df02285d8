//! The memory that one request may use for earlier keys and values.
//!
//! Each may use 256 MiB. A restore has to hold all that it brings back, so it may use as much as the data
//! limit leaves: but only one at a time.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::PastError;

/// What each request may use, in bytes.
const USUAL_BYTES: usize = 256 << 20;

/// The turn of the one restore that uses more. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct LargeTurn(Arc<Semaphore>);

impl Default for LargeTurn {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

/// The limit of one request. Keep it as long as the memory is in use.
#[derive(Debug, Default)]
pub(super) struct Budget {
    /// For a restore: the turn that it may take, and the limit from then on.
    large: Option<(LargeTurn, usize)>,
    taken: Option<OwnedSemaphorePermit>,
}

impl Budget {
    /// Returns the budget of a restore, if the data limit leaves this many bytes.
    pub(super) fn of_restore(turn: &LargeTurn, room: u64) -> Self {
        let room = usize::try_from(room).unwrap_or(usize::MAX);
        Self { large: Some((turn.clone(), room)), taken: None }
    }

    /// Fails unless the request may use this many bytes.
    pub(super) fn check(&mut self, bytes: usize) -> Result<(), PastError> {
        if bytes <= USUAL_BYTES {
            return Ok(());
        }
        let (turn, room) = self.large.as_ref().ok_or(PastError::TooMuch { max: USUAL_BYTES })?;
        if bytes > *room {
            return Err(PastError::TooMuch { max: USUAL_BYTES.max(*room) });
        }
        if self.taken.is_none() {
            let taken = Arc::clone(&turn.0).try_acquire_owned();
            self.taken = Some(taken.map_err(|_| PastError::OtherLargeRestore)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_restore_at_a_time_uses_what_the_data_limit_leaves() {
        let (turn, gib) = (LargeTurn::default(), 1 << 30);
        let restore = |room: usize| Budget::of_restore(&turn, room as u64);
        let max = |checked| match checked {
            Err(PastError::TooMuch { max }) => Some(max),
            _ => None,
        };
        assert_eq!(max(Budget::default().check(USUAL_BYTES + 1)), Some(USUAL_BYTES));
        assert_eq!(max(restore(0).check(USUAL_BYTES + 1)), Some(USUAL_BYTES));
        assert_eq!(max(restore(gib).check(gib + 1)), Some(gib));

        let (mut first, mut second) = (restore(gib), restore(gib));
        assert!(first.check(gib - 1).is_ok() && first.check(gib).is_ok());
        assert!(second.check(USUAL_BYTES).is_ok(), "small restores do not need the turn");
        assert!(matches!(second.check(gib), Err(PastError::OtherLargeRestore)));
        drop(first);
        assert!(second.check(gib).is_ok());
    }
}
