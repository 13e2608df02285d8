//! The route of events: where its stream is opened, and which events are valid.
//!
//! The position advances with each returned event. With a prefix it also advances when a machine
//! reports that there were no matching events up to a number. Each new connection continues from
//! there.

use std::sync::Arc;

use etcd_log::{EventNumber, KeyPath};
use etcd_projections::TreeEvent;
use hyper::Method;
use hyper::header::{ACCEPT, HeaderValue};

use crate::error::{Fault, FollowError};
use crate::line;
use crate::lines::Lines;
use crate::listing::Listing;
use crate::messages::{Message, Messages};
use crate::request::Request;
use crate::resuming::{Route, Source, Step};

/// The events of a prefix, and the position in them.
pub(crate) struct Following {
    prefix: KeyPath,
    /// Whether the prefix is any beginning of keys, and not the key of a subtree.
    is_bytes: bool,
    /// The last event that was returned or skipped; `None` until a machine has reported its newest
    /// event.
    after: Option<EventNumber>,
    /// Whether there was a stream. From then on, the prefix stays the same.
    has_opened: bool,
    messages: Messages,
}

impl Route for Following {
    type Item = Arc<TreeEvent>;

    async fn open(&mut self, source: &mut Source) -> Result<Lines, Fault> {
        if self.after.is_none() {
            self.after = Some(self.newest(source).await?);
        }
        self.open_at(source, "/v1/watch", ("after", &self.last_event().0.to_string())).await
    }

    fn read(&mut self, line: &[u8]) -> Result<Step<Arc<TreeEvent>>, Fault> {
        Ok(match self.messages.read(line)? {
            None => Step::Nothing,
            Some(Message::Comment) => Step::Heartbeat,
            Some(Message::Seen(id)) => self.skip(id).map(|()| Step::Nothing)?,
            Some(Message::Event { id, data }) => Step::Item(Arc::new(self.accept(id, &data)?)),
            Some(Message::Listed(_)) => {
                return Err(Fault::Unreadable("a message has no id".to_owned()));
            }
        })
    }

    fn last_event(&self) -> EventNumber {
        self.after.unwrap_or_default()
    }
}

impl Following {
    pub(crate) fn new(prefix: KeyPath, is_bytes: bool, after: Option<EventNumber>) -> Self {
        Self { prefix, is_bytes, after, has_opened: false, messages: Messages::default() }
    }

    /// Reads the current keys. The next event is the one after them.
    pub(crate) async fn list(&mut self, source: &mut Source) -> Result<Listing, FollowError> {
        loop {
            match self.try_list(source).await {
                Ok(listing) => return Ok(listing),
                Err(fault) => source.fail_over(fault, self.last_event()).await?,
            }
        }
    }

    async fn try_list(&mut self, source: &mut Source) -> Result<Listing, Fault> {
        let mut lines = self.open_at(source, "/v1/keys", ("recursive", "true")).await?;
        let mut keys = Vec::new();
        loop {
            match self.messages.read(&lines.next_of_stream().await?)? {
                Some(Message::Listed(data)) => {
                    let key = serde_json::from_slice(&data);
                    keys.push(key.map_err(|error| Fault::Unreadable(error.to_string()))?);
                }
                // The first message with a number ends the listing.
                Some(Message::Event { id: event, .. }) => {
                    self.after = Some(event);
                    return Ok(Listing { cluster: lines.cluster(), event, keys });
                }
                Some(Message::Seen(_) | Message::Comment) | None => {}
            }
        }
    }

    /// Opens a stream of a route with one more field, for the prefix.
    async fn open_at(
        &mut self,
        source: &mut Source,
        route: &str,
        (name, value): (&str, &str),
    ) -> Result<Lines, Fault> {
        let request = |prefix: &KeyPath| {
            let request = self.request(Method::GET, route, prefix).query("stream", true);
            request.query(name, value).header(ACCEPT, HeaderValue::from_static("text/event-stream"))
        };
        let lines = match source.open(request(&self.prefix)).await {
            // The user may have a permission only for the keys below the root.
            Err(Fault::Refused { status: 403, .. }) if self.follows_all() && !self.has_opened => {
                let lines = source.open(request(&KeyPath::root())).await?;
                self.prefix = KeyPath::root();
                lines
            }
            lines => lines?,
        };
        (self.has_opened, self.messages) = (true, Messages::default());
        Ok(lines)
    }

    fn request(&self, method: Method, route: &str, prefix: &KeyPath) -> Request {
        if self.is_bytes {
            Request::for_prefix(method, route, prefix)
        } else {
            Request::for_key(method, route, prefix)
        }
    }

    /// Requests the number of the newest event.
    async fn newest(&self, source: &mut Source) -> Result<EventNumber, Fault> {
        let prefix = if self.follows_all() { &KeyPath::root() } else { &self.prefix };
        let request = |method| self.request(method, "/v1/watch", prefix).query("timeout", 0);
        match source.send(request(Method::HEAD)).await {
            Ok(response) => {
                let missing = "the response does not say where to continue";
                let number = response.header("x-etcd-event").parse().map(EventNumber);
                number.map_err(|_| Fault::Unreadable(missing.to_owned()))
            }
            // A response to HEAD has no body, so the reason for the refusal takes another request.
            Err(refused @ Fault::Refused { .. }) => {
                Err(source.send(request(Method::GET)).await.err().unwrap_or(refused))
            }
            Err(fault) => Err(fault),
        }
    }

    /// Skips the events up to a number, which do not match the prefix. Without a prefix, no event
    /// may be skipped.
    fn skip(&mut self, id: EventNumber) -> Result<(), Fault> {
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
    fn accept(&mut self, id: EventNumber, data: &[u8]) -> Result<TreeEvent, Fault> {
        let event = line::read(data)?;
        if event.number != id {
            return Err(Fault::Unreadable(format!("event {} was sent as {id}", event.number)));
        }
        let is_requested = if self.is_bytes {
            event.key.as_bytes().starts_with(self.prefix.as_bytes())
        } else {
            self.prefix.covers(&event.key)
        };
        if !is_requested {
            return Err(Fault::Unreadable(format!("{} was not requested", event.key)));
        }
        let expected = self.after.unwrap_or_default().next();
        let follows = if self.follows_all() { id == expected } else { id >= expected };
        if !follows {
            return Err(Fault::OutOfOrder { found: id, expected });
        }
        self.after = Some(id);
        Ok(event)
    }

    /// Returns whether all keys are followed, so that the event numbers have no gaps.
    fn follows_all(&self) -> bool {
        self.prefix.is_top()
    }
}
