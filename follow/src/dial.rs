//! Host names and TCP connections, for all clients of this project and for its machines.
//!
//! ```text
//! name ─▶ lookup, in a thread of its own ─┬─ done ──────────────────▶ addresses ─▶ first ──────────╳
//!                                         └─ slow or failed: the last ones ┘        100 ms ─▶ second ─▶ connected
//! ```
//!
//! * A lookup has no deadline here: with a name server down, it takes many seconds, and then succeeds. It goes on
//!   if its caller gives up, and the next caller gets the result.
//! * Addresses are tried in parallel (RFC 8305), so a filtered one costs a short delay, and not the connection.
//!
//! This module is public only for the program `etcd`, and may change.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// For how long a client that cannot verify its server uses remembered addresses. After that, they may belong to
/// another server.
pub const RECENT: Duration = Duration::from_secs(30);

/// How long a lookup may take before the remembered addresses are used.
const LOOKUP_DELAY: Duration = Duration::from_millis(100);

/// The delay before the next address is tried too: the shortest that RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The maximum number of remembered names, and so of threads for lookups.
const MAX_NAMES: usize = 256;

/// The names of this process.
static NAMES: Names = Names::new(|address| Ok(address.to_socket_addrs()?.collect()));

/// Returns the addresses of `host:port`. If the lookup is slow or fails, those of an earlier one are used, unless
/// they are older than `max_age`.
///
/// # Errors
///
/// If the lookup fails, and there are no such addresses.
pub async fn resolve(address: &str, max_age: Duration) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => NAMES.resolve(address, max_age).await,
    }
}

/// Connects to the first of these addresses that accepts the connection.
///
/// # Errors
///
/// If none does: with the last failure.
pub async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut untried = alternate_families(addresses);
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the host has no address");
    loop {
        attempts.extend(untried.pop_front().map(TcpStream::connect));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(ATTEMPT_DELAY), if !untried.is_empty() => {}
        }
    }
}

/// Orders addresses so that IPv6 and IPv4 take turns, beginning with the family of the first.
fn alternate_families(addresses: &[SocketAddr]) -> VecDeque<SocketAddr> {
    let is_preferred = |address: &SocketAddr| address.is_ipv6() == addresses[0].is_ipv6();
    let mut others = addresses.iter().copied().filter(|address| !is_preferred(address));
    let mut ordered = VecDeque::new();
    for address in addresses.iter().copied().filter(is_preferred) {
        ordered.push_back(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

/// What is known of some names.
struct Names {
    known: Mutex<BTreeMap<String, Name>>,
    /// Asks the operating system. Blocks.
    look_up: fn(&str) -> io::Result<Vec<SocketAddr>>,
}

/// What is known of one name.
#[derive(Clone)]
struct Name {
    /// The result of the last successful lookup, and its time.
    found: Option<(Vec<SocketAddr>, Instant)>,
    /// The start of the last lookup.
    begun: Instant,
    /// Its result; `None` while it runs.
    result: watch::Receiver<Option<io::Result<Vec<SocketAddr>>>>,
}

impl Names {
    const fn new(look_up: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        Self { known: Mutex::new(BTreeMap::new()), look_up }
    }

    async fn resolve(
        &'static self,
        address: &str,
        max_age: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        let mut name = self.begin_lookup(address)?;
        let remembered = name.found.take().filter(|(_, at)| at.elapsed() <= max_age);
        let Some((remembered, _)) = remembered else { return name.looked_up().await };
        match timeout_at(name.begun + LOOKUP_DELAY, name.looked_up()).await {
            Ok(Ok(addresses)) => Ok(addresses),
            Ok(Err(_)) | Err(_) => Ok(remembered),
        }
    }

    /// Begins a lookup, unless one of that name is running. A runtime would wait for a blocking task at its end,
    /// so this uses a thread.
    fn begin_lookup(&'static self, address: &str) -> io::Result<Name> {
        let mut known = self.lock();
        let earlier = known.get(address).cloned();
        match &earlier {
            Some(name) if name.is_running() => return Ok(name.clone()),
            Some(_) => {}
            None => make_room(&mut known)?,
        }

        let (sender, result) = watch::channel(None);
        let key = address.to_owned();
        thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let result = (self.look_up)(&key);
            let mut known = self.lock();
            if let (Ok(addresses), Some(name)) = (&result, known.get_mut(&key)) {
                name.found = Some((addresses.clone(), Instant::now()));
            }
            sender.send_replace(Some(result));
        })?;
        let found = earlier.and_then(|name| name.found);
        let name = Name { found, begun: Instant::now(), result };
        known.insert(address.to_owned(), name.clone());
        Ok(name)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Forgets the name that was not used for the longest time, if there is no room for another.
fn make_room(known: &mut BTreeMap<String, Name>) -> io::Result<()> {
    if known.len() < MAX_NAMES {
        return Ok(());
    }
    let idle = known.iter().filter(|(_, name)| !name.is_running());
    let oldest = idle.min_by_key(|(_, name)| name.begun).map(|(address, _)| address.clone());
    known.remove(&oldest.ok_or_else(|| io::Error::other("too many lookups of host names"))?);
    Ok(())
}

impl Name {
    fn is_running(&self) -> bool {
        self.result.borrow().is_none()
    }

    /// Waits for the result of the last lookup.
    async fn looked_up(&mut self) -> io::Result<Vec<SocketAddr>> {
        let result = self.result.wait_for(Option::is_some).await.map_err(io::Error::other)?;
        match result.as_ref().expect("the wait ends with a result") {
            Ok(addresses) => Ok(addresses.clone()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU16, Ordering};

    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;

    use super::*;

    /// No step of these tests takes nearly as long.
    const LIMIT: Duration = Duration::from_mins(1);

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn block_on(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { timeout(LIMIT, test).await.unwrap() });
    }

    #[test]
    fn slow_lookup_outlives_its_caller_and_then_delays_no_other() {
        static ANSWER: Barrier = Barrier::new(2);
        static LOOKUPS: AtomicU16 = AtomicU16::new(0);
        static SLOW: Names = Names::new(|_| {
            ANSWER.wait();
            Ok(vec![at(LOOKUPS.fetch_add(1, Ordering::Relaxed) + 1)])
        });
        let answer = async || {
            let mut name = SLOW.lock()["a:1"].clone();
            ANSWER.wait();
            name.looked_up().await.unwrap();
        };
        block_on(async {
            for _ in 0..3 {
                assert!(timeout(Duration::ZERO, SLOW.resolve("a:1", LIMIT)).await.is_err());
            }
            answer().await;
            assert_eq!(SLOW.resolve("a:1", LIMIT).await.unwrap(), [at(1)]);

            // The host has moved.
            answer().await;
            assert_eq!(SLOW.resolve("a:1", LIMIT).await.unwrap(), [at(2)]);
        });
    }

    #[test]
    fn failed_lookup_falls_back_only_to_recent_addresses() {
        static LOOKUPS: AtomicU16 = AtomicU16::new(0);
        static FAILING: Names = Names::new(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            0 => Ok(vec![at(1)]),
            _ => Err(io::Error::other("no name server")),
        });
        block_on(async {
            assert_eq!(FAILING.resolve("a:1", LIMIT).await.unwrap(), [at(1)]);
            assert_eq!(FAILING.resolve("a:1", LIMIT).await.unwrap(), [at(1)]);
            let refused = FAILING.resolve("a:1", Duration::ZERO).await.unwrap_err();
            assert_eq!(refused.to_string(), "no name server");
        });
    }

    #[test]
    fn number_of_names_is_bounded() {
        static ANY: Names = Names::new(|_| Ok(vec![at(1)]));
        block_on(async {
            for number in 0..=MAX_NAMES {
                ANY.resolve(&format!("host{number}:1"), LIMIT).await.unwrap();
            }
        });
        assert_eq!(ANY.lock().len(), MAX_NAMES);
    }

    #[test]
    fn silent_address_does_not_hold_up_the_next() {
        block_on(async {
            // Once its backlog is full, a listener drops attempts to connect, as a firewall does.
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(at(0)).unwrap();
            let listener = socket.listen(1).unwrap();
            let silent = listener.local_addr().unwrap();
            let mut backlog = Vec::new();
            while let Ok(stream) = timeout(5 * ATTEMPT_DELAY, TcpStream::connect(silent)).await {
                backlog.push(stream.unwrap());
            }

            let working = TcpListener::bind(at(0)).await.unwrap();
            let address = working.local_addr().unwrap();
            assert_eq!(connect(&[silent, address]).await.unwrap().peer_addr().unwrap(), address);
        });
    }

    #[test]
    fn families_take_turns() {
        let parse = |text: &str| -> Vec<SocketAddr> {
            text.split_whitespace().map(|address| address.parse().unwrap()).collect()
        };
        let ordered = alternate_families(&parse("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4"));
        assert_eq!(ordered, parse("[::1]:1 127.0.0.1:4 [::1]:2 [::1]:3"));
        assert_eq!(alternate_families(&[]), []);
    }
}
