//! The batch in flight, and whether it was appended to the log of this machine.
//!
//! openraft answers "forward to the leader" for a proposal that it has not touched, and also for
//! one that it has appended and that another leader overruled. The second may still be committed by
//! another machine, so it must never be proposed again.

use std::sync::{Arc, Mutex};

use etcd_log::Batch;

use crate::util::lock::lock;

/// The batch that was proposed last. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct InFlight {
    proposed: Arc<Mutex<ProposedBatch>>,
}

#[derive(Debug, Default)]
struct ProposedBatch {
    batch: Option<Arc<Batch>>,
    appended: bool,
}

impl InFlight {
    /// Notes that a batch is about to be proposed.
    pub(crate) fn begin(&self, batch: &Arc<Batch>) {
        *lock(&self.proposed) = ProposedBatch { batch: Some(Arc::clone(batch)), appended: false };
    }

    /// Notes that a batch is about to be appended. Returns whether it is the one in flight.
    pub(crate) fn appended(&self, batch: &Arc<Batch>) -> bool {
        let mut proposed = lock(&self.proposed);
        if proposed.batch.as_ref().is_some_and(|proposed| Arc::ptr_eq(proposed, batch)) {
            proposed.appended = true;
            return true;
        }
        false
    }

    /// Ends the proposal. Returns whether its batch was appended.
    pub(crate) fn end(&self) -> bool {
        std::mem::take(&mut *lock(&self.proposed)).appended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_batch_in_flight_counts_as_appended() {
        let (in_flight, batch) = (InFlight::default(), Arc::new(Batch::default()));
        let same_words = Arc::new(Batch::default());
        in_flight.begin(&batch);
        assert!(!in_flight.appended(&same_words));
        assert!(!in_flight.end());
        in_flight.begin(&batch);
        assert!(in_flight.appended(&batch));
        assert!(in_flight.end());
        // The batch is no longer known.
        assert!(!in_flight.appended(&batch) && !in_flight.end());
    }
}
