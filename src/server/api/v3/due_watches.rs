//! The watches of a stream that have been woken, in that order.
//!
//! One change may wake thousands of them. A task for each would cost several times as much as its response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use tokio::sync::mpsc;

/// The ids of the watches that are due. It has one entry at most for each waker.
pub(super) struct DueWatches {
    sender: mpsc::UnboundedSender<i64>,
    ids: mpsc::UnboundedReceiver<i64>,
}

impl DueWatches {
    pub(super) fn new() -> Self {
        let (sender, ids) = mpsc::unbounded_channel();
        Self { sender, ids }
    }

    /// Returns what makes a watch due.
    pub(super) fn waker_of(&self, id: i64) -> WatchWaker {
        let state = Arc::new(WakerState { id, is_due: false.into(), sender: self.sender.clone() });
        WatchWaker { waker: Arc::clone(&state).into(), state }
    }

    /// Waits until watches are due, and takes at most `max` of them. Cancelling this call loses none.
    pub(super) async fn take(&mut self, max: usize) -> Vec<i64> {
        let mut ids = Vec::new();
        self.ids.recv_many(&mut ids, max).await;
        ids
    }
}

/// Makes a watch due.
pub(super) struct WatchWaker {
    state: Arc<WakerState>,
    waker: Waker,
}

impl WatchWaker {
    pub(super) fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Lets a watch that was taken become due again, and returns the waker that does so.
    pub(super) fn renew(&self) -> &Waker {
        // A swap, so that the watch sees what has preceded the wakes that found it due.
        self.state.is_due.swap(false, Ordering::AcqRel);
        &self.waker
    }
}

struct WakerState {
    id: i64,
    is_due: AtomicBool,
    sender: mpsc::UnboundedSender<i64>,
}

impl Wake for WakerState {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_due.swap(true, Ordering::AcqRel) {
            let _stream_has_ended = self.sender.send(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn watch_is_due_once_until_its_waker_is_renewed() {
        let mut due = DueWatches::new();
        let (one, two) = (due.waker_of(1), due.waker_of(2));
        [&two, &one, &two, &one].into_iter().for_each(WatchWaker::wake);
        assert_eq!(due.take(10).now_or_never(), Some(vec![2, 1]));
        one.wake();
        assert_eq!(due.take(10).now_or_never(), None);
        one.renew().wake_by_ref();
        assert_eq!(due.take(10).now_or_never(), Some(vec![1]));
    }
}
