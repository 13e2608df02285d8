//! The service `Watch`: one stream carries any number of watches.
//!
//! ```text
//! requests ─▶ create, cancel ─▶ watches, each waits for its changes ─▶ responses
//! ```
//!
//! No response is queued: a watch continues when its last response was taken, or gathered with other
//! small ones. All changes of a revision are in one response, or in fragments of it.
//!
//! Each watch waits in a task of its own. A read of the past holds permits that all clients share, so it
//! must finish even while the client of its stream takes no responses.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use etcd_log::{KeyRange, Revision};
use etcd_projections::KeyChange;
use futures_util::StreamExt as _;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::task::{AbortHandle, Id as TaskId, JoinError, JoinSet, yield_now};
use tokio::time::{MissedTickBehavior, interval};

use super::error;
use super::events::{Fragment, Options};
use super::kv::header;
use super::range::{directory_of, range_of, signed};
use super::wire::{WatchCreateRequest, WatchRequest, WatchRequestUnion, WatchResponse};
use crate::api::transport::grpc::Failure;
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::{Gathered, ResponseSender};
use crate::node::{Client, RangeWatch, WatchError};
use crate::util::{memory, task};

/// The id in responses that concern no watch.
const NO_WATCH: i64 = -1;

/// After so many results of watches, the requests of the client get their turn.
const MAX_TOGETHER: usize = 256;

/// The watches of all clients. Each takes a few KiB, and all together an eighth of the memory.
static WATCHES: LazyLock<Semaphore> = LazyLock::new(|| {
    let max = usize::try_from(memory::limit() / 8 / (4 << 10)).unwrap_or(usize::MAX);
    Semaphore::new(max.min(Semaphore::MAX_PERMITS))
});

/// Counts a watch, or a call that waits with one, until the result is dropped.
pub(super) fn count_watch() -> Result<SemaphorePermit<'static>, Failure> {
    WATCHES.try_acquire().map_err(|_| error::TOO_MANY_REQUESTS)
}

/// Serves a stream of watches until the client ends it.
pub(super) async fn watch(
    client: Client,
    mut requests: Requests<WatchRequest>,
    responses: ResponseSender<WatchResponse>,
    notify_interval: Duration,
) -> Result<(), Failure> {
    let mut notify = interval(notify_interval);
    notify.set_missed_tick_behavior(MissedTickBehavior::Delay);
    notify.reset();
    let mut stream = WatchStream {
        client: &client,
        responses: &responses,
        gathered: Gathered::default(),
        watches: BTreeMap::new(),
        waiting: JoinSet::new(),
        progress: None,
        unconfirmed: BTreeSet::new(),
        next_id: 0,
    };
    let mut has_requests = true;
    loop {
        let is_taken = tokio::select! {
            request = requests.next(), if has_requests => {
                // The client may still want events after its last request.
                has_requests = request.is_some();
                match request.transpose()? {
                    Some(request) => stream.respond(request).await,
                    None => Ok(true),
                }
            }
            Some(found) = stream.waiting.join_next_with_id() => stream.send_all_found(found).await,
            _ = notify.tick() => {
                for watched in stream.watches.values_mut().filter(|it| it.options.progress_notify) {
                    watched.wants_notice = true;
                    watched.asked.notify_one();
                }
                Ok(true)
            }
            () = responses.closed() => Ok(false),
        };
        let is_sent = responses.send_gathered(&mut stream.gathered).await;
        if !(is_taken? && is_sent) {
            return Ok(());
        }
    }
}

/// The state of a stream. Its methods return whether the client still takes responses.
struct WatchStream<'s> {
    client: &'s Client,
    responses: &'s ResponseSender<WatchResponse>,
    /// Responses that are sent before the stream waits again.
    gathered: Gathered,
    watches: BTreeMap<i64, Watched>,
    waiting: JoinSet<WatchResult>,
    /// The revision of the pending progress request.
    progress: Option<Revision>,
    /// The watches that are not yet known to have sent all changes up to it.
    unconfirmed: BTreeSet<i64>,
    /// The next id for a watch whose client does not choose one.
    next_id: i64,
}

/// A watch that waits for changes.
struct Watched {
    options: Options,
    /// Notified to ask whether there are changes up to now.
    asked: Arc<Notify>,
    /// Whether a progress notification is due once it has sent them.
    wants_notice: bool,
    waiting: AbortHandle,
    first: Revision,
    /// The last revision that the client was sent. It continues after that if the stream breaks.
    sent: Revision,
    _permit: SemaphorePermit<'static>,
}

impl Watched {
    /// Returns the notification that all changes up to a revision were sent. Returns `None` if the client
    /// would then continue before its first revision.
    fn notice(&mut self, client: &Client, id: i64, reached: Revision) -> Option<WatchResponse> {
        self.sent = self.sent.max(reached);
        let header = header(client, self.sent);
        let notice = WatchResponse { header, watch_id: id, ..Default::default() };
        (self.sent.next() >= self.first).then_some(notice)
    }
}

/// What a watch has found.
struct WatchResult {
    id: i64,
    watch: RangeWatch,
    changes: Result<Option<Vec<KeyChange>>, WatchError>,
}

impl WatchStream<'_> {
    /// Responds to a request.
    async fn respond(&mut self, request: WatchRequest) -> Result<bool, Failure> {
        match request.request_union {
            Some(WatchRequestUnion::Create(options)) => self.create(options).await,
            Some(WatchRequestUnion::Cancel(request)) => {
                let Some(watched) = self.watches.remove(&request.watch_id) else { return Ok(true) };
                watched.waiting.abort();
                self.unconfirmed.remove(&request.watch_id);
                let (watch_id, canceled) = (request.watch_id, true);
                let is_taken =
                    self.send(WatchResponse { watch_id, canceled, ..Default::default() }).await;
                Ok(is_taken && self.send_progress().await)
            }
            Some(WatchRequestUnion::Progress(_)) => {
                self.progress = Some(self.client.revision());
                self.unconfirmed = self.watches.keys().copied().collect();
                self.watches.values().for_each(|watched| watched.asked.notify_one());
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
        let Ok(first) = u64::try_from(request.start_revision) else {
            return Ok(self.send(refused(error::COMPACTED.1.to_owned())).await);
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
        let first = (first > 0).then_some(Revision(first));
        let (watch, revision) = match self.begin(range, first).await {
            Ok((watch, revision)) => (watch.with_previous_values(request.prev_kv), revision),
            // A new stream has new credentials.
            Err(_) if self.client.has_outdated_credentials() => {
                return Err(error::AUTHENTICATE_AGAIN);
            }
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
            self.unconfirmed.insert(id);
            asked.notify_one();
        }
        let waiting = self.wait(id, watch, &asked);
        let watched = Watched {
            options: Options::of(&request, compacted),
            asked,
            wants_notice: false,
            waiting,
            first,
            sent: Revision(0),
            _permit: place,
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
        // A start may take long, and a client would not repeat a watch that was refused meanwhile.
        Ok(self.client.watch_range(range, directory, first, Duration::MAX).await?)
    }

    /// Lets a watch wait for changes.
    fn wait(&mut self, id: i64, mut watch: RangeWatch, asked: &Arc<Notify>) -> AbortHandle {
        let asked = Arc::clone(asked);
        task::spawn_in(&mut self.waiting, async move {
            let changes = watch.next(asked.notified()).await;
            WatchResult { id, watch, changes }
        })
    }

    /// Sends the result of a task, together with those of the others that the same changes have woken.
    async fn send_all_found(
        &mut self,
        first: Result<(TaskId, WatchResult), JoinError>,
    ) -> Result<bool, Failure> {
        if self.watches.len() > 1 {
            yield_now().await;
        }
        let mut next = Some(first);
        for _ in 0..MAX_TOGETHER {
            let Some(found) = next.take().or_else(|| self.waiting.try_join_next_with_id()) else {
                break;
            };
            let is_taken = match found {
                Ok((task, found)) => self.send_found(task, found).await?,
                Err(error) if error.is_cancelled() => true,
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            };
            if !is_taken {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends what the task of a watch has found, and lets the watch continue.
    async fn send_found(&mut self, task: TaskId, found: WatchResult) -> Result<bool, Failure> {
        let WatchResult { id, mut watch, changes } = found;
        let mut watched = match self.watches.entry(id) {
            Entry::Occupied(entry) if entry.get().waiting.id() == task => entry.remove(),
            // It was cancelled, and the client may have given its id to another one.
            _ => return Ok(true),
        };
        let sent = match changes {
            Ok(Some(changes)) => self.send_changes(id, &mut watched, &mut watch, changes).await,
            Ok(None) => {
                let wants_notice = std::mem::take(&mut watched.wants_notice);
                Ok(!wants_notice || {
                    let notice = watched.notice(self.client, id, watch.reached());
                    self.send_all(notice).await
                })
            }
            Err(error) => Err(error),
        };
        let is_taken = match sent {
            Ok(is_taken) => {
                // The result may predate the request, and a busy watch never returns an empty one.
                let has_passed =
                    |requested| watch.reached() >= requested || watched.sent > requested;
                if self.progress.is_some_and(has_passed) {
                    self.unconfirmed.remove(&id);
                }
                if self.unconfirmed.contains(&id) || watched.wants_notice {
                    // The last wake-up may have returned changes instead of progress.
                    watched.asked.notify_one();
                }
                watched.waiting = self.wait(id, watch, &watched.asked);
                self.watches.insert(id, watched);
                is_taken
            }
            Err(error) => {
                self.unconfirmed.remove(&id);
                self.send(canceled(self.client, id, &error)?).await
            }
        };
        Ok(is_taken && self.send_progress().await)
    }

    /// Responds to the pending progress request once all watches have reached its revision.
    async fn send_progress(&mut self) -> bool {
        let Some(revision) = self.progress.take_if(|_| self.unconfirmed.is_empty()) else {
            return true;
        };
        // As in etcd, there is no response while a watch begins in the future.
        let next = self.client.revision().next();
        if self.watches.values().any(|watched| watched.first > next) {
            return true;
        }
        let fits = |watched: &Watched| watched.sent <= revision && watched.first <= revision.next();
        if self.watches.values().all(fits) {
            let header = header(self.client, revision);
            return self
                .send(WatchResponse { header, watch_id: NO_WATCH, ..Default::default() })
                .await;
        }
        // A watch that is further on would continue here, and get changes twice, or unwanted ones.
        let notices = self.watches.iter_mut();
        let notices =
            notices.filter_map(|(id, watched)| watched.notice(self.client, *id, revision));
        let notices: Vec<_> = notices.collect();
        self.send_all(notices).await
    }

    /// Sends changes with the rest of their last revision, in fragments if they are large. No other
    /// response may come between fragments: clients join them without regard to their watch.
    async fn send_changes(
        &mut self,
        id: i64,
        watched: &mut Watched,
        watch: &mut RangeWatch,
        mut changes: Vec<KeyChange>,
    ) -> Result<bool, WatchError> {
        let Some(last) = changes.last() else { return Ok(true) };
        watched.sent = last.revision();
        let (options, mut is_unfinished) = (watched.options, false);
        loop {
            let (header, continues) =
                (header(self.client, watched.sent), watch.continues_revision());
            let mut parts = options.split(&changes);
            if parts.is_empty() && is_unfinished && !continues {
                // The filters have left nothing for the last fragment.
                parts.push(Fragment::default());
            }
            let count = parts.len();
            for (at, part) in parts.into_iter().enumerate() {
                is_unfinished = continues || at + 1 < count;
                let response = || WatchResponse {
                    header,
                    watch_id: id,
                    fragment: is_unfinished,
                    events: part.events(options),
                    ..Default::default()
                };
                if !self.responses.gather(&mut self.gathered, part.bytes, response).await {
                    return Ok(false);
                }
            }
            if !continues {
                return Ok(true);
            }
            changes = watch.next(pending()).await?.unwrap_or_default();
            watched.sent = changes.last().map_or(watched.sent, KeyChange::revision);
        }
    }

    async fn send_all(&mut self, responses: impl IntoIterator<Item = WatchResponse>) -> bool {
        for response in responses {
            if !self.send(response).await {
                return false;
            }
        }
        true
    }

    async fn send(&mut self, response: WatchResponse) -> bool {
        let header = response.header.or_else(|| header(self.client, self.client.revision()));
        self.responses.gather(&mut self.gathered, 0, || WatchResponse { header, ..response }).await
    }
}

/// Returns the response with which a watch ends.
fn canceled(client: &Client, id: i64, error: &WatchError) -> Result<WatchResponse, Failure> {
    match error {
        WatchError::Shutdown => Err(error::STOPPED),
        // A password has changed, or authentication was enabled.
        WatchError::Denied(denied) if denied.by.is_none() => Err(error::AUTHENTICATE_AGAIN),
        WatchError::Denied(_) => {
            let cancel_reason = error::PERMISSION_DENIED.to_string();
            Ok(WatchResponse { watch_id: id, canceled: true, cancel_reason, ..Default::default() })
        }
        // Only this response makes a client read its keys again. It takes any other for a normal
        // end.
        WatchError::Gone { .. }
        | WatchError::Restored { .. }
        | WatchError::Log(_)
        | WatchError::NoStore => Ok(is_compacted(id, client.revision())),
    }
}

/// Returns the response to a watch that begins before the first readable revision. Clients
/// recognise it by that, and by the missing reason.
fn is_compacted(id: i64, first: Revision) -> WatchResponse {
    let (canceled, compact_revision) = (true, signed(first.0));
    WatchResponse { watch_id: id, canceled, compact_revision, ..Default::default() }
}
