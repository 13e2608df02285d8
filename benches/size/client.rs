//! A client of etcd v3 over gRPC, with only the fields that the benchmark needs.

use std::convert::Infallible;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::HeaderMap;
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;

/// The number of requests in progress during a load.
const CONCURRENT: usize = 64;

type Frames = BoxStream<'static, Result<Frame<Bytes>, Infallible>>;
type Pair = (String, Vec<u8>);

/// The request of a range. That of a deletion has the same first fields.
#[derive(Clone, Message)]
pub(crate) struct Query {
    #[prost(bytes, tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub(crate) end: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) limit: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) revision: u64,
    #[prost(bool, tag = "7")]
    pub(crate) serializable: bool,
}

impl Query {
    pub(crate) fn key(key: &str) -> Self {
        Self { key: key.into(), ..Self::default() }
    }

    pub(crate) fn prefix(prefix: &str) -> Self {
        let mut end = Vec::from(prefix);
        *end.last_mut().unwrap() += 1;
        Self { end, ..Self::key(prefix) }
    }
}

#[derive(Message)]
struct Header {
    #[prost(uint64, tag = "3")]
    revision: u64,
    #[prost(uint64, tag = "4")]
    term: u64,
}

#[derive(Message)]
struct Key {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
}

#[derive(Message)]
pub(crate) struct Page {
    #[prost(message, required, tag = "1")]
    header: Header,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<Key>,
    #[prost(bool, tag = "3")]
    more: bool,
}

/// The response to a put or a transaction.
#[derive(Message)]
struct Written {
    #[prost(message, required, tag = "1")]
    header: Header,
}

#[derive(Message)]
pub(crate) struct Changed {
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
}

#[derive(Message)]
pub(crate) struct Event {
    #[prost(message, required, tag = "2")]
    pub(crate) key: Changed,
}

#[derive(Message)]
pub(crate) struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    pub(crate) canceled: bool,
    #[prost(message, repeated, tag = "11")]
    pub(crate) events: Vec<Event>,
}

#[derive(Message)]
struct Grant {
    #[prost(uint64, tag = "1")]
    seconds: u64,
    #[prost(uint64, tag = "2")]
    id: u64,
}

#[derive(Message)]
struct Leases {
    #[prost(message, repeated, tag = "2")]
    leases: Vec<()>,
}

/// The responses of a call. Dropping them ends it.
pub(crate) struct Responses {
    body: Incoming,
    received: BytesMut,
}

impl Responses {
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, String> {
        loop {
            let length = self.received.get(1..5).map(|mut length| 5 + length.get_u32() as usize);
            if let Some(length) = length.filter(|length| *length <= self.received.len()) {
                return Ok(Some(M::decode(&self.received.split_to(length)[5..]).unwrap()));
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            match frame.map_err(|error| error.to_string())?.into_data() {
                Ok(data) => self.received.extend_from_slice(&data),
                Err(trailers) => check(trailers.trailers_ref().unwrap())?,
            }
        }
    }
}

fn check(headers: &HeaderMap) -> Result<(), String> {
    match headers.get("grpc-status") {
        Some(status) if status != "0" => Err(format!("{:?}", headers["grpc-message"])),
        _ => Ok(()),
    }
}

/// Returns a message whose only field is another one.
fn nested(tag: u8, message: &[u8]) -> Vec<u8> {
    let mut head = vec![tag << 3 | 2];
    prost::encode_length_delimiter(message.len(), &mut head).unwrap();
    [&head, message].concat()
}

/// A `WatchCreateRequest`.
#[derive(Message)]
struct CreateWatch {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    end: Vec<u8>,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

fn frames(messages: Vec<Vec<u8>>) -> Frames {
    let frame = |message| Ok(Frame::data(framed(|out| out.extend(message)).into()));
    stream::iter(messages).map(frame).boxed()
}

/// A connection.
pub(crate) struct Client {
    url: String,
    sender: SendRequest<StreamBody<Frames>>,
}

impl Client {
    /// Connects; `None` if the server does not serve keys yet.
    pub(crate) async fn connect(url: &str) -> Option<Self> {
        let socket =
            tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.ok()?;
        socket.set_nodelay(true).unwrap();
        let (sender, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(socket)).await.ok()?;
        tokio::spawn(connection);
        let client = Self { url: url.to_owned(), sender };
        let served = client.range(Query { serializable: true, ..Query::key("/none") }).await;
        served.is_ok().then_some(client)
    }

    async fn open(&self, method: &str, requests: Frames) -> Result<Responses, String> {
        let request = hyper::Request::post(format!("{}/etcdserverpb.{method}", self.url));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let response =
            self.sender.clone().send_request(request.body(StreamBody::new(requests)).unwrap());
        let response = response.await.map_err(|error| error.to_string())?;
        check(response.headers())?;
        Ok(Responses { body: response.into_body(), received: BytesMut::new() })
    }

    async fn call<M: Message + Default>(
        &self,
        method: &str,
        request: Vec<u8>,
    ) -> Result<M, String> {
        let mut responses = self.open(method, frames(vec![request])).await?;
        let response = responses.next().await?;
        // A stream that is dropped before its end is reset.
        responses.next::<()>().await?;
        response.ok_or_else(|| "no response".to_owned())
    }

    /// Writes one key with a put, or several with a transaction. Returns the revision.
    pub(crate) async fn put(&self, pairs: Vec<Pair>) -> Result<u64, String> {
        let put = |(key, value): &Pair| [nested(1, key.as_ref()), nested(2, value)].concat();
        let (method, request) = match &pairs[..] {
            [pair] => ("KV/Put", put(pair)),
            all => {
                ("KV/Txn", all.iter().flat_map(|pair| nested(2, &nested(2, &put(pair)))).collect())
            }
        };
        Ok(self.call::<Written>(method, request).await?.header.revision)
    }

    /// Sends many writes. Those that are refused under load are sent again.
    pub(crate) async fn put_all(&self, count: u64, pairs: impl Fn(u64) -> Vec<Pair>) {
        let put = async |number| {
            for attempt in 0.. {
                let Err(error) = self.put(pairs(number)).await else { return };
                assert!(attempt < 100, "{error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        stream::iter(0..count).for_each_concurrent(CONCURRENT, put).await;
    }

    /// Grants so many leases, with the ids from 1 on.
    pub(crate) async fn grant_all(&self, count: u64, seconds: u64) {
        let grant = async |id| {
            self.call::<()>("Lease/LeaseGrant", Grant { seconds, id }.encode_to_vec())
                .await
                .unwrap();
        };
        stream::iter(1..=count).for_each_concurrent(CONCURRENT, grant).await;
    }

    /// Lists the leases, and returns their number.
    pub(crate) async fn leases(&self) -> Result<usize, String> {
        Ok(self.call::<Leases>("Lease/LeaseLeases", Vec::new()).await?.leases.len())
    }

    pub(crate) async fn range(&self, query: Query) -> Result<Page, String> {
        self.call("KV/Range", query.encode_to_vec()).await
    }

    pub(crate) async fn revision(&self) -> u64 {
        self.range(Query::key("/none")).await.unwrap().header.revision
    }

    pub(crate) async fn term(&self) -> u64 {
        self.range(Query::key("/none")).await.unwrap().header.term
    }

    /// Waits until this member has what a range needs.
    pub(crate) async fn until_readable(&self, query: &Query) {
        while self.range(Query { serializable: true, ..query.clone() }).await.is_err() {
            assert!(!self.sender.is_closed(), "the server has closed the connection");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Reads all pages at the revision of the first one, as Kubernetes does.
    pub(crate) async fn list(&self, mut query: Query) -> Result<(), String> {
        loop {
            let page = self.range(query.clone()).await?;
            let Some(last) = page.keys.last().filter(|_| page.more) else { return Ok(()) };
            query.key = [&last.key[..], b"\0"].concat();
            if query.revision == 0 {
                query.revision = page.header.revision;
            }
        }
    }

    pub(crate) async fn delete(&self, query: Query) -> Result<(), String> {
        self.call("KV/DeleteRange", query.encode_to_vec()).await
    }

    /// Creates watches on one stream, and waits for this many events.
    pub(crate) async fn watch(
        &self,
        queries: impl Iterator<Item = Query>,
        mut events: usize,
    ) -> Result<Option<Responses>, String> {
        let create = |Query { key, end, revision, .. }| {
            nested(1, &CreateWatch { key, end, revision }.encode_to_vec())
        };
        let requests: Vec<_> = queries.map(create).collect();
        let mut watches = requests.len();
        if watches == 0 {
            return Ok(None);
        }
        let requests = frames(requests).chain(stream::pending()).boxed();
        let mut responses = self.open("Watch/Watch", requests).await?;
        while watches + events > 0 {
            let response = responses.next::<WatchResponse>().await?;
            let response = response.filter(|it| !it.canceled).ok_or("a watch has ended")?;
            watches -= usize::from(response.created);
            events = events.saturating_sub(response.events.len());
        }
        Ok(Some(responses))
    }

    /// Receives a snapshot, and discards it.
    pub(crate) async fn snapshot(&self) {
        let responses = self.open("Maintenance/Snapshot", frames(vec![Vec::new()])).await;
        let mut responses = responses.unwrap();
        while responses.next::<()>().await.unwrap().is_some() {}
    }
}

/// Returns a message with the frame of gRPC.
fn framed(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut message = Vec::new();
    encode(&mut message);
    [&[0][..], &(u32::try_from(message.len()).unwrap()).to_be_bytes(), &message].concat()
}
