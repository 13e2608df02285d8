//! Delays repeated login attempts with wrong passwords.
//!
//! ```text
//! failed attempts   1 2 3 4 5   6    7    8    9    ···  12 and more
//! delay             ─────────  1 s  2 s  4 s  8 s   ···  60 s
//! ```
//!
//! Attempts are counted for each pair of user and address, so that an attacker cannot lock out a
//! user who logs in from elsewhere. Each pair has one attempt at a time, so that the next one sees
//! its result. Each address has a limited number of parallel checks; others from the same address
//! wait. So a client that tries many user names delays only clients of its own network.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use etcd_base::util::network::network;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The number of failed attempts without a delay.
const FREE_ATTEMPTS: u32 = 5;

/// The maximum delay.
const MAX_DELAY: Duration = Duration::from_mins(1);

/// How long failed attempts count.
const LIFE: Duration = Duration::from_mins(10);

/// The maximum number of counted pairs of user and address.
const MAX_ENTRIES: usize = 10_000;

/// The maximum number of parallel password checks for one address.
const PARALLEL_CHECKS: usize = 4;

/// The maximum number of checks that wait for one address. More would time out.
const WAITING: usize = 64;

/// The failed attempts of a user from an address.
#[derive(Clone, Copy, Debug, Default)]
struct FailedAttempts {
    count: u32,
    last: Option<Instant>,
}

type Key = (String, IpAddr);

/// The login attempts by user and address.
#[derive(Debug, Default)]
pub(super) struct LoginThrottle {
    failed: Mutex<HashMap<Key, ThrottleEntry>>,
    /// Limits the parallel password checks for each address.
    checks: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
}

#[derive(Debug)]
struct ThrottleEntry {
    turn: Arc<Turn<FailedAttempts>>,
    used: Instant,
}

/// The permission to make one login attempt.
#[derive(Debug)]
pub(super) struct Attempt(OwnedMutexGuard<FailedAttempts>);

impl LoginThrottle {
    /// Waits until the previous attempt of the user from this address is complete.
    ///
    /// # Errors
    ///
    /// With the remaining delay, if there is one.
    pub(super) async fn begin(&self, user: &str, from: IpAddr) -> Result<Attempt, Duration> {
        let turn = self.turn(user, from);
        let failed = turn.lock_owned().await;
        match failed.wait() {
            Duration::ZERO => Ok(Attempt(failed)),
            wait => Err(wait),
        }
    }

    /// Waits until the address may check another password.
    ///
    /// # Errors
    ///
    /// With a delay, if too many checks wait already.
    pub(super) async fn admit_check(&self, from: IpAddr) -> Result<OwnedSemaphorePermit, Duration> {
        let busy = Duration::from_secs(1);
        let checks = {
            let mut all = self.checks.lock().unwrap_or_else(PoisonError::into_inner);
            // A semaphore that is in use has other references.
            all.retain(|_, checks| Arc::strong_count(checks) > 1);
            let checks = all.entry(network(from));
            Arc::clone(checks.or_insert_with(|| Arc::new(Semaphore::new(PARALLEL_CHECKS))))
        };
        if Arc::strong_count(&checks) > 1 + PARALLEL_CHECKS + WAITING {
            return Err(busy);
        }
        checks.acquire_owned().await.map_err(|_| busy)
    }

    fn turn(&self, user: &str, from: IpAddr) -> Arc<Turn<FailedAttempts>> {
        let now = Instant::now();
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (user.to_owned(), network(from));
        if failed.len() >= MAX_ENTRIES && !failed.contains_key(&key) {
            evict_half(&mut failed);
        }
        let entry =
            failed.entry(key).or_insert_with(|| ThrottleEntry { turn: Arc::default(), used: now });
        entry.used = now;
        Arc::clone(&entry.turn)
    }
}

/// Removes the half of the entries with the fewest failed attempts, the oldest of these first. So
/// an attacker cannot reset a count by trying many user names.
fn evict_half(failed: &mut HashMap<Key, ThrottleEntry>) {
    let weight = |entry: &ThrottleEntry| {
        // An entry with an attempt in progress is kept.
        let count = entry.turn.try_lock().map_or(u32::MAX, |failed| failed.counted());
        (count, entry.used)
    };
    let mut weights: Vec<_> = failed.values().map(weight).collect();
    let middle = weights.len() / 2;
    let middle = *weights.select_nth_unstable(middle).1;
    failed.retain(|_, entry| weight(entry) > middle);
}

impl FailedAttempts {
    /// Returns the number of failed attempts that still count.
    fn counted(&self) -> u32 {
        if self.last.is_some_and(|last| last.elapsed() < LIFE) { self.count } else { 0 }
    }

    /// Returns the delay until the next attempt.
    fn wait(&self) -> Duration {
        let Some(over) = self.counted().checked_sub(FREE_ATTEMPTS + 1) else {
            return Duration::ZERO;
        };
        let wait = Duration::from_secs(1 << over.min(16)).min(MAX_DELAY);
        wait.saturating_sub(self.last.map_or(wait, |last| last.elapsed()))
    }
}

impl Attempt {
    /// Records a wrong password.
    pub(super) fn record_failure(mut self) {
        let count = self.0.counted().saturating_add(1);
        *self.0 = FailedAttempts { count, last: Some(Instant::now()) };
    }

    /// Records a correct password, which resets the count.
    pub(super) fn record_success(mut self) {
        *self.0 = FailedAttempts::default();
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use etcd_base::util::timeout;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[tokio::test(start_paused = true)]
    async fn password_guesses_are_throttled_from_the_sixth_on() {
        timeout::begin();
        let login_throttle = LoginThrottle::default();
        let mut waits = Vec::new();
        for _ in 0..14 {
            match login_throttle.begin("alice", HERE).await {
                Ok(attempt) => attempt.record_failure(),
                Err(wait) => {
                    waits.push(wait.as_secs());
                    tokio::time::advance(wait).await;
                    login_throttle.begin("alice", HERE).await.unwrap().record_failure();
                }
            }
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
        // Other users are not delayed, nor is the same user from another address.
        assert!(login_throttle.begin("bob", HERE).await.is_ok());
        assert!(
            login_throttle.begin("alice", IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))).await.is_ok()
        );
        // Failed attempts expire, and a successful login resets them.
        tokio::time::advance(LIFE).await;
        login_throttle.begin("alice", HERE).await.unwrap().record_failure();
        login_throttle.begin("alice", HERE).await.unwrap().record_success();
        assert!(login_throttle.begin("alice", HERE).await.is_ok());
    }

    /// Invented user names evict each other, and not entries with many failed attempts.
    #[tokio::test(start_paused = true)]
    async fn number_of_entries_is_limited() {
        timeout::begin();
        let login_throttle = LoginThrottle::default();
        for _ in 0..6 {
            login_throttle.begin("alice", HERE).await.unwrap().record_failure();
        }
        for number in 0..2 * MAX_ENTRIES {
            drop(login_throttle.begin(&number.to_string(), HERE).await);
        }
        assert!(login_throttle.failed.lock().unwrap().len() <= MAX_ENTRIES);
        assert!(login_throttle.begin("alice", HERE).await.is_err(), "the delay remains");
    }

    #[tokio::test]
    async fn parallel_checks_are_limited_per_address() {
        timeout::begin();
        let login_throttle = LoginThrottle::default();
        let elsewhere = "2001:db8::1".parse().unwrap();
        let mut running = Vec::new();
        for _ in 0..PARALLEL_CHECKS {
            running.push(login_throttle.admit_check(HERE).await.unwrap());
        }
        let waiting = tokio::time::timeout(Duration::ZERO, login_throttle.admit_check(HERE)).await;
        assert!(waiting.is_err(), "further checks of the address wait");
        assert!(login_throttle.admit_check(elsewhere).await.is_ok());
        running.pop();
        assert!(login_throttle.admit_check(HERE).await.is_ok());
        assert_eq!(network("2001:db8::1:2".parse().unwrap()), network(elsewhere));
        assert_ne!(network("2001:db8:0:1::1".parse().unwrap()), network(elsewhere));
    }
}
