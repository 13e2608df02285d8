//! A client of etcd v3 over gRPC, for the benchmarks.

use std::convert::Infallible;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use etcd_base::v3_messages::{
    DeleteRangeRequest, HeaderResponse, LeaseGrantRequest, LeaseLeasesResponse, PutRequest,
    RangeRequest, RangeResponse, Request, ResponseHeader, TxnRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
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

/// The keys of a read, a deletion or a watch.
#[derive(Clone, Default)]
pub(crate) struct Query {
    pub(crate) key: Vec<u8>,
    pub(crate) end: Vec<u8>,
    pub(crate) limit: u64,
    pub(crate) revision: u64,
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

/// Returns the revision of a response.
fn revision_in(header: Option<ResponseHeader>) -> u64 {
    header.unwrap().revision.cast_unsigned()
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
                return Ok(Some(
                    M::decode(self.received.split_to(length).freeze().slice(5..)).unwrap(),
                ));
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
        request: &impl Message,
    ) -> Result<M, String> {
        let mut responses = self.open(method, frames(vec![request.encode_to_vec()])).await?;
        let response = responses.next().await?;
        // A stream that is dropped before its end is reset.
        responses.next::<()>().await?;
        response.ok_or_else(|| "no response".to_owned())
    }

    /// Writes one key with a put, or several with a transaction. Returns the revision.
    pub(crate) async fn put(&self, pairs: Vec<Pair>) -> Result<u64, String> {
        let put = |(key, value): Pair| PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        let puts: Vec<_> = pairs.into_iter().map(put).collect();
        let response: HeaderResponse = if let [put] = &puts[..] {
            self.call("KV/Put", put).await?
        } else {
            let success = puts.into_iter().map(|put| Request::Put(put).into()).collect();
            self.call("KV/Txn", &TxnRequest { success, ..TxnRequest::default() }).await?
        };
        Ok(revision_in(response.header))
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
        let grant = async |id: u64| {
            let request = LeaseGrantRequest { ttl: seconds.cast_signed(), id: id.cast_signed() };
            self.call::<()>("Lease/LeaseGrant", &request).await.unwrap();
        };
        stream::iter(1..=count).for_each_concurrent(CONCURRENT, grant).await;
    }

    /// Lists the leases, and returns their number.
    pub(crate) async fn leases(&self) -> Result<usize, String> {
        Ok(self.call::<LeaseLeasesResponse>("Lease/LeaseLeases", &()).await?.leases.len())
    }

    pub(crate) async fn range(&self, query: Query) -> Result<RangeResponse, String> {
        let request = RangeRequest {
            key: query.key,
            range_end: query.end,
            limit: query.limit.cast_signed(),
            revision: query.revision.cast_signed(),
            serializable: query.serializable,
            ..RangeRequest::default()
        };
        self.call("KV/Range", &request).await
    }

    pub(crate) async fn revision(&self) -> u64 {
        revision_in(self.range(Query::key("/none")).await.unwrap().header)
    }

    pub(crate) async fn term(&self) -> u64 {
        self.range(Query::key("/none")).await.unwrap().header.unwrap().raft_term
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
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
            query.key = [&last.key[..], b"\0"].concat();
            if query.revision == 0 {
                query.revision = revision_in(page.header);
            }
        }
    }

    pub(crate) async fn delete(&self, query: Query) -> Result<(), String> {
        let request = DeleteRangeRequest { key: query.key, range_end: query.end, prev_kv: false };
        self.call("KV/DeleteRange", &request).await
    }

    /// Creates watches on one stream, and waits for this many events.
    pub(crate) async fn watch(
        &self,
        queries: impl Iterator<Item = Query>,
        mut events: usize,
    ) -> Result<Option<Responses>, String> {
        let create = |Query { key, end, revision, .. }| {
            let create = WatchCreateRequest {
                key,
                range_end: end,
                start_revision: revision.cast_signed(),
                ..WatchCreateRequest::default()
            };
            WatchRequest::from(create).encode_to_vec()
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
