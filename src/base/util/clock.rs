//! The source of time for the log. Simulations provide their own.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_log::LogTime;
use tokio::time::Instant;

use super::os;

/// A clock. Clones read the same clock.
#[derive(Clone)]
pub struct Clock {
    read: Arc<dyn Fn() -> LogTime + Send + Sync>,
    uptime: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl Clock {
    /// Creates a clock from a function that returns the time. Its computer is never suspended.
    pub fn new(read: impl Fn() -> LogTime + Send + Sync + 'static) -> Self {
        let begun = Instant::now();
        Self { read: Arc::new(read), uptime: Arc::new(move || begun.elapsed()) }
    }

    /// Replaces the source of [`Self::uptime`].
    pub fn with_uptime(self, uptime: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { uptime: Arc::new(uptime), ..self }
    }

    /// Returns the real time since some fixed moment. Unlike the wall clock, it cannot be set. Unlike the
    /// monotonic clock of timers, it continues while the computer is suspended.
    pub fn uptime(&self) -> Duration {
        (self.uptime)()
    }

    /// Returns the current time.
    pub fn now(&self) -> LogTime {
        (self.read)()
    }

    /// Returns the duration until a time; zero if it has passed.
    pub fn until(&self, time: LogTime) -> Duration {
        Duration::from_nanos(time.0.saturating_sub(self.now().0))
    }
}

impl Default for Clock {
    /// Returns the system clock.
    fn default() -> Self {
        let wall = Self::new(|| {
            // A clock before 1970 reads as 1970. Logged time never goes back anyway.
            let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            u64::try_from(since_epoch.as_nanos()).map_or(LogTime::MAX, LogTime).min(LogTime::MAX)
        });
        wall.with_uptime(os::uptime)
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Clock").field(&self.now()).finish()
    }
}
