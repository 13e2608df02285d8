//! Servers without a store, as references: hyper alone, and hyper in front of a bare log.
//!
//! ```text
//! clients ─▶ hyper ─▶ one thread: collects what waits ─▶ okaywal, one entry and one sync a batch
//!                                          │                      │
//!                                          └─▶ two replicas ──────┴─▶ answers all, once one of the
//!                                              (in a cluster)         replicas has synced it, too
//! ```
//!
//! All responses have the same body. Requests with an empty body are reads: they are not written,
//! but the leader of a cluster waits until a replica has responded, as a linearizable read has to.
//! A replica asks the leader once for all reads that wait. There are no elections, no retries, and
//! no limits.

use std::convert::Infallible;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use okaywal::{Configuration, LogVoid, WriteAheadLog};
use tokio::sync::oneshot;

/// The body of all responses.
const BODY: &[u8] = &[b'x'; 256];

/// The size of a segment in bytes, as in the log of etcd.
const SEGMENT_BYTES: u32 = 8 << 20;

/// A request that waits for its batch.
struct Waiting {
    /// The bytes to write; none for a read.
    body: Bytes,
    done: oneshot::Sender<()>,
}

/// Starts hyper alone, and returns its URL.
pub(crate) fn start_hyper() -> String {
    serve(None)
}

/// Starts hyper in front of a log in this directory, and returns its URL.
pub(crate) fn start_with_log(dir: &Path) -> String {
    start_leader(dir, &[])
}

/// Starts three servers that replicate. Returns the URLs of the leader and of one replica.
/// `link` returns the address at which the leader reaches an address.
pub(crate) fn start_three(dir: &Path, link: impl Fn(String) -> String) -> [String; 2] {
    let replicas = ["replica1", "replica2"].map(|name| link(start_replica(&dir.join(name))));
    let leader = start_leader(&dir.join("leader"), &replicas);
    let (sender, waiting) = mpsc::channel();
    let asked = leader.clone();
    thread::spawn(move || ask_leader(&waiting, &asked));
    [leader, serve(Some(sender))]
}

/// Starts a server that writes and replicates, and returns its URL.
fn start_leader(dir: &Path, replicas: &[String]) -> String {
    let log = Log::open(dir);
    let replicas = Replicas::connect(replicas);
    let (sender, waiting) = mpsc::channel();
    thread::spawn(move || write_batches(&waiting, &log, replicas));
    serve(Some(sender))
}

/// Takes all requests that wait, blocking until there is one. Returns `None` at the end.
fn next_batch(waiting: &Receiver<Waiting>) -> Option<Vec<Waiting>> {
    let first = waiting.recv().ok()?;
    Some(std::iter::once(first).chain(waiting.try_iter()).collect())
}

fn write_batches(waiting: &Receiver<Waiting>, log: &Log, mut replicas: Replicas) {
    while let Some(batch) = next_batch(waiting) {
        let bytes: Vec<u8> = batch.iter().flat_map(|request| &request.body).copied().collect();
        replicas.send(&bytes);
        log.append(&bytes);
        replicas.wait_for_one();
        acknowledge(batch);
    }
}

/// Serves reads after one request to the leader for each batch.
fn ask_leader(waiting: &Receiver<Waiting>, leader: &str) {
    let agent = ureq::agent();
    while let Some(batch) = next_batch(waiting) {
        drop(agent.get(leader).call().unwrap().body_mut().read_to_vec().unwrap());
        acknowledge(batch);
    }
}

fn acknowledge(batch: Vec<Waiting>) {
    for request in batch {
        // At the end of a measurement, clients disconnect before their response.
        let _responded = request.done.send(());
    }
}

/// The log of one server.
struct Log(WriteAheadLog);

impl Log {
    fn open(dir: &Path) -> Self {
        let configuration = Configuration::default_for(dir)
            .preallocate_bytes(SEGMENT_BYTES)
            .checkpoint_after_bytes(u64::from(SEGMENT_BYTES / 16 * 15));
        Self(configuration.open(LogVoid).unwrap())
    }

    /// Writes and syncs a batch as one entry.
    fn append(&self, bytes: &[u8]) {
        if !bytes.is_empty() {
            let mut entry = self.0.begin_entry().unwrap();
            entry.write_chunk(bytes).unwrap();
            entry.commit().unwrap();
        }
    }
}

/// The connections of a leader to its replicas.
struct Replicas {
    streams: Vec<TcpStream>,
    /// The number of batches that a replica has confirmed.
    confirmed: Receiver<u64>,
    sent: u64,
}

impl Replicas {
    fn connect(addresses: &[String]) -> Self {
        let (sender, confirmed) = mpsc::channel();
        let streams = addresses.iter().map(|address| {
            let stream = TcpStream::connect(address).unwrap();
            stream.set_nodelay(true).unwrap();
            let (sender, mut responses) = (sender.clone(), stream.try_clone().unwrap());
            thread::spawn(move || {
                let mut number = 0;
                while responses.read_exact(&mut [0]).is_ok() && sender.send(number + 1).is_ok() {
                    number += 1;
                }
            });
            stream
        });
        Self { streams: streams.collect(), confirmed, sent: 0 }
    }

    fn send(&mut self, bytes: &[u8]) {
        let length = u32::try_from(bytes.len()).unwrap().to_le_bytes();
        let frame = [&length, bytes].concat();
        self.streams.iter_mut().for_each(|stream| stream.write_all(&frame).unwrap());
        self.sent += 1;
    }

    /// Waits until one replica has confirmed the last batch: with the leader, that is a majority.
    fn wait_for_one(&self) {
        while !self.streams.is_empty() && self.confirmed.recv().unwrap() < self.sent {}
    }
}

/// Starts a replica, and returns its address for the leader.
fn start_replica(dir: &Path) -> String {
    let (log, listener) = (Log::open(dir), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let (mut leader, _) = listener.accept().unwrap();
        leader.set_nodelay(true).unwrap();
        let mut length = [0; 4];
        while leader.read_exact(&mut length).is_ok() {
            let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
            leader.read_exact(&mut bytes).unwrap();
            log.append(&bytes);
            leader.write_all(&[1]).unwrap();
        }
    });
    address
}

/// Starts hyper, and returns its URL. Each request waits for its batch, if there is a channel.
fn serve(batches: Option<Sender<Waiting>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    listener.set_nonblocking(true).unwrap();
    thread::spawn(move || {
        // As many threads as etcd uses.
        let workers = thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(workers).enable_all().build().unwrap();
        runtime.block_on(async { tokio::spawn(accept(listener, batches)).await.unwrap() });
    });
    format!("http://{address}")
}

async fn accept(listener: TcpListener, batches: Option<Sender<Waiting>>) {
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        stream.set_nodelay(true).unwrap();
        let batches = batches.clone();
        let service = service_fn(move |request| respond(request, batches.clone()));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    request: Request<Incoming>,
    batches: Option<Sender<Waiting>>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    if let Some(batches) = batches
        && let Ok(body) = request.into_body().collect().await
    {
        let (done, responded) = oneshot::channel();
        batches.send(Waiting { body: body.to_bytes(), done }).unwrap();
        responded.await.unwrap();
    }
    Ok(Response::new(Full::new(Bytes::from_static(BODY))))
}
