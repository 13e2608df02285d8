//! The signal that the machine is shutting down, for waiting requests.

use std::time::Duration;

use tokio::sync::watch;

/// Signals that the machine is shutting down.
#[derive(Clone, Debug)]
pub struct Shutdown {
    pub shutdown: watch::Receiver<bool>,
}

impl From<watch::Receiver<bool>> for Shutdown {
    fn from(shutdown: watch::Receiver<bool>) -> Self {
        Self { shutdown }
    }
}

impl Shutdown {
    /// Returns whether the machine is shutting down.
    pub fn has_begun(&self) -> bool {
        *self.shutdown.borrow()
    }

    /// Waits until the machine shuts down.
    pub async fn begun(&mut self) {
        // If the sender is gone, the machine has stopped.
        let _closed = self.shutdown.wait_for(|shutdown| *shutdown).await.is_ok();
    }

    /// Waits for this time. Returns `false` at once if the machine shuts down.
    pub async fn sleep(&mut self, time: Duration) -> bool {
        self.allows(tokio::time::sleep(time)).await
    }

    /// Waits for a timer. Returns `false` at once if the machine shuts down.
    pub async fn allows(&mut self, timer: impl Future<Output = ()>) -> bool {
        tokio::select! {
            () = timer => true,
            () = self.begun() => false,
        }
    }
}
