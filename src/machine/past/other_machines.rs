//! Reading old events through another machine, while this one does not store them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_cluster::peers::{
    CallError, Conversation, HistoryRequest, PeerRefusal, Peers, ProgressTimeout, Request,
    Response, ResponsePart,
};
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::published::StateReader;
use etcd_log::{EventNumber, Index, KeyPath, MemberRole, NodeId};
use etcd_projections::{Position, TreeEvent};
use tokio::sync::Semaphore;

use super::handle::Past;
use super::old_events::EventPart;
use super::watch_error::WatchError;

/// How long a machine may be silent during a response.
const SILENCE: Duration = Duration::from_secs(30);

/// How long a machine may search for the first matching event. Then another one is asked.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a machine may take to send the next event. Then those received so far are used.
const NEXT_TIMEOUT: Duration = Duration::from_millis(100);

/// The maximum number of events that are received at once.
const MAX_EVENTS: usize = 256;

/// The approximate limit of their size in bytes.
const MAX_BYTES: usize = 64 << 10;

/// The maximum number of concurrent requests: each takes a connection of its own.
const REQUESTS: usize = 4;

/// The delay before the machines are asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// Access to the events of other machines.
#[derive(Debug)]
pub(super) struct OtherMachines {
    pub(super) me: NodeId,
    pub(super) peers: Peers,
    published: StateReader,
    requests: Semaphore,
    /// The machine that has answered last. It is asked first.
    last: Mutex<Option<NodeId>>,
    /// Limits the log lines about invalid events.
    warning_limit: RateLimit,
}

/// Received events, and the number up to which there are no others.
type Received = (Vec<Arc<TreeEvent>>, EventNumber);

/// A response with events.
struct Receiving<'r> {
    node: NodeId,
    request: &'r HistoryRequest,
    conversation: Conversation,
    /// The last event received.
    last: Option<EventNumber>,
}

/// An item of a response.
#[derive(Debug)]
enum Item {
    Event(Arc<TreeEvent>),
    /// There are no further events up to this one.
    End(EventNumber),
}

/// Why a machine's events cannot be used.
#[derive(Debug, thiserror::Error)]
enum EventsError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("machine {0} sent invalid history: {1}")]
    Invalid(NodeId, String),
}

impl Past {
    /// Returns the next events from another machine, as soon as one has them. Does not return
    /// before that.
    ///
    /// # Errors
    ///
    /// If no machine keeps them.
    pub(super) async fn read_elsewhere(
        &self,
        cursor: Cursor,
        prefix: &KeyPath,
        index: Index,
    ) -> Result<EventPart, WatchError> {
        let number = match cursor {
            Cursor::Index(_) => None,
            Cursor::Number(number) => Some(number),
        };
        loop {
            if let Some(upto) = self.last_missing(cursor) {
                let request = HistoryRequest { prefix: prefix.clone(), number, index, upto };
                match self.others.read(&request).await {
                    Ok(Some((events, event))) => {
                        let reached = Position { event, ..Position::default() };
                        return Ok(EventPart::new(events, reached, &self.limits));
                    }
                    // This machine's own log may go back further than theirs.
                    Err(oldest) if self.events.is_none() || self.log.missing().is_some() => {
                        return Err(WatchError::Gone { cursor, oldest });
                    }
                    Ok(None) | Err(_) => {}
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the last event that is missing here from the cursor on; `None` if none is.
    fn last_missing(&self, cursor: Cursor) -> Option<EventNumber> {
        let last = if let Some(events) = &self.events {
            let gaps = events.gaps();
            gaps.into_iter().find(|gap| cursor.is_within(gap))?.end.event
        } else {
            let now = self.published.now();
            let first = now.state.ring().events().next().map(|event| event.number);
            first.map_or(now.state.position().event, |first| EventNumber(first.0 - 1))
        };
        let is_before = matches!(cursor, Cursor::Number(number) if last < number);
        (!is_before && last > EventNumber(0)).then_some(last)
    }
}

impl OtherMachines {
    pub(super) fn new(me: NodeId, peers: Peers, published: StateReader) -> Self {
        let (requests, warning_limit) = (Semaphore::new(REQUESTS), RateLimit::default());
        Self { me, peers, published, requests, last: Mutex::default(), warning_limit }
    }

    /// Returns whether there are any.
    pub(super) fn exist(&self) -> bool {
        self.published.machines().iter().any(|machine| machine.node != self.me)
    }

    /// Returns the next events, from the first machine that has them. Returns `None` if none does at
    /// the moment.
    ///
    /// # Errors
    ///
    /// The oldest command that any of them keeps, if that is later.
    async fn read(&self, request: &HistoryRequest) -> Result<Option<Received>, Index> {
        let Ok(_permit) = self.requests.acquire().await else { return Ok(None) };
        let (machines, last) = (self.published.machines(), *lock(&self.last));
        let others = machines.iter().map(|machine| machine.node).filter(|node| *node != self.me);
        let mut others: Vec<_> = others.collect();
        // A replica may be far away or behind.
        let is_voter = |node| machines.role(node) == MemberRole::Voter;
        others.sort_by_key(|node| (!is_voter(*node), Some(*node) != last));
        let (mut oldest, mut all_responded) = (None, true);
        for node in others {
            match self.read_from(node, request).await {
                Ok(part) => {
                    *lock(&self.last) = Some(node);
                    return Ok(Some(part));
                }
                Err(EventsError::Call(CallError::Refused {
                    refusal: PeerRefusal::NoLongerKept { oldest: is },
                    ..
                })) => oldest = Some(oldest.unwrap_or(is).min(is)),
                Err(error) => {
                    all_responded &= !is_voter(node);
                    log(&error, &self.warning_limit);
                }
            }
        }
        oldest.filter(|_| all_responded).map_or(Ok(None), Err)
    }

    /// Reads events from a machine: one at least, unless there is none.
    async fn read_from(
        &self,
        node: NodeId,
        request: &HistoryRequest,
    ) -> Result<Received, EventsError> {
        let message = Request::History(request.clone());
        let conversation = self.peers.open_stream(node, &message, &[], SILENCE).await?;
        let mut receiving = Receiving { node, request, conversation, last: None };
        let first = ProgressTimeout::begin(SEARCH_TIMEOUT).wait(receiving.receive()).await;
        let mut item = first.map_err(|_| receiving.conversation.timed_out())??;
        let (mut events, mut bytes) = (Vec::<Arc<TreeEvent>>::new(), 0);
        loop {
            match item {
                Item::End(reached) => return Ok((events, reached)),
                // A large event comes alone, as from the local store.
                Item::Event(event) if event.size() > MAX_BYTES && !events.is_empty() => break,
                Item::Event(event) => {
                    bytes += event.size();
                    events.push(event);
                }
            }
            let has_enough = events.len() >= MAX_EVENTS || bytes >= MAX_BYTES;
            let next = tokio::time::timeout(NEXT_TIMEOUT, receiving.receive());
            item = match if has_enough { None } else { next.await.ok() } {
                Some(Ok(next)) => next,
                failed => {
                    if let Some(Err(error)) = failed {
                        log(&error, &self.warning_limit);
                    }
                    break;
                }
            };
        }
        let reached = events.last().map_or(EventNumber(0), |last| last.number);
        Ok((events, reached))
    }
}

/// Logs why events were not received: as a warning if they are invalid.
fn log(error: &EventsError, warning_limit: &RateLimit) {
    match error {
        EventsError::Invalid(..) if warning_limit.is_due() => {
            tracing::warn!("cannot fetch history: {}", ErrorChain(error));
        }
        EventsError::Invalid(..) | EventsError::Call(_) => {
            tracing::debug!("cannot fetch history: {}", ErrorChain(error));
        }
    }
}

impl Receiving<'_> {
    async fn receive(&mut self) -> Result<Item, EventsError> {
        loop {
            match self.conversation.next().await? {
                // A sign of life: the machine is still searching.
                ResponsePart::Piece(text) if text.is_empty() => {}
                ResponsePart::Piece(text) => {
                    let event = busy(text.len() > LONG_BYTES, || self.valid_event(&text));
                    let event = event.map_err(|what| EventsError::Invalid(self.node, what))?;
                    self.last = Some(event.number);
                    return Ok(Item::Event(event));
                }
                ResponsePart::Response(Response::History { reached })
                    if reached == self.request.upto =>
                {
                    return Ok(Item::End(reached));
                }
                ResponsePart::Response(other) => {
                    return Err(self.conversation.unexpected(&other).into());
                }
            }
        }
    }

    /// Decodes an event.
    ///
    /// # Errors
    ///
    /// If it is not a requested event; with a description.
    fn valid_event(&self, text: &[u8]) -> Result<Arc<TreeEvent>, String> {
        let event: Arc<TreeEvent> =
            serde_json::from_slice(text).map_err(|error| format!("not an event ({error})"))?;
        let (number, request) = (event.number, self.request);
        if number > request.upto || self.last.is_some_and(|last| number <= last) {
            let after = self.last.map_or_else(String::new, |last| format!(" after event {last}"));
            let upto = request.upto;
            return Err(format!("event {number}{after}, expected one up to {upto}"));
        }
        let is_selected = request.number.is_none_or(|first| number >= first)
            && event.index >= request.index
            && request.prefix.covers(&event.key);
        if !is_selected {
            let index = event.index;
            return Err(format!("event {number} at command {index}, which was not requested"));
        }
        Ok(event)
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_cluster::peers::Incoming;
    use etcd_cluster::peers::testing::{Respond, peers_with};
    use etcd_cluster::publishing::published;
    use etcd_log::LogTime;
    use etcd_projections::{State, TreeChange};

    use super::*;

    /// A machine that returns these events to every request. Then it reports its position, or
    /// continues to search.
    #[derive(Clone, Debug)]
    struct Sender {
        events: Vec<TreeEvent>,
        reached: Option<EventNumber>,
    }

    impl Respond for Sender {
        async fn respond(
            &self,
            _request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            for event in &self.events {
                let text = serde_json::to_vec(event).unwrap();
                incoming.send_piece(&text).await.map_err(|_| PeerRefusal::NotReady)?;
            }
            match self.reached {
                Some(reached) => Ok(Response::History { reached }),
                None => incoming.busy(std::future::pending()).await,
            }
        }
    }

    /// The last requested event. The first one is number 3, below `/a`.
    const UPTO: EventNumber = EventNumber(9);

    fn event(number: u64, key: &str) -> TreeEvent {
        let (number, index) = (EventNumber(number), Index(number));
        let change = TreeChange::Set { value: "v".into(), prev: None, deadline: None };
        TreeEvent {
            number,
            index,
            time: LogTime(1),
            key: KeyPath::clean(key).unwrap(),
            change,
            by: None,
        }
    }

    /// Returns the numbers of the events received, and how far there are no more.
    async fn receive(sender: Sender) -> Result<(Vec<u64>, EventNumber), EventsError> {
        let (_publisher, published) =
            published::channel(State::new(10), None, etcd_base::memory::Memory::default());
        let others = OtherMachines::new(NodeId(1), peers_with(sender), published);
        let request = HistoryRequest {
            prefix: KeyPath::clean("/a").unwrap(),
            number: Some(EventNumber(3)),
            index: Index(0),
            upto: UPTO,
        };
        let (events, reached) = others.read_from(NodeId(2), &request).await?;
        Ok((events.iter().map(|event| event.number.0).collect(), reached))
    }

    #[tokio::test(start_paused = true)]
    async fn requested_events_are_accepted() {
        timeout::begin();
        for events in [vec![event(3, "/a"), event(9, "/a/b")], vec![event(5, "/a")], Vec::new()] {
            let numbers: Vec<_> = events.iter().map(|event| event.number.0).collect();
            let received = receive(Sender { events, reached: Some(UPTO) }).await.unwrap();
            assert_eq!(received, (numbers, UPTO));
        }
    }

    #[tokio::test]
    async fn invalid_events_are_refused() {
        timeout::begin();
        for first in [event(2, "/a"), event(10, "/a"), event(u64::MAX, "/a"), event(5, "/b")] {
            let result = receive(Sender { events: vec![first], reached: Some(UPTO) }).await;
            assert!(matches!(result, Err(EventsError::Invalid(NodeId(2), _))), "{result:?}");
        }
        for second in [event(4, "/a"), event(5, "/a")] {
            let events = vec![event(5, "/a"), second];
            let received = receive(Sender { events, reached: Some(UPTO) }).await.unwrap();
            assert_eq!(received, (vec![5], EventNumber(5)), "only what precedes it counts");
        }
    }

    #[tokio::test]
    async fn incomplete_history_is_not_passed_over() {
        timeout::begin();
        let sender = Sender { events: vec![event(3, "/a")], reached: Some(EventNumber(8)) };
        assert_eq!(receive(sender).await.unwrap(), (vec![3], EventNumber(3)));
    }

    /// The machine searches for the next event, and the client wants those that were found.
    #[tokio::test(start_paused = true)]
    async fn events_are_returned_during_a_long_search() {
        timeout::begin();
        let sender = Sender { events: vec![event(3, "/a"), event(4, "/a")], reached: None };
        assert_eq!(receive(sender).await.unwrap(), (vec![3, 4], EventNumber(4)));
    }

    /// The machine sends only empty pieces, as signs of life.
    #[tokio::test(start_paused = true)]
    async fn endless_search_times_out() {
        timeout::begin();
        let begun = tokio::time::Instant::now();
        assert!(receive(Sender { events: Vec::new(), reached: None }).await.is_err());
        assert!((SEARCH_TIMEOUT..SEARCH_TIMEOUT + SILENCE).contains(&begun.elapsed()));
    }
}
