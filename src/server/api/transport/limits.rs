//! Optional limits on the connections and requests of each client.
//!
//! There are no defaults, since reasonable values depend on the deployment. The limits that protect
//! the machine under any load are elsewhere: connections (`transport::connection_budget`), memory for
//! bodies (`transport::body`), and the queue of writes (`reads_and_writes::proposer`).

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::network::network;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::UserName;
use tokio::time::Instant;

use super::full_flag::FullFlag;

/// The number of tracked clients from which inactive ones are removed.
const TRACKED_CLIENTS: usize = 10_000;

const SECOND: Duration = Duration::from_secs(1);

/// The limits of each client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The maximum number of connections from one address; `None` for no limit.
    pub connections: Option<NonZeroUsize>,
    /// The maximum number of requests per second of one user, or from one address without a user.
    pub requests: Option<NonZeroU32>,
}

/// Counts the connections from each address. Clones share the counts.
#[derive(Clone, Debug)]
pub(in crate::api) struct AddressLimits {
    max: Option<NonZeroUsize>,
    from: Arc<Mutex<HashMap<IpAddr, AddressConnections>>>,
}

/// The connections from one address.
#[derive(Debug, Default)]
struct AddressConnections {
    count: usize,
    /// Whether the address has reached its limit.
    full_flag: FullFlag,
}

/// An address has reached its limit of connections.
#[derive(Debug)]
pub(in crate::api) struct TooMany;

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub(in crate::api) struct CountedConnection {
    address: IpAddr,
    all: AddressLimits,
    /// Set while the address is at its limit.
    pub(in crate::api) full_flag: FullFlag,
}

impl AddressLimits {
    pub(in crate::api) fn new(max: Option<NonZeroUsize>) -> Self {
        Self { max, from: Arc::default() }
    }

    /// Counts a connection. Returns `None` if there is no limit.
    ///
    /// # Errors
    ///
    /// If the address has reached its limit.
    pub(in crate::api) fn admit(
        &self,
        address: impl FnOnce() -> Option<IpAddr>,
    ) -> Result<Option<Arc<CountedConnection>>, TooMany> {
        // A client that has already disconnected has no address.
        self.max.and_then(|_| address()).map_or(Ok(None), |address| self.admit_address(address))
    }

    /// As [`Self::admit`], for a client whose address is known.
    pub(in crate::api) fn admit_address(
        &self,
        address: IpAddr,
    ) -> Result<Option<Arc<CountedConnection>>, TooMany> {
        self.max.map(|max| self.count(max, network(address))).transpose()
    }

    fn count(&self, max: NonZeroUsize, address: IpAddr) -> Result<Arc<CountedConnection>, TooMany> {
        let mut from = lock(&self.from);
        let AddressConnections { count, full_flag } = from.entry(address).or_default();
        if *count >= max.get() {
            return Err(TooMany);
        }
        *count += 1;
        full_flag.set(*count == max.get());
        Ok(Arc::new(CountedConnection { address, all: self.clone(), full_flag: full_flag.clone() }))
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let mut from = lock(&self.all.from);
        if let Some(connections) = from.get_mut(&self.address) {
            connections.count -= 1;
            connections.full_flag.set(false);
            if connections.count == 0 {
                from.remove(&self.address);
            }
        }
    }
}

/// The unit to which a rate limit applies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::api) enum RateKey {
    /// A user, from any address.
    User(UserName),
    /// An address, for requests without a user.
    Address(IpAddr),
}

/// A rate limit for each client: a token bucket that holds the requests of one second.
#[derive(Debug)]
pub(in crate::api) struct RequestRates {
    /// The time in which one token is refilled.
    interval: Duration,
    /// When the bucket of each client is full again. One that is missing is full.
    full: Mutex<HashMap<RateKey, Instant>>,
    last_cleanup: RateLimit,
}

impl RequestRates {
    /// Allows this many requests per second, and as many in a burst.
    pub(in crate::api) fn new(max: NonZeroU32) -> Self {
        let last_cleanup = RateLimit::every(SECOND);
        Self { interval: SECOND / max.get(), full: Mutex::default(), last_cleanup }
    }

    /// Counts a request.
    ///
    /// # Errors
    ///
    /// With the time to wait, if the limit is exceeded.
    pub(in crate::api) fn count(&self, key: &RateKey) -> Result<(), Duration> {
        let now = Instant::now();
        let mut all = lock(&self.full);
        // This visits all entries, so it is done at most once a second.
        if all.len() > TRACKED_CLIENTS && self.last_cleanup.is_due() {
            all.retain(|_, full| *full > now);
        }
        let full = all.get(key).map_or(now, |full| now.max(*full)) + self.interval;
        let early = full.saturating_duration_since(now + SECOND);
        if !early.is_zero() {
            return Err(early);
        }
        all.insert(key.clone(), full);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use etcd_base::util::timeout;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn each_address_has_its_own_limit() {
        let (two, address_limits) = (NonZeroUsize::new(2).unwrap(), AddressLimits::new(None));
        let one = address_limits.count(two, HERE).unwrap();
        let other = address_limits.count(two, HERE).unwrap();
        assert!(address_limits.count(two, HERE).is_err() && other.full_flag.is_full());
        assert!(address_limits.count(two, THERE).is_ok_and(|there| !there.full_flag.is_full()));
        drop(one);
        assert!(!other.full_flag.is_full());
        assert!(address_limits.count(two, HERE).is_ok());
        assert_eq!(
            address_limits.from.lock().unwrap().len(),
            1,
            "addresses without connections are removed"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn exceeded_rate_returns_time_to_wait() {
        timeout::begin();
        let rates = RequestRates::new(NonZeroU32::new(2).unwrap());
        let alice = RateKey::User("alice".parse().unwrap());
        assert_eq!([rates.count(&alice), rates.count(&alice)], [Ok(()); 2]);
        assert_eq!(rates.count(&alice), Err(Duration::from_millis(500)));
        assert_eq!(rates.count(&RateKey::Address(HERE)), Ok(()));
    }
}
