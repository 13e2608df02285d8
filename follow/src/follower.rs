//! The configuration of a client that follows a cluster, and the resulting stream of events.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use etcd_log::{ClusterId, EventNumber, KeyPath};
use etcd_projections::TreeEvent;
use futures_util::stream::BoxStream;
use hyper::header::HeaderValue;
use rustls::ClientConfig;
use tokio_stream::Stream;

use crate::client::Client;
use crate::error::{Fault, FollowError};
use crate::following::Following;
use crate::listing::Listing;
use crate::resuming::{OnFault, Source, resume};

/// The default timeout without data. Machines send a heartbeat every 15 seconds.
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
    /// After the newest event of the first machine that responds.
    Now,
}

/// A client that follows the events of a cluster: by default all keys, from the beginning.
#[derive(Clone)]
pub struct Follower {
    client: Client,
    prefix: KeyPath,
    /// Whether the prefix is any beginning of keys, and not the key of a subtree.
    is_bytes: bool,
    start: Start,
    cluster: Option<ClusterId>,
    silence: Duration,
    on_fault: Option<OnFault>,
}

/// The stream of events: each event once, in order. It waits for new events and ends after an
/// error. Cancelling a wait loses no event.
pub struct Events {
    events: BoxStream<'static, Result<Arc<TreeEvent>, FollowError>>,
}

impl Follower {
    /// Creates a client for the cluster with these machines. The URLs are those for clients, such
    /// as `http://host:port`. One is enough: the client requests the addresses of the others.
    /// `unix:PATH` is the admin socket of a machine on this computer, which is used alone.
    pub fn new<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Self {
        Client::new(urls).into()
    }

    /// Follows only this key and the keys below it. The event numbers then have gaps, so missing
    /// events cannot be detected. This holds for `/` too, since clients of etcd v3 write keys such as `foo`.
    pub fn prefix(self, prefix: KeyPath) -> Self {
        Self { prefix, is_bytes: false, ..self }
    }

    /// Follows only the keys that begin with these bytes, such as `session:`. The event numbers have gaps, as with
    /// [`Self::prefix`].
    pub fn byte_prefix(self, prefix: KeyPath) -> Self {
        Self { is_bytes: !prefix.is_top(), prefix, ..self }
    }

    /// Sets the position at which the stream starts.
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// Accepts only this cluster. By default, the first response determines it. To continue after a
    /// stored event number, store the cluster with it and set it here.
    pub fn cluster(self, cluster: ClusterId) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Uses TLS for machines whose addresses begin with `https://`. Without this, such addresses
    /// are invalid.
    pub fn tls(self, config: Arc<ClientConfig>) -> Self {
        Self { client: self.client.tls(config), ..self }
    }

    /// Authenticates the client with this value of the `Authorization` header, which contains a
    /// password or a token. It is sent to all machines of the cluster.
    pub fn authorization(self, value: HeaderValue) -> Self {
        Self { client: self.client.authorization(value), ..self }
    }

    /// Sets the time without data after which a connection counts as failed. The default is 45
    /// seconds.
    pub fn silence(self, silence: Duration) -> Self {
        Self { silence, ..self }
    }

    /// Sets a callback for faults that do not end the stream, for logging. It gets the URL of the
    /// machine and the fault. Without one, an outage of more than a second is reported once on the standard error.
    pub fn on_fault(self, report: impl Fn(&str, &Fault) + Send + Sync + 'static) -> Self {
        Self { on_fault: Some(Arc::new(report)), ..self }
    }

    /// Returns the stream of events. It connects when it is first polled.
    ///
    /// A value of the past may be erased: check [`Value::is_erased`](etcd_log::Value::is_erased) before you
    /// use it.
    pub fn events(self) -> Events {
        Events { events: resume(self.following(), self.source()) }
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
        let (mut following, mut source) = (self.following(), self.source()?);
        let listing = following.list(&mut source).await?;
        Ok((listing, Events { events: resume(following, Ok(source)) }))
    }

    /// Returns what a stream is read from.
    pub(crate) fn source(self) -> Result<Source, FollowError> {
        Source::new(self.client, self.cluster, self.silence, self.on_fault)
    }

    fn following(&self) -> Following {
        let after = match self.start {
            Start::Beginning => Some(EventNumber(0)),
            Start::After(number) => Some(number),
            Start::Now => None,
        };
        Following::new(self.prefix.clone(), self.is_bytes, after)
    }
}

impl From<Client> for Follower {
    /// Creates a follower with the addresses and the credentials of a client.
    fn from(client: Client) -> Self {
        Self {
            client,
            prefix: KeyPath::top(),
            is_bytes: false,
            start: Start::default(),
            cluster: None,
            silence: SILENCE,
            on_fault: None,
        }
    }
}

impl Stream for Events {
    type Item = Result<Arc<TreeEvent>, FollowError>;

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
        let Self { client, prefix, start, cluster, silence, .. } = self;
        f.debug_struct("Follower")
            .field("urls", &client.urls())
            .field("prefix", prefix)
            .field("start", start)
            .field("cluster", cluster)
            .field("silence", silence)
            .finish_non_exhaustive()
    }
}
