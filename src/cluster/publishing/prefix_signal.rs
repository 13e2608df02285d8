//! What the watches of one prefix share: a notification, and the numbers of its recent events.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_log::EventNumber;
use tokio::sync::Notify;
use tokio::sync::futures::{Notified, OwnedNotified};

/// The number of events to remember for each prefix. A watch normally reads each event at once.
const MAX_RECENT: usize = 16;

/// From this number of events elsewhere on, a pause of a prefix is remembered beyond its recent events.
const LONG_PAUSE: u64 = 1000;

/// The notification of a prefix, and its recent events.
#[derive(Debug)]
pub struct PrefixSignal {
    notifier: Arc<Notify>,
    recent: Mutex<RecentEvents>,
}

/// The recent events of a prefix.
#[derive(Debug)]
struct RecentEvents {
    /// Events up to this one are not known.
    forgotten: EventNumber,
    /// All events after that.
    events: VecDeque<EventNumber>,
    /// The last long span without events among the forgotten ones. A watch that has waited during it may
    /// only look after a burst of events, if its stream is busy.
    pause: Range<EventNumber>,
}

impl Default for PrefixSignal {
    /// Makes a signal without known events.
    fn default() -> Self {
        let (forgotten, pause) = (EventNumber(u64::MAX), Range::default());
        let recent = RecentEvents { forgotten, events: VecDeque::new(), pause };
        Self { notifier: Arc::default(), recent: Mutex::new(recent) }
    }
}

impl PrefixSignal {
    /// Returns a future that completes at the next event.
    pub fn notified(&self) -> Notified<'_> {
        self.notifier.notified()
    }

    /// As [`Self::notified`], for a future that is kept.
    pub(super) fn notified_owned(&self) -> OwnedNotified {
        Arc::clone(&self.notifier).notified_owned()
    }

    /// Notes an event, and wakes those who wait.
    pub(super) fn notify(&self, number: EventNumber) {
        let mut recent = lock(&self.recent);
        recent.events.push_back(number);
        if recent.events.len() > MAX_RECENT
            && let Some(oldest) = recent.events.pop_front()
        {
            if oldest.0.saturating_sub(recent.forgotten.0) > LONG_PAUSE {
                recent.pause = recent.forgotten.next()..oldest;
            }
            recent.forgotten = recent.forgotten.max(oldest);
        }
        drop(recent);
        self.wake();
    }

    /// Wakes those who wait.
    pub(super) fn wake(&self) {
        self.notifier.notify_waiters();
    }

    /// Returns the first event from one on that may be for the prefix; `None` if none has been noted.
    pub(super) fn next_from(&self, from: EventNumber) -> Option<EventNumber> {
        let recent = lock(&self.recent);
        if from <= recent.forgotten {
            return Some(if recent.pause.contains(&from) { recent.pause.end } else { from });
        }
        recent.events.iter().find(|number| **number >= from).copied()
    }

    /// Notes that the events up to one are not known, and all later ones are.
    pub(super) fn forget(&self, upto: impl FnOnce() -> EventNumber) {
        // The lock is held during the call, so that no later event is lost.
        let mut recent = lock(&self.recent);
        let upto = upto();
        recent.events.retain(|number| *number > upto);
        recent.forgotten = upto;
    }
}
