//! The client's main loop: connects to a machine, validates the events, and resumes after faults.
//!
//! ```text
//!  connect to a machine, after the last event ─▶ validate each event ─▶ return it
//!        ▲                                             │ fault
//!        └── pause after a complete round ◀── the next machine
//! ```
//!
//! A single machine cannot end the stream while another one is unavailable. That one may return
//! soon, and have the missing events. So the client keeps trying for a while.
//!
//! The position advances with each returned event. With a prefix it also advances when a machine
//! reports that there were no matching events up to a number. Each new connection continues from
//! there.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{ClusterId, EventNumber, KeyPath};
use etcd_projections::Event;
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::addresses::{Addresses, SOCKET_SCHEME, TLS_SCHEME};
use crate::connection::{Access, Answer, Stream};
use crate::error::{Fault, FollowError};
use crate::line;
use crate::listing::Listing;
use crate::messages::Message;

/// The characters that are encoded in a path.
const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The callback for faults. It gets the URL of the machine and the fault.
pub(crate) type OnFault = Arc<dyn Fn(&str, &Fault) + Send + Sync>;

/// The state of a client that follows a cluster.
pub(crate) struct Following {
    pub(crate) prefix: KeyPath,
    pub(crate) addresses: Addresses,
    /// The credentials and the TLS configuration.
    pub(crate) access: Access,
    /// The last event that was returned or skipped; `None` until a machine has reported its newest
    /// event.
    pub(crate) after: Option<EventNumber>,
    /// The cluster, once it is known.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) silence: Duration,
    pub(crate) on_fault: OnFault,
    pub(crate) stream: Option<Stream>,
    /// Whether there was a stream. From then on, the prefix stays the same.
    pub(crate) has_opened: bool,
    /// The last potentially permanent fault in the current round, with the URL of the machine.
    pub(crate) lasting: Option<(String, Fault)>,
    /// The number of consecutive rounds with such a fault.
    pub(crate) said_in: u32,
    /// Whether all machines tried in the current round have answered.
    pub(crate) all_answered: bool,
}

impl Following {
    /// Waits for the next event.
    ///
    /// # Errors
    ///
    /// If no machine can provide it. There are no events after an error.
    pub(crate) async fn next(&mut self) -> Result<Arc<Event>, FollowError> {
        loop {
            match self.try_next().await {
                Ok(event) => return Ok(event),
                Err(fault) => self.go_on_elsewhere(fault).await?,
            }
        }
    }

    /// Reads the current keys. The next event is the one after them.
    ///
    /// # Errors
    ///
    /// If no machine can provide them.
    pub(crate) async fn list(&mut self) -> Result<Listing, FollowError> {
        loop {
            match self.try_list().await {
                Ok(listing) => return Ok(listing),
                Err(fault) => self.go_on_elsewhere(fault).await?,
            }
        }
    }

    async fn try_list(&mut self) -> Result<Listing, Fault> {
        let answer = self.open("/v1/keys", "recursive=true&stream=true").await?;
        let (mut stream, mut keys) = (answer.into_stream(self.silence), Vec::new());
        loop {
            match stream.next().await? {
                Message::Listed(data) => {
                    let key = serde_json::from_slice(&data);
                    keys.push(key.map_err(|error| Fault::Unreadable(error.to_string()))?);
                }
                // The first message with a number ends the listing.
                Message::Event { id: event, .. } => {
                    self.after = Some(event);
                    return Ok(Listing { cluster: self.cluster.unwrap_or_default(), event, keys });
                }
                Message::Seen(_) | Message::Comment => {}
            }
        }
    }

    /// Switches to the next machine after a fault. Fails if the fault is permanent.
    async fn go_on_elsewhere(&mut self, fault: Fault) -> Result<(), FollowError> {
        self.stream = None;
        let current = self.addresses.current();
        let has_scheme = [TLS_SCHEME, SOCKET_SCHEME].iter().any(|it| current.starts_with(it));
        let url = if has_scheme { current.to_owned() } else { format!("http://{current}") };
        (self.on_fault)(&url, &fault);
        if fault.permanent_after().is_some() {
            self.lasting = Some((url, fault));
        } else {
            self.all_answered = false;
        }
        let Some(rounds) = self.addresses.failed() else { return Ok(()) };
        let all_answered = std::mem::replace(&mut self.all_answered, true);
        self.said_in = if self.lasting.is_some() { self.said_in + 1 } else { 0 };
        match self.lasting.take() {
            Some((url, fault)) if fault.is_permanent(self.said_in, all_answered) => {
                Err(fault.into_error(url, self.after.unwrap_or_default()))
            }
            _ => {
                tokio::time::sleep(Addresses::pause(rounds)).await;
                Ok(())
            }
        }
    }

    async fn try_next(&mut self) -> Result<Arc<Event>, Fault> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.stream = Some(self.connect().await?);
                continue;
            };
            match stream.next().await? {
                Message::Comment => self.look_around().await?,
                Message::Listed(_) => {
                    return Err(Fault::Unreadable("a message has no id".to_owned()));
                }
                Message::Seen(id) => self.pass(id)?,
                Message::Event { id, data } => return self.take(id, &data).map(Arc::new),
            }
        }
    }

    /// Opens a stream after the last event.
    async fn connect(&mut self) -> Result<Stream, Fault> {
        if self.after.is_none() {
            self.after = Some(self.newest().await?);
        }
        let after = self.after.unwrap_or_default();
        let answer = self.open("/v1/watch", &format!("stream=true&after={}", after.0)).await?;
        // This machine provides the events, so earlier refusals of other machines are obsolete.
        self.lasting = self.lasting.take().filter(|(_, fault)| fault.permanent_after() > Some(1));
        self.learn_machines().await;
        Ok(answer.into_stream(self.silence))
    }

    /// Opens a stream of a route, for the prefix.
    async fn open(&mut self, route: &str, query: &str) -> Result<Answer, Fault> {
        let mut prefix = self.prefix.clone();
        let mut answer = self.ask(Method::GET, &path_of(route, &prefix, query), true).await?;
        if answer.status() == 403 && self.follows_all() && !self.has_opened {
            // The user may have a right only to the keys below the root.
            prefix = KeyPath::root();
            answer = self.ask(Method::GET, &path_of(route, &prefix, query), true).await?;
        }
        if answer.status() != 200 {
            return Err(refusal(answer).await);
        }
        (self.prefix, self.has_opened) = (prefix, true);
        Ok(answer)
    }

    /// Requests the number of the newest event.
    async fn newest(&mut self) -> Result<EventNumber, Fault> {
        let prefix = if self.follows_all() { &KeyPath::root() } else { &self.prefix };
        let path = path_of("/v1/watch", prefix, "timeout=0");
        let refused = match self.ask(Method::HEAD, &path, false).await {
            Ok(answer) if matches!(answer.status(), 200 | 204) => {
                let silent = "the answer does not say where to continue";
                let number = answer.field("x-etcd-event").map(EventNumber);
                return number.ok_or_else(|| Fault::Unreadable(silent.to_owned()));
            }
            Ok(answer) => refusal(answer).await,
            Err(fault) => fault,
        };
        if !matches!(refused, Fault::Refused { .. }) {
            return Err(refused);
        }
        // An answer to HEAD has no body, so the reason for the refusal takes another request.
        match self.ask(Method::GET, &path, false).await {
            Ok(answer) if answer.status() >= 400 => Err(refusal(answer).await),
            Err(fault @ Fault::Refused { .. }) => Err(fault),
            _ => Err(refused),
        }
    }

    /// Sends a request to the current machine, and checks its cluster.
    async fn ask(&mut self, method: Method, path: &str, streams: bool) -> Result<Answer, Fault> {
        let answer =
            Answer::ask(self.addresses.current(), &self.access, method, path, streams).await?;
        // An overloaded machine may answer without the id of its cluster.
        if answer.status() < 500 {
            let Some(found) = answer.field("x-etcd-cluster-id") else {
                // For example from a port that requires TLS, or from a proxy, which knows no events.
                return Err(match answer.status() {
                    400.. => match refusal(answer).await {
                        Fault::Gone(said) => Fault::Refused { status: 410, said },
                        fault => fault,
                    },
                    _ => Fault::Unreadable("the answer does not name its cluster".to_owned()),
                });
            };
            let expected = *self.cluster.get_or_insert(found);
            if found != expected {
                return Err(Fault::OtherCluster { found, expected });
            }
        }
        Ok(answer)
    }

    /// Updates the list of machines, if the request succeeds.
    async fn learn_machines(&mut self) {
        let Ok(answer) = self.ask(Method::GET, "/v1/machines", false).await else { return };
        let is_good = answer.status() == 200;
        if let Ok(list) = answer.text().await
            && is_good
        {
            self.addresses.learn(&list);
        }
    }

    /// Checks the health of the machine while there are no events, because other machines may be
    /// ahead of it.
    async fn look_around(&mut self) -> Result<(), Fault> {
        let answer = self.ask(Method::GET, "/health", false).await?;
        if answer.status() != 200 {
            return Err(Fault::Unhealthy);
        }
        self.addresses.succeeded();
        self.learn_machines().await;
        Ok(())
    }

    /// Skips the events up to a number, which do not match the prefix. Without a prefix, no event
    /// may be skipped.
    fn pass(&mut self, id: EventNumber) -> Result<(), Fault> {
        let last = self.after.unwrap_or_default();
        if id > last && self.follows_all() {
            let wrong = format!(
                "event {id} was announced as sent, but event {} was not received",
                last.next()
            );
            return Err(Fault::Unreadable(wrong));
        }
        self.after = Some(id.max(last));
        Ok(())
    }

    /// Validates the next event and advances the position.
    fn take(&mut self, id: EventNumber, data: &[u8]) -> Result<Event, Fault> {
        let event = line::read(data)?;
        if event.number != id {
            return Err(Fault::Unreadable(format!("event {} was sent as {id}", event.number)));
        }
        if !self.prefix.covers(&event.key) {
            return Err(Fault::Unreadable(format!("{} was not requested", event.key)));
        }
        let expected = self.after.unwrap_or_default().next();
        let follows = if self.follows_all() { id == expected } else { id >= expected };
        if !follows {
            return Err(Fault::OutOfOrder { found: id, expected });
        }
        self.after = Some(id);
        (self.lasting, self.said_in, self.all_answered) = (None, 0, true);
        self.addresses.succeeded();
        Ok(event)
    }

    /// Returns whether all keys are followed, so that the event numbers have no gaps.
    fn follows_all(&self) -> bool {
        self.prefix.is_top()
    }
}

/// Returns the path and the query of a request about a key.
fn path_of(route: &str, key: &KeyPath, query: &str) -> String {
    let text = utf8_percent_encode(key.as_str(), ENCODED);
    if key.is_clean() {
        format!("{route}{text}?{query}")
    } else {
        format!("{route}/?exact={text}&{query}")
    }
}

/// Returns the fault for an answer with an error status.
async fn refusal(answer: Answer) -> Fault {
    let status = answer.status();
    let said = answer.text().await.unwrap_or_default();
    match status {
        410 => Fault::Gone(said),
        408 | 429 | 500.. => Fault::Unavailable { status, said },
        _ => Fault::Refused { status, said },
    }
}
