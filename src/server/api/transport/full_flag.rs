//! Tells connections that other clients wait for their slots.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A flag that is set while all slots of a port or an address are taken. Its connections share it.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct FullFlag(Arc<AtomicBool>);

impl FullFlag {
    /// Sets or clears the flag.
    pub(in crate::api) fn set(&self, is_full: bool) {
        self.0.store(is_full, Ordering::Relaxed);
    }

    pub(in crate::api) fn is_full(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
