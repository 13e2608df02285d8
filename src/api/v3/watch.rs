//! The service `Watch`: one stream carries any number of watches.
//!
//! ```text
//! requests ─▶ create, cancel ─▶ watches, each waits for its changes ─▶ answers
//! ```
//!
//! No answer is queued: a watch continues when its last answer was taken. All changes of a revision are
//! in one answer, or in fragments of it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use etcd_log::{KeyRange, Revision, decode_value};
use etcd_projections::{Change, KeyRevisions, later};
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, Abortable, Aborted, BoxFuture, pending};
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{MissedTickBehavior, interval};

use super::kv::header;
use super::range::{directory_of, range_of, signed};
use super::wire::{
    Event, EventType, FilterType, KeyValue, WatchCreateRequest, WatchRequest, WatchRequestUnion,
    WatchResponse,
};
use super::{DEFAULT_TIMEOUT, error};
use crate::api::http::grpc::{Answers, Failure, Requests};
use crate::node::{Client, RangeChange, RangeWatch, WatchError};
use crate::util::memory;

/// The interval at which a stream that requires a leader looks for one. It ends if there is none twice.
const LEADER_INTERVAL: Duration = Duration::from_secs(1);

/// The size at which an answer is cut, if the client accepts fragments.
const FRAGMENT_BYTES: usize = 2 << 20;

/// The id in answers that concern no watch.
const NO_WATCH: i64 = -1;

/// The watches of all clients. Each takes a few KiB, and all together an eighth of the memory.
static WATCHES: LazyLock<Semaphore> = LazyLock::new(|| {
    let most = usize::try_from(memory::limit() / 8 / (4 << 10)).unwrap_or(usize::MAX);
    Semaphore::new(most.min(Semaphore::MAX_PERMITS))
});

/// Counts a watch, or a call that waits with one, until the result is dropped.
pub(super) fn count_watch() -> Result<SemaphorePermit<'static>, Failure> {
    WATCHES.try_acquire().map_err(|_| error::TOO_MANY_REQUESTS)
}

/// The settings of a stream of watches.
#[derive(Clone, Copy, Debug)]
pub(in crate::api) struct WatchSettings {
    /// The interval of progress notifications (`progress_notify`).
    pub(in crate::api) notify_interval: Duration,
    /// Whether the stream ends when the cluster has no leader.
    pub(in crate::api) requires_leader: bool,
}

/// Serves a stream of watches until the client ends it.
pub(super) async fn watch(
    client: Client,
    mut requests: Requests<WatchRequest>,
    answers: Answers<WatchResponse>,
    WatchSettings { notify_interval, requires_leader }: WatchSettings,
) -> Result<(), Failure> {
    let mut leaderless = pin!(async {
        if requires_leader { until_leaderless(&client).await } else { pending().await }
    });
    let mut notify = interval(notify_interval);
    notify.set_missed_tick_behavior(MissedTickBehavior::Delay);
    notify.reset();
    let mut stream = WatchStream {
        client: &client,
        answers: &answers,
        watches: BTreeMap::new(),
        waiting: FuturesUnordered::new(),
        progress: None,
        next_id: 0,
    };
    let mut has_requests = true;
    loop {
        let is_taken = tokio::select! {
            request = requests.next(), if has_requests => {
                // The client may still want events after its last request.
                has_requests = request.is_some();
                match request.transpose()? {
                    Some(request) => stream.answer(request).await?,
                    None => true,
                }
            }
            Some(found) = stream.waiting.next() => match found {
                Ok(found) => stream.send_found(found).await?,
                Err(Aborted) => true,
            },
            _ = notify.tick() => {
                stream.ask(|watch| watch.wants_notice = watch.options.progress_notify);
                true
            }
            () = &mut leaderless => return Err(error::NO_LEADER),
            () = answers.closed() => false,
        };
        if !is_taken {
            return Ok(());
        }
    }
}

/// Waits until the cluster has had no leader for a while.
async fn until_leaderless(client: &Client) {
    let mut was_missing = false;
    loop {
        tokio::time::sleep(LEADER_INTERVAL).await;
        let is_missing = client.raft_status().leader.is_none();
        if is_missing && was_missing {
            return;
        }
        was_missing = is_missing;
    }
}

/// The state of a stream. Its methods return whether the client still takes answers.
struct WatchStream<'s> {
    client: &'s Client,
    answers: &'s Answers<WatchResponse>,
    watches: BTreeMap<i64, Watched>,
    waiting: FuturesUnordered<Abortable<BoxFuture<'static, Found>>>,
    /// The revision of the pending progress request.
    progress: Option<Revision>,
    /// The next id for a watch whose client does not choose one.
    next_id: i64,
}

/// What a client wants to know of the changes.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the protocol has them")]
struct Options {
    has_puts: bool,
    has_deletes: bool,
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
}

impl Options {
    fn of(request: &WatchCreateRequest) -> Self {
        let has = |filter: FilterType| !request.filters.contains(&(filter as i32));
        Self {
            has_puts: has(FilterType::NoPut),
            has_deletes: has(FilterType::NoDelete),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
        }
    }
}

/// A watch that waits for changes.
struct Watched {
    options: Options,
    /// Notified to ask whether there are changes up to now.
    asked: Arc<Notify>,
    /// Whether the client wants to know when it has all changes up to now.
    wants_progress: bool,
    /// The same for this watch alone.
    wants_notice: bool,
    waiting: AbortHandle,
    first: Revision,
    _place: SemaphorePermit<'static>,
}

/// What a watch has found.
struct Found {
    id: i64,
    watch: RangeWatch,
    changes: Result<Option<Vec<RangeChange>>, WatchError>,
}

impl WatchStream<'_> {
    /// Answers a request.
    async fn answer(&mut self, request: WatchRequest) -> Result<bool, Failure> {
        match request.request_union {
            Some(WatchRequestUnion::Create(options)) => self.create(options).await,
            Some(WatchRequestUnion::Cancel(request)) => {
                let Some(watched) = self.watches.remove(&request.watch_id) else { return Ok(true) };
                watched.waiting.abort();
                let (watch_id, canceled) = (request.watch_id, true);
                let is_taken =
                    self.send(WatchResponse { watch_id, canceled, ..Default::default() }).await;
                Ok(is_taken && self.send_progress().await)
            }
            Some(WatchRequestUnion::Progress(_)) => {
                self.progress = Some(self.client.revision());
                self.ask(|watch| watch.wants_progress = true);
                Ok(self.send_progress().await)
            }
            None => Ok(true),
        }
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<bool, Failure> {
        let refused = |reason: String| WatchResponse {
            watch_id: NO_WATCH,
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..Default::default()
        };
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Ok(self.send(refused(error::DUPLICATE_WATCH.to_owned())).await);
        }
        let key = if request.key.is_empty() { b"\0" } else { &request.key[..] };
        let Some(range) = range_of(key, &request.range_end) else {
            return Ok(self.send(refused(error::EMPTY_WATCH.to_owned())).await);
        };
        let Ok(place) = count_watch() else {
            return Ok(self.send(refused(error::TOO_MANY_REQUESTS.to_string())).await);
        };
        let first = u64::try_from(request.start_revision).ok().filter(|first| *first > 0);
        let first = first.map(Revision);
        let (watch, revision) = match self.begin(range, first).await {
            Ok(begun) => begun,
            Err(failure) => return Ok(self.send(refused(failure.to_string())).await),
        };
        let id = if request.watch_id == 0 { self.new_id() } else { request.watch_id };
        let created = WatchResponse {
            header: header(self.client, revision),
            watch_id: id,
            created: true,
            ..Default::default()
        };
        if !self.send(created).await {
            return Ok(false);
        }
        let compacted = self.client.compacted();
        if let Some(compacted) =
            compacted.filter(|compacted| first.is_some_and(|it| it < *compacted))
        {
            return Ok(self.send(is_compacted(id, compacted)).await);
        }
        let (asked, first) = (Arc::<Notify>::default(), watch.first());
        if self.progress.is_some() {
            // Progress must not pass the events of this watch.
            asked.notify_one();
        }
        let waiting = self.wait(id, watch, &asked);
        let watched = Watched {
            options: Options::of(&request),
            asked,
            wants_progress: self.progress.is_some(),
            wants_notice: false,
            waiting,
            first,
            _place: place,
        };
        self.watches.insert(id, watched);
        Ok(true)
    }

    /// Returns a free id that was never returned before. A client also cancels a watch that has ended
    /// already, and would end another one with the same id.
    fn new_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    async fn begin(
        &mut self,
        range: KeyRange,
        first: Option<Revision>,
    ) -> Result<(RangeWatch, Revision), Failure> {
        let directory = directory_of(&range);
        Ok(self.client.watch_range(range, directory, first, DEFAULT_TIMEOUT).await?)
    }

    /// Lets a watch wait for changes.
    fn wait(&self, id: i64, mut watch: RangeWatch, asked: &Arc<Notify>) -> AbortHandle {
        let asked = Arc::clone(asked);
        let waiting: BoxFuture<'static, _> = Box::pin(async move {
            let changes = watch.next(asked.notified()).await;
            Found { id, watch, changes }
        });
        let (handle, registration) = AbortHandle::new_pair();
        self.waiting.push(Abortable::new(waiting, registration));
        handle
    }

    /// Sends what a watch has found, and lets it continue.
    async fn send_found(&mut self, found: Found) -> Result<bool, Failure> {
        let Found { id, watch, changes } = found;
        let Some(mut watched) = self.watches.remove(&id) else { return Ok(true) };
        let is_taken = match changes {
            Ok(Some(changes)) => {
                let continues = watch.continues_revision();
                self.send_changes(id, watched.options, &changes, continues).await
            }
            Ok(None) => {
                let wants_notice = std::mem::take(&mut watched.wants_notice);
                watched.wants_progress = false;
                let revision = watch.reached();
                // The client would continue after this revision, and miss the first one.
                let notifies = wants_notice && revision.next() >= watched.first;
                !notifies || {
                    let header = header(self.client, revision);
                    self.send(WatchResponse { header, watch_id: id, ..Default::default() }).await
                }
            }
            Err(error) => {
                let canceled = canceled(self.client, id, &error)?;
                return Ok(self.send(canceled).await && self.send_progress().await);
            }
        };
        if watched.wants_progress || watched.wants_notice {
            // The last question may have been answered with changes.
            watched.asked.notify_one();
        }
        watched.waiting = self.wait(id, watch, &watched.asked);
        self.watches.insert(id, watched);
        Ok(is_taken && self.send_progress().await)
    }

    /// Asks each watch whether it has all changes up to now.
    fn ask(&mut self, note: impl Fn(&mut Watched)) {
        for watched in self.watches.values_mut() {
            note(watched);
            if watched.wants_progress || watched.wants_notice {
                watched.asked.notify_one();
            }
        }
    }

    /// Answers the pending progress request once all watches have reached its revision.
    async fn send_progress(&mut self) -> bool {
        let Some(revision) = self.progress else { return true };
        if self.watches.values().any(|watched| watched.wants_progress) {
            return true;
        }
        self.progress = None;
        // A watch that begins later would continue here, and get changes that it does not want.
        if self.watches.values().any(|watched| watched.first > revision.next()) {
            return true;
        }
        let header = header(self.client, revision);
        self.send(WatchResponse { header, watch_id: NO_WATCH, ..Default::default() }).await
    }

    /// Sends changes, in several answers if they are large. `continues` is whether further changes of the
    /// last revision follow.
    async fn send_changes(
        &mut self,
        id: i64,
        options: Options,
        changes: &[RangeChange],
        continues: bool,
    ) -> bool {
        let Some(last) = changes.last() else { return true };
        let header = header(self.client, last.revisions.revision);
        let wanted: Vec<_> = changes.iter().filter(|change| is_wanted(options, change)).collect();
        let most = if options.fragment { FRAGMENT_BYTES } else { usize::MAX };
        let mut rest = &wanted[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let is_within = |change: &&&RangeChange| {
                let fits = bytes < most;
                bytes += change.event.size();
                fits
            };
            let count = rest.iter().take_while(is_within).count();
            let (part, more) = rest.split_at(count);
            rest = more;
            let answer = || WatchResponse {
                header,
                watch_id: id,
                fragment: continues || !more.is_empty(),
                events: part.iter().map(|change| event(change, options.prev_kv)).collect(),
                ..Default::default()
            };
            if !self.answers.send_large(bytes, answer).await {
                return false;
            }
        }
        true
    }

    async fn send(&mut self, response: WatchResponse) -> bool {
        let header = response.header.or_else(|| header(self.client, self.client.revision()));
        self.answers.send(WatchResponse { header, ..response }).await
    }
}

/// Returns the answer with which a watch ends.
fn canceled(client: &Client, id: i64, error: &WatchError) -> Result<WatchResponse, Failure> {
    let reason = match error {
        WatchError::Shutdown => return Err(error::STOPPED),
        WatchError::Gone { .. } | WatchError::Restored { .. } => {
            return Ok(is_compacted(id, client.revision()));
        }
        WatchError::Denied(_) => error::PERMISSION_DENIED.to_string(),
        error => error.to_string(),
    };
    Ok(WatchResponse { watch_id: id, canceled: true, cancel_reason: reason, ..Default::default() })
}

/// Returns the answer to a watch that begins before the first readable revision. Clients recognise it by
/// that, and by the missing reason.
fn is_compacted(id: i64, first: Revision) -> WatchResponse {
    let (canceled, compact_revision) = (true, signed(first.0));
    WatchResponse { watch_id: id, canceled, compact_revision, ..Default::default() }
}

fn is_wanted(options: Options, change: &RangeChange) -> bool {
    let is_put = matches!(change.event.change, Change::Set { .. });
    if is_put { options.has_puts } else { options.has_deletes }
}

/// Converts a change.
pub(super) fn event(change: &RangeChange, has_previous: bool) -> Event {
    let (key, revisions) = (change.event.key.as_str().as_bytes(), &change.revisions);
    let key_value = |value: &str, KeyRevisions { created, modified, version }, lease| KeyValue {
        key: key.to_vec(),
        create_revision: signed(created.0),
        mod_revision: signed(modified.0),
        version: signed(version),
        value: decode_value(value).into_owned(),
        lease: Option::map_or(lease, 0, super::lease::id_of),
    };
    let (kind, kv, prev) = match &change.event.change {
        Change::Set { value, prev, .. } => {
            let now = revisions.after_set(prev.is_some());
            (EventType::Put, key_value(value, now, revisions.lease), prev.as_ref())
        }
        Change::Delete { prev, .. } | Change::Expire { prev, .. } => {
            let mod_revision = signed(revisions.revision.0);
            let kv = KeyValue { key: key.to_vec(), mod_revision, ..Default::default() };
            (EventType::Delete, kv, Some(prev))
        }
        change => later(change),
    };
    let prev_kv = prev.filter(|_| has_previous);
    let prev_kv = prev_kv.map(|prev| key_value(prev, revisions.replaced, revisions.released));
    Event { kind: kind as i32, kv: Some(kv), prev_kv }
}
