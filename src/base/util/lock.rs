//! Locking of shared state.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks state that is valid even after a panic.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
