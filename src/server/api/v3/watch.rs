//! The service `Watch`: one stream carries any number of watches.
//!
//! ```text
//! requests ─▶ create, cancel ─▶ watches ─▶ due when they are woken ─▶ changes in the ring ─▶ responses
//!                                               ▲                  └─▶ older ones: read in a task
//!                                               └──────────────────────────────────────┘
//! ```
//!
//! A read of the past holds permits that all clients share. It has a task of its own, so that it finishes
//! even while the client of its stream takes no responses.
//!
//! A watch that starts at a negative revision, or whose history is unreadable, is cancelled as compacted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_base::memory::{Pool, Reservation};
use etcd_base::util::task;
use etcd_base::v3_messages::{WatchCreateRequest, WatchRequest, WatchRequestUnion, WatchResponse};
use etcd_log::{KeyRange, Revision};
use etcd_machine::operations::{Client, RangeLookup, RangeWatch, WatchError};
use futures_util::StreamExt as _;
use tokio::task::coop::consume_budget;
use tokio::task::{AbortHandle, Id as TaskId, JoinError, JoinSet};
use tokio::time::{MissedTickBehavior, interval};

use super::due_watches::{DueWatches, WatchWaker};
use super::error;
use super::events::Options;
use super::kv::header;
use super::range::{range_of, signed};
use super::watch_responses::WatchResponses;
use crate::api::transport::grpc::Failure;
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::ResponseSender;

/// The id in responses that concern no watch.
const NO_WATCH: i64 = -1;

/// After so many watches, the requests of the client get their turn.
const MAX_TOGETHER: usize = 256;

/// The approximate memory for a watch.
const WATCH_BYTES: usize = 4 << 10;

/// Counts a watch, or a call that waits with one, until the result is dropped.
pub(super) fn count_watch(client: &Client) -> Result<Reservation, Failure> {
    client.memory().try_reserve(Pool::Watches, WATCH_BYTES).ok_or(error::TOO_MANY_REQUESTS)
}

/// Serves a stream of watches until the client ends it, or has to continue on another machine.
pub(super) async fn watch(
    client: Client,
    requests: Requests<WatchRequest>,
    responses: ResponseSender<WatchResponse>,
    notify_interval: Duration,
) -> Result<(), Failure> {
    let mut end = client.end_of_watches();
    tokio::select! {
        biased;
        () = end.begun() => Err(error::STOPPED),
        served = serve_stream(client, requests, responses, notify_interval) => served,
    }
}

async fn serve_stream(
    client: Client,
    mut requests: Requests<WatchRequest>,
    responses: ResponseSender<WatchResponse>,
    notify_interval: Duration,
) -> Result<(), Failure> {
    let _counted = client.counters().reads.watch_stream();
    let mut notify = interval(notify_interval);
    notify.set_missed_tick_behavior(MissedTickBehavior::Delay);
    notify.reset();
    let mut stream = WatchStream {
        client: &client,
        responses: WatchResponses::new(&client, &responses),
        watches: BTreeMap::new(),
        due: DueWatches::new(),
        reading: JoinSet::new(),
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
            ids = stream.due.take(MAX_TOGETHER) => stream.serve_all(ids).await,
            Some(read) = stream.reading.join_next_with_id() => stream.take_all_back(read).await,
            _ = notify.tick() => {
                for watched in stream.watches.values_mut().filter(|it| it.options.progress_notify) {
                    watched.wants_notice = true;
                    watched.waker.wake();
                }
                Ok(true)
            }
            () = responses.closed() => Ok(false),
        };
        let is_sent = stream.responses.flush().await;
        if !(is_taken? && is_sent) {
            return Ok(());
        }
    }
}

/// The state of a stream. Its methods return whether the client still takes responses.
struct WatchStream<'s> {
    client: &'s Client,
    responses: WatchResponses<'s>,
    watches: BTreeMap<i64, Watched>,
    due: DueWatches,
    /// The watches that read the event store.
    reading: JoinSet<StoreRead>,
    /// The revision of the pending progress request.
    progress: Option<Revision>,
    /// The watches that are not yet known to have sent all changes up to it.
    unconfirmed: BTreeSet<i64>,
    /// The next id for a watch whose client does not choose one.
    next_id: i64,
}

/// A watch of the stream.
struct Watched {
    options: Options,
    /// `None` while it reads the event store.
    watch: Option<Box<RangeWatch>>,
    /// The task in which it does that.
    reading: Option<AbortHandle>,
    waker: WatchWaker,
    /// Whether a progress notification is due once it has sent all changes.
    wants_notice: bool,
    first: Revision,
    /// The last revision that the client was sent. It continues after that if the stream breaks.
    sent: Revision,
    _memory: Reservation,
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

/// A watch that has read a part of the event store.
struct StoreRead {
    id: i64,
    watch: Result<Box<RangeWatch>, WatchError>,
}

impl WatchStream<'_> {
    /// Responds to a request.
    async fn respond(&mut self, request: WatchRequest) -> Result<bool, Failure> {
        match request.request_union {
            Some(WatchRequestUnion::Create(options)) => self.create(options).await,
            Some(WatchRequestUnion::Cancel(request)) => {
                let Some(watched) = self.watches.remove(&request.watch_id) else { return Ok(true) };
                watched.reading.inspect(AbortHandle::abort);
                self.unconfirmed.remove(&request.watch_id);
                let (watch_id, canceled) = (request.watch_id, true);
                let is_taken = self
                    .responses
                    .send(WatchResponse { watch_id, canceled, ..Default::default() })
                    .await;
                Ok(is_taken && self.send_progress().await)
            }
            Some(WatchRequestUnion::Progress(_)) => {
                self.progress = Some(self.client.revision());
                self.unconfirmed = self.watches.keys().copied().collect();
                self.watches.values().for_each(|watched| watched.waker.wake());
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
            return Ok(self.responses.send(refused(error::COMPACTED.1.to_owned())).await);
        };
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Ok(self.responses.send(refused(error::DUPLICATE_WATCH.to_owned())).await);
        }
        let key = if request.key.is_empty() { b"\0" } else { &request.key[..] };
        let Some(range) = range_of(key, &request.range_end) else {
            return Ok(self.responses.send(refused(error::EMPTY_WATCH.to_owned())).await);
        };
        let Ok(memory) = count_watch(self.client) else {
            return Ok(self.responses.send(refused(error::TOO_MANY_REQUESTS.to_string())).await);
        };
        let first = (first > 0).then_some(Revision(first));
        let (watch, revision) = match self.begin(range, first).await {
            Ok((watch, revision)) => (watch.with_previous_values(request.prev_kv), revision),
            // A new stream has new credentials.
            Err(_) if self.client.has_outdated_credentials() => {
                return Err(error::AUTHENTICATE_AGAIN);
            }
            Err(failure) => return Ok(self.responses.send(refused(failure.to_string())).await),
        };
        let id = if request.watch_id == 0 { self.new_id() } else { request.watch_id };
        let created = WatchResponse {
            header: header(self.client, revision),
            watch_id: id,
            created: true,
            ..Default::default()
        };
        if !self.responses.send(created).await {
            return Ok(false);
        }
        let compacted = self.client.compacted();
        if let Some(compacted) =
            compacted.filter(|compacted| first.is_some_and(|it| it < *compacted))
        {
            return Ok(self.responses.send(is_compacted(id, compacted)).await);
        }
        if self.progress.is_some() {
            // Progress must not pass the events of this watch.
            self.unconfirmed.insert(id);
        }
        let watched = Watched {
            options: Options::of(&request, compacted),
            first: watch.first(),
            watch: Some(Box::new(watch)),
            reading: None,
            waker: self.due.waker_of(id),
            wants_notice: false,
            sent: Revision(0),
            _memory: memory,
        };
        watched.waker.wake();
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
        let directory = range.directory();
        // A start may take long, and a client would not repeat a watch that was refused meanwhile.
        Ok(self.client.watch_range(range, directory, first, Duration::MAX).await?)
    }

    async fn serve_all(&mut self, ids: Vec<i64>) -> Result<bool, Failure> {
        for id in ids {
            // Watches that send nothing would never let other tasks run.
            consume_budget().await;
            let is_taken = match self.serve(id).await {
                Ok(is_taken) => is_taken,
                Err(error) => self.end(id, &error).await?,
            };
            if !(is_taken && self.send_progress().await) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends the next changes of a watch that is due. It stays due while it may have more.
    async fn serve(&mut self, id: i64) -> Result<bool, WatchError> {
        let Some(watched) = self.watches.get_mut(&id) else { return Ok(true) };
        let waker = watched.waker.renew();
        let Some(mut watch) = watched.watch.take() else { return Ok(true) };
        let is_taken = match watch.look(waker)? {
            RangeLookup::Changes(changes) => {
                // Progress is known once the watch finds nothing. Asked before sending, which may look
                // further with another waker.
                if !watch.has_returned_all() || watched.wants_notice || self.progress.is_some() {
                    watched.waker.wake();
                }
                let to = (id, watched.options);
                self.responses.send_changes(to, &mut watch, changes, &mut watched.sent).await?
            }
            RangeLookup::Nothing => {
                let is_wanted = std::mem::take(&mut watched.wants_notice);
                let notice = is_wanted.then(|| watched.notice(self.client, id, watch.reached()));
                self.responses.send_all(notice.flatten()).await
            }
            RangeLookup::Behind => {
                let counted = self.client.counters().reads.slow_watch();
                let read = async move {
                    let _counted = counted;
                    StoreRead { id, watch: watch.read_store().await.map(|()| watch) }
                };
                watched.reading = Some(task::spawn_in(&mut self.reading, read));
                return Ok(true);
            }
        };
        // A busy watch never finds nothing.
        let has_passed = |requested| watch.reached() >= requested || watched.sent > requested;
        if self.progress.is_some_and(has_passed) {
            self.unconfirmed.remove(&id);
        }
        watched.watch = Some(watch);
        Ok(is_taken)
    }

    /// Lets all watches continue that have read the event store.
    async fn take_all_back(
        &mut self,
        first: Result<(TaskId, StoreRead), JoinError>,
    ) -> Result<bool, Failure> {
        let mut next = Some(first);
        while let Some(read) = next {
            if !self.take_back(read).await? {
                return Ok(false);
            }
            next = self.reading.try_join_next_with_id();
        }
        Ok(true)
    }

    async fn take_back(
        &mut self,
        read: Result<(TaskId, StoreRead), JoinError>,
    ) -> Result<bool, Failure> {
        let (task, StoreRead { id, watch }) = match read {
            Ok(read) => read,
            Err(error) if error.is_cancelled() => return Ok(true),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        };
        // It may have been cancelled, and the client may have given its id to another one.
        let has_read = |it: &&mut Watched| it.reading.as_ref().is_some_and(|it| it.id() == task);
        let Some(watched) = self.watches.get_mut(&id).filter(has_read) else { return Ok(true) };
        match watch {
            Ok(watch) => {
                (watched.watch, watched.reading) = (Some(watch), None);
                watched.waker.wake();
                Ok(true)
            }
            Err(error) => Ok(self.end(id, &error).await? && self.send_progress().await),
        }
    }

    /// Ends a watch that cannot continue.
    async fn end(&mut self, id: i64, error: &WatchError) -> Result<bool, Failure> {
        self.watches.remove(&id);
        self.unconfirmed.remove(&id);
        Ok(self.responses.send(canceled(self.client, id, error)?).await)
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
                .responses
                .send(WatchResponse { header, watch_id: NO_WATCH, ..Default::default() })
                .await;
        }
        // A watch that is further on would continue here, and get changes twice, or unwanted ones.
        let notices = self.watches.iter_mut();
        let notices =
            notices.filter_map(|(id, watched)| watched.notice(self.client, *id, revision));
        let notices: Vec<_> = notices.collect();
        self.responses.send_all(notices).await
    }
}

/// Returns the response with which a watch ends.
fn canceled(client: &Client, id: i64, error: &WatchError) -> Result<WatchResponse, Failure> {
    match error {
        WatchError::EndOfReplay | WatchError::Shutdown => Err(error::STOPPED),
        // A password has changed, or authentication was enabled.
        WatchError::Denied(denied) if denied.by.is_none() => Err(error::AUTHENTICATE_AGAIN),
        WatchError::Denied(_) => {
            let cancel_reason = error::PERMISSION_DENIED.to_string();
            Ok(WatchResponse { watch_id: id, canceled: true, cancel_reason, ..Default::default() })
        }
        WatchError::Unreadable { next } => Ok(is_compacted(id, *next)),
        WatchError::Gap(gap) => {
            let listed = gap.end.map_or_else(|| client.revision(), |end| end.revision);
            Ok(is_compacted(id, listed.next()))
        }
        // Only this response makes a client read its keys again. It takes any other for a normal
        // end.
        WatchError::Gone { .. }
        | WatchError::Restored { .. }
        | WatchError::Ahead { .. }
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
