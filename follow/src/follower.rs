//! The configuration of a client that follows a cluster, and the resulting stream of events.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use etcd_log::{ClusterId, EventNumber, KeyPath};
use etcd_projections::Event;
use futures_util::stream;
use hyper::header::HeaderValue;
use rustls::ClientConfig;
use tokio_rustls::TlsConnector;
use tokio_stream::Stream;

use crate::addresses::Addresses;
use crate::connection::Access;
use crate::error::{Fault, FollowError};
use crate::following::{Following, OnFault};
use crate::listing::Listing;

/// The default time limit without data. Machines send a heartbeat every 15 seconds.
const SILENCE: Duration = Duration::from_secs(45);

/// The position at which the stream starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// At the first event in history. This fails if that was deleted, or the cluster was restored from a
    /// backup: then use [`Follower::listing_and_events`].
    #[default]
    Beginning,
    /// After this event, which is the last one that the client has processed.
    After(EventNumber),
    /// After the newest event of the first machine that answers.
    Now,
}

/// A client that follows the events of a cluster: by default all keys, from the beginning.
#[derive(Clone)]
pub struct Follower {
    urls: Vec<String>,
    prefix: KeyPath,
    start: Start,
    cluster: Option<ClusterId>,
    tls: Option<Arc<ClientConfig>>,
    authorization: Option<HeaderValue>,
    silence: Duration,
    on_fault: OnFault,
}

/// The stream of events: each event once, in order. It waits for new events and ends after an
/// error. Cancelling a wait loses no event.
pub struct Events {
    events: Pin<Box<dyn Stream<Item = Result<Arc<Event>, FollowError>> + Send>>,
}

impl Follower {
    /// Creates a client for the cluster with these machines. The URLs are those for clients, such
    /// as `http://host:port`. One is enough: the client requests the addresses of the others.
    /// `unix:PATH` is the admin socket of a machine on this computer, which is used alone.
    pub fn new<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Self {
        Self {
            urls: urls.into_iter().map(Into::into).collect(),
            prefix: KeyPath::top(),
            start: Start::default(),
            cluster: None,
            tls: None,
            authorization: None,
            silence: SILENCE,
            on_fault: Arc::new(|_, _| {}),
        }
    }

    /// Follows only this key and the keys below it. The event numbers then have gaps, so missing
    /// events cannot be detected. This holds for `/` too, since clients of etcd v3 write keys such as `foo`.
    pub fn prefix(self, prefix: KeyPath) -> Self {
        Self { prefix, ..self }
    }

    /// Sets the position at which the stream starts.
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// Accepts only this cluster. By default, the first answer determines it. To continue after a
    /// stored event number, store the cluster with it and set it here.
    pub fn cluster(self, cluster: ClusterId) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Uses TLS for machines whose addresses begin with `https://`. Without this, such addresses
    /// are invalid.
    pub fn tls(self, config: Arc<ClientConfig>) -> Self {
        Self { tls: Some(config), ..self }
    }

    /// Authenticates the client with this value of the `Authorization` header, which contains a
    /// password or a token. It is sent to all machines of the cluster.
    pub fn authorization(self, mut shown: HeaderValue) -> Self {
        shown.set_sensitive(true);
        Self { authorization: Some(shown), ..self }
    }

    /// Sets the time without data after which a connection counts as failed. The default is 45
    /// seconds.
    pub fn silence(self, silence: Duration) -> Self {
        Self { silence, ..self }
    }

    /// Sets a callback for faults that do not end the stream, for logging. It gets the URL of the
    /// machine and the fault.
    pub fn on_fault(self, tell: impl Fn(&str, &Fault) + Send + Sync + 'static) -> Self {
        Self { on_fault: Arc::new(tell), ..self }
    }

    /// Returns the stream of events. It connects when it is first polled.
    pub fn events(self) -> Events {
        Events::of(self.following())
    }

    /// Reads the current keys, and returns them with the stream of the events after them. The
    /// [start](Self::start) is ignored.
    ///
    /// After [`FollowError::Gone`] or [`FollowError::OtherCluster`], as when the cluster was restored from a
    /// backup, a client replaces what it has with these keys. It must not [require](Self::cluster) the
    /// former cluster then.
    ///
    /// # Errors
    ///
    /// If an address is invalid, or the machines refuse the request. While they are unreachable, it waits.
    pub async fn listing_and_events(self) -> Result<(Listing, Events), FollowError> {
        let mut following = self.following()?;
        let listing = following.list().await?;
        Ok((listing, Events::of(Ok(following))))
    }

    fn following(self) -> Result<Following, FollowError> {
        Ok(Following {
            addresses: Addresses::new(&self.urls, self.tls.is_some())
                .map_err(FollowError::Address)?,
            access: Access {
                tls: self.tls.map(TlsConnector::from),
                authorization: self.authorization,
            },
            prefix: self.prefix,
            after: match self.start {
                Start::Beginning => Some(EventNumber(0)),
                Start::After(number) => Some(number),
                Start::Now => None,
            },
            cluster: self.cluster,
            silence: self.silence,
            on_fault: self.on_fault,
            stream: None,
            has_opened: false,
            lasting: None,
            said_in: 0,
            all_answered: true,
        })
    }
}

impl Events {
    fn of(following: Result<Following, FollowError>) -> Self {
        let events = stream::unfold(Some(following), |state| async {
            let mut following = match state? {
                Ok(following) => following,
                Err(error) => return Some((Err(error), None)),
            };
            match following.next().await {
                Ok(event) => Some((Ok(event), Some(Ok(following)))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Self { events: Box::pin(events) }
    }
}

impl Stream for Events {
    type Item = Result<Arc<Event>, FollowError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.as_mut().poll_next(context)
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl fmt::Debug for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { urls, prefix, start, cluster, silence, .. } = self;
        f.debug_struct("Follower")
            .field("urls", urls)
            .field("prefix", prefix)
            .field("start", start)
            .field("cluster", cluster)
            .field("silence", silence)
            .finish_non_exhaustive()
    }
}
