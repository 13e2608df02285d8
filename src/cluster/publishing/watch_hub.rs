//! The watch hub: wakes waiting watches, by the prefix that they watch.
//!
//! ```text
//! event at /a/b ─▶ watches at /a/b and above it: /a/b, /a, /
//!              ├─▶ watches of the children of /a
//!              └─▶ watches of ranges whose keys all begin with /a/b, /a/, /a, / or nothing
//! refresh of /a ─▶ only watches that ask for refreshes, at /a and above it
//! ```
//!
//! An event wakes only these watches. It is not passed to them: a woken watch reads the ring. The
//! hub also records where the next event for a prefix is. A watch that has waited while a million
//! events happened elsewhere need not scan them; they may have left the ring meanwhile.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};

use etcd_base::util::lock::lock;
use etcd_log::{EventNumber, KeyRange};
use etcd_projections::{Commit, TreeChange, TreeEvent, is_reserved};
use tokio::sync::futures::OwnedNotified;
use tokio::sync::watch;

use super::filter::Filter;
use super::prefix_signal::PrefixSignal;

/// The waiting watches, by prefix. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct WatchHub {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    prefixes: Mutex<Prefixes>,
    /// The last event for which all its watches have been woken.
    woken: AtomicU64,
    /// Notified when keys of the system have changed, such as the machines.
    system: watch::Sender<()>,
}

/// The prefixes with waiting watches.
#[derive(Debug, Default)]
struct Prefixes {
    /// Watches of a key and everything below it.
    below: HashMap<Arc<[u8]>, PrefixListeners>,
    /// Watches of direct children only.
    children: HashMap<Arc<[u8]>, PrefixListeners>,
    /// Watches that also ask for refreshes.
    refreshes: HashMap<Arc<[u8]>, PrefixListeners>,
    /// Watches of ranges, by the text with which all their keys begin.
    ranges: HashMap<Arc<[u8]>, PrefixListeners>,
    /// The number of these watches for each length of that text. An event looks up only these lengths.
    range_lengths: BTreeMap<usize, usize>,
}

/// What the watches of a prefix are woken for.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Below,
    Children,
    Refreshes,
    Range,
}

impl Kind {
    fn of(filter: &Filter) -> Self {
        match (filter.actions.refresh, filter.children) {
            (true, _) => Self::Refreshes,
            (false, true) => Self::Children,
            (false, false) => Self::Below,
        }
    }
}

#[derive(Debug, Default)]
struct PrefixListeners {
    listeners: usize,
    signal: Arc<PrefixSignal>,
}

impl WatchHub {
    /// Makes a hub that starts after an event.
    pub(crate) fn new(last: EventNumber) -> Self {
        let (prefixes, woken) = (Mutex::default(), AtomicU64::new(last.0));
        Self { inner: Arc::new(Inner { prefixes, woken, system: watch::Sender::default() }) }
    }

    /// Returns a receiver that is notified when keys of the system have changed.
    pub(crate) fn system_changes(&self) -> watch::Receiver<()> {
        self.inner.system.subscribe()
    }

    /// Returns a listener for the events that a filter matches. `newest` must return the last
    /// published event; it is called after the listener is registered.
    pub(crate) fn listen(&self, filter: &Filter, newest: impl FnOnce() -> EventNumber) -> Listener {
        self.register(Kind::of(filter), filter.prefix.as_bytes(), newest)
    }

    /// As [`Self::listen`], for the events of a range. Those of a few keys beside it may wake it too.
    pub(crate) fn listen_to_range(
        &self,
        range: &KeyRange,
        newest: impl FnOnce() -> EventNumber,
    ) -> Listener {
        self.register(Kind::Range, shared_prefix(range), newest)
    }

    fn register(
        &self,
        kind: Kind,
        prefix: &[u8],
        newest: impl FnOnce() -> EventNumber,
    ) -> Listener {
        let mut prefixes = lock(&self.inner.prefixes);
        if matches!(kind, Kind::Range) {
            *prefixes.range_lengths.entry(prefix.len()).or_default() += 1;
        }
        let same_kind = prefixes.of(kind);
        // All listeners of a prefix share one string.
        let known = same_kind.get_key_value(prefix);
        let prefix = known.map_or_else(|| prefix.into(), |(name, _)| Arc::clone(name));
        let entry = same_kind.entry(Arc::clone(&prefix)).or_default();
        entry.listeners += 1;
        let (is_first, signal) = (entry.listeners == 1, Arc::clone(&entry.signal));
        drop(prefixes);
        if is_first {
            // Events published before the registration did not notify this signal.
            signal.forget(newest);
        }
        Listener { hub: self.clone(), prefix, kind, signal, next: None }
    }

    /// Returns the number of listeners.
    pub(crate) fn listeners(&self) -> usize {
        let prefixes = lock(&self.inner.prefixes);
        prefixes.all().map(|(_, entry)| entry.listeners).sum()
    }

    /// Wakes the watches of these commits, which must be published already.
    pub(crate) fn wake<'c>(&self, commits: impl Iterator<Item = &'c Commit>) {
        self.wake_for(commits.flat_map(Commit::events).map(|event| &**event));
    }

    fn wake_for<'e>(&self, events: impl IntoIterator<Item = &'e TreeEvent>) {
        let (prefixes, mut last) = (lock(&self.inner.prefixes), None);
        for event in events {
            notify_above(&prefixes.refreshes, event);
            if !matches!(event.change, TreeChange::Refresh { .. }) {
                prefixes.notify(event);
                last = Some(event.number);
                if is_reserved(&event.key) {
                    self.inner.system.send_replace(());
                }
            }
        }
        if let Some(last) = last {
            self.inner.woken.store(last.0, Ordering::Release);
        }
    }

    /// Wakes every watch. The events up to this one are not known.
    pub(crate) fn wake_all(&self, last: EventNumber) {
        let prefixes = lock(&self.inner.prefixes);
        // In a fixed order, so that simulations are reproducible.
        let mut all: Vec<_> = prefixes.all().collect();
        all.sort_by_key(|(prefix, _)| *prefix);
        for (_, entry) in all {
            entry.signal.forget(|| last);
            entry.signal.wake();
        }
        self.inner.woken.store(last.0, Ordering::Release);
        self.inner.system.send_replace(());
    }
}

impl Prefixes {
    fn of(&mut self, kind: Kind) -> &mut HashMap<Arc<[u8]>, PrefixListeners> {
        match kind {
            Kind::Below => &mut self.below,
            Kind::Children => &mut self.children,
            Kind::Refreshes => &mut self.refreshes,
            Kind::Range => &mut self.ranges,
        }
    }

    fn all(&self) -> impl Iterator<Item = (&Arc<[u8]>, &PrefixListeners)> {
        self.below.iter().chain(&self.children).chain(&self.refreshes).chain(&self.ranges)
    }

    fn notify(&self, event: &TreeEvent) {
        notify_above(&self.below, event);
        let key = event.key.as_bytes();
        let beginnings =
            self.range_lengths.range(..=key.len()).filter_map(|(length, _)| key.get(..*length));
        for entry in beginnings.filter_map(|beginning| self.ranges.get(beginning)) {
            entry.signal.notify(event.number);
        }
        if !self.children.is_empty()
            // A key without a slash is a child of the top, whose path is empty.
            && let directory = event.key.directories().next().unwrap_or_default()
            && let Some(entry) = self.children.get(directory.as_bytes())
        {
            entry.signal.notify(event.number);
        }
    }
}

/// Returns the longest prefix with which all keys of a range begin.
fn shared_prefix(range: &KeyRange) -> &[u8] {
    let (start, end) = (range.start(), range.end().unwrap_or_default());
    let shared = start.iter().zip(end).take_while(|(start, end)| start == end).count();
    // The keys that begin with `/a-` end before `/a.`.
    let next = start.get(shared).and_then(|byte| byte.checked_add(1));
    let is_prefix = next.is_some_and(|next| end[shared..] == [next]);
    &start[..shared + usize::from(is_prefix)]
}

/// Notifies the watches at a key and above it.
fn notify_above(prefixes: &HashMap<Arc<[u8]>, PrefixListeners>, event: &TreeEvent) {
    if !prefixes.is_empty() {
        // The top, above every first part, is the last one.
        let above = event.key.directories().chain([""]).map(str::as_bytes);
        let above =
            [event.key.as_bytes()].into_iter().chain(above).filter_map(|it| prefixes.get(it));
        above.for_each(|entry| entry.signal.notify(event.number));
    }
}

/// A registration for the events of a prefix.
#[derive(Debug)]
pub struct Listener {
    hub: WatchHub,
    prefix: Arc<[u8]>,
    kind: Kind,
    signal: Arc<PrefixSignal>,
    /// Holds the waker of [`Self::wake_at_next`].
    next: Option<Pin<Box<OwnedNotified>>>,
}

impl Listener {
    /// Returns the signal of the prefix. To miss no event, create the future of
    /// [`PrefixSignal::notified`] before reading the state.
    pub fn signal(&self) -> Arc<PrefixSignal> {
        Arc::clone(&self.signal)
    }

    /// Has a waker woken at the next event, instead of the one from the last call. To miss no event,
    /// call this before reading the state.
    pub fn wake_at_next(&mut self, waker: &Waker) {
        let notified = || self.signal.notified_owned();
        let next = self.next.get_or_insert_with(|| Box::pin(notified()));
        while next.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
            next.set(notified());
        }
    }

    /// Returns the event number at which to continue reading: no event from `from` up to it is for
    /// this prefix. Unless `from` is greater, it is at most one more than the last published event.
    pub fn next_from(&self, from: EventNumber) -> EventNumber {
        // Read first: all events up to it have been recorded for the prefix.
        let woken = EventNumber(self.hub.inner.woken.load(Ordering::Acquire));
        self.signal.next_from(from).unwrap_or_else(|| woken.next().max(from))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut prefixes = lock(&self.hub.inner.prefixes);
        if matches!(self.kind, Kind::Range)
            && let Entry::Occupied(mut count) = prefixes.range_lengths.entry(self.prefix.len())
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        let prefixes = prefixes.of(self.kind);
        if let Some(entry) = prefixes.get_mut(&self.prefix) {
            entry.listeners -= 1;
            if entry.listeners == 0 {
                prefixes.remove(&self.prefix);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Index, KeyPath, LogTime};
    use futures_util::FutureExt as _;

    use super::*;

    fn publish_event(hub: &WatchHub, number: u64, key: &str) {
        let (number, index, time) = (EventNumber(number), Index(number), LogTime(1));
        let key = KeyPath::clean(key).unwrap();
        let event = TreeEvent { number, index, time, key, change: TreeChange::DeleteDir, by: None };
        hub.wake_for([&event]);
    }

    fn listen(hub: &WatchHub, key: &str, children: bool, newest: u64) -> Listener {
        let filter = Filter { children, ..Filter::below(KeyPath::clean(key).unwrap()) };
        hub.listen(&filter, || EventNumber(newest))
    }

    /// Checks which of the listeners an event wakes.
    #[track_caller]
    fn assert_wakes(hub: &WatchHub, number: u64, key: &str, prefixes: &[(&Listener, bool)]) {
        let signals: Vec<_> = prefixes.iter().map(|(listener, _)| listener.signal()).collect();
        let mut woken: Vec<_> = signals.iter().map(|signal| Box::pin(signal.notified())).collect();
        for woken in &mut woken {
            woken.as_mut().enable();
        }
        publish_event(hub, number, key);
        for (woken, (listener, wakes)) in woken.iter_mut().zip(prefixes) {
            assert_eq!(woken.now_or_never().is_some(), *wakes, "{key}: {listener:?}");
        }
    }

    #[test]
    fn event_wakes_only_listeners_above_it() {
        let hub = WatchHub::new(EventNumber(0));
        let (root, a, b) = (
            &listen(&hub, "/", false, 0),
            &listen(&hub, "/a", false, 0),
            &listen(&hub, "/b", false, 0),
        );
        let children = &listen(&hub, "/a", true, 0);
        assert_wakes(&hub, 1, "/a/x", &[(root, true), (a, true), (b, false), (children, true)]);
        assert_wakes(&hub, 2, "/a/x/y", &[(root, true), (a, true), (b, false), (children, false)]);
        assert_wakes(&hub, 3, "/a", &[(root, true), (a, true), (b, false), (children, false)]);
        assert_wakes(&hub, 4, "/", &[(root, true), (a, false), (b, false), (children, false)]);
    }

    /// A put must not wake the thousands of watches whose prefixes share its directory.
    #[test]
    fn event_wakes_only_listeners_of_ranges_that_begin_like_it() {
        let hub = WatchHub::new(EventNumber(0));
        let listen = |start: &str, end: Option<&str>| {
            let range = KeyRange::new(start.as_bytes(), end.map(str::as_bytes)).unwrap();
            hub.listen_to_range(&range, || EventNumber(0))
        };
        {
            let (one, seventeen) =
                (&listen("/w/1-", Some("/w/1.")), &listen("/w/17-", Some("/w/17.")));
            let (key, open) = (&listen("/w/17-a", Some("/w/17-a\0")), &listen("/w/2", None));
            assert_wakes(
                &hub,
                1,
                "/w/17-a",
                &[(one, false), (seventeen, true), (key, true), (open, true)],
            );
            assert_wakes(&hub, 2, "/w/17-", &[(one, false), (seventeen, true), (key, false)]);
            assert_wakes(&hub, 3, "/w/170-a", &[(one, false), (seventeen, false), (key, false)]);
        }
        let prefixes = lock(&hub.inner.prefixes);
        assert!(prefixes.ranges.is_empty() && prefixes.range_lengths.is_empty());
    }

    proptest::proptest! {
        #[test]
        fn every_key_of_a_range_begins_with_its_shared_prefix(
            start in "[/0aäå]{0,3}", end in "[/0aäå]{0,3}", key in "[/0aäå]{0,4}",
        ) {
            if let Ok(range) = KeyRange::new(start.as_bytes(), Some(end.as_bytes())) {
                assert!(!range.holds_bytes(key.as_bytes()) || key.as_bytes().starts_with(shared_prefix(&range)));
            }
        }
    }

    /// The heartbeats of a thousand services must not wake every watch.
    #[test]
    fn refresh_wakes_only_listeners_that_ask_for_it() {
        let hub = WatchHub::new(EventNumber(0));
        let mut asking = Filter::below(KeyPath::clean("/a").unwrap());
        asking.actions.refresh = true;
        let asking = hub.listen(&asking, || EventNumber(0));
        let others = [listen(&hub, "/a", false, 0), listen(&hub, "/a", true, 0)];
        let signals = [&asking, &others[0], &others[1]].map(Listener::signal);
        let mut woken = signals.each_ref().map(|signal| Box::pin(signal.notified()));
        for woken in &mut woken {
            woken.as_mut().enable();
        }
        let (number, index, time) = (EventNumber(0), Index(1), LogTime(1));
        let (key, change) =
            (KeyPath::clean("/a/x").unwrap(), TreeChange::Refresh { deadline: LogTime(2) });
        hub.wake_for([&TreeEvent { number, index, time, key, change, by: None }]);
        assert_eq!(woken.map(|woken| woken.now_or_never().is_some()), [true, false, false]);
    }

    #[test]
    fn listener_knows_where_to_continue() {
        let hub = WatchHub::new(EventNumber(5));
        let listener = listen(&hub, "/a", false, 5);
        assert_eq!(
            listener.next_from(EventNumber(3)),
            EventNumber(3),
            "events before the listener are unknown"
        );
        assert_eq!(listener.next_from(EventNumber(6)), EventNumber(6));
        (6..1000).for_each(|number| publish_event(&hub, number, "/elsewhere"));
        assert_eq!(listener.next_from(EventNumber(6)), EventNumber(1000));
        publish_event(&hub, 1000, "/a");
        publish_event(&hub, 1001, "/elsewhere");
        assert_eq!(listener.next_from(EventNumber(6)), EventNumber(1000));
        assert_eq!(listener.next_from(EventNumber(1001)), EventNumber(1002));
        assert_eq!(listener.next_from(EventNumber(2000)), EventNumber(2000), "a future event");
    }

    #[test]
    fn forgotten_events_are_not_skipped() {
        let hub = WatchHub::new(EventNumber(0));
        let listener = listen(&hub, "/a", false, 0);
        (1..=20).for_each(|number| publish_event(&hub, number, "/a"));
        assert_eq!(listener.next_from(EventNumber(4)), EventNumber(4));
        assert_eq!(listener.next_from(EventNumber(5)), EventNumber(5));
        hub.wake_all(EventNumber(100));
        assert_eq!(listener.next_from(EventNumber(21)), EventNumber(21));
        assert_eq!(listener.next_from(EventNumber(101)), EventNumber(101));
    }

    #[test]
    fn long_pause_is_skipped_even_after_a_burst() {
        let hub = WatchHub::new(EventNumber(0));
        let listener = listen(&hub, "/a", false, 0);
        publish_event(&hub, 1, "/a");
        (2..5000).for_each(|number| publish_event(&hub, number, "/elsewhere"));
        (5000..5100).for_each(|number| publish_event(&hub, number, "/a"));
        let next = [1, 2, 4999, 5001].map(|from| listener.next_from(EventNumber(from)).0);
        assert_eq!(next, [1, 5000, 5000, 5001]);
    }

    #[test]
    fn prefix_is_removed_with_its_last_listener() {
        let hub = WatchHub::new(EventNumber(0));
        let (first, second) = (listen(&hub, "/a", false, 0), listen(&hub, "/a", false, 0));
        drop(first);
        assert_eq!(lock(&hub.inner.prefixes).below.len(), 1);
        drop(second);
        assert_eq!(lock(&hub.inner.prefixes).below.len(), 0);
    }
}
