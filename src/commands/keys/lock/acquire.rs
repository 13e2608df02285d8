//! Taking a lock: its lease, its key and its places in the queues, in this order. While another client
//! holds it, nothing of these stays.

use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_follow::{Client, Method, Request, StatusCode};
use etcd_log::{KeyPath, LeaseId};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Claim, Held, Holder, Lock, delete_key, leave_queues, queue, release};
use crate::keys::error::KeyError;
use crate::keys::write::{Condition, put};

/// The longest wait of a single request for the end of another lock. A machine that disappears is
/// noticed after that.
const POLL: Duration = Duration::from_secs(10);

/// How long to wait for the end of another lock before another attempt to create the key.
const ATTEMPT_INTERVAL: Duration = Duration::from_mins(1);

/// The pause after a failed request.
const PAUSE: Duration = Duration::from_secs(1);

/// How often a key is created again that was a directory, but has no queue below it a moment later.
const MAX_DIRECTORY_RETRIES: u32 = 5;

/// Creates the key, and waits while another client has it.
pub(super) async fn acquire<'a>(
    client: &mut Client,
    claim: &'a Claim<'a>,
) -> Result<Held<'a>, KeyError> {
    let lock = claim.lock;
    let deadline = lock.wait.map(|wait| Instant::now() + wait);
    let mut held_by = match try_acquire(client, claim).await? {
        Ok(held) => return Ok(held),
        Err(holder) => holder,
    };
    loop {
        let left = deadline.map(|it| it.saturating_duration_since(Instant::now()));
        if left.is_some_and(|left| left.is_zero()) {
            return Err(KeyError::Locked { key: lock.key.clone(), holder: held_by.name });
        }
        match next_attempt(client, claim, left).await {
            Ok(Ok(held)) => return Ok(held),
            Ok(Err(holder)) => held_by = holder,
            // The machines may be restarting.
            Err(error) if error.is_temporary() => {
                tracing::warn!("{}", ErrorChain(&error));
                sleep(left.map_or(PAUSE, |left| left.min(PAUSE))).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Tries to take the lock. If it is held, waits for an event that removes the holder's key. The events
/// are counted from before the attempt, so that none is missed.
async fn next_attempt<'a>(
    client: &mut Client,
    claim: &'a Claim<'a>,
    left: Option<Duration>,
) -> Result<Result<Held<'a>, Holder>, KeyError> {
    let now = client.send(Request::for_key(Method::HEAD, "/v1/watch", &claim.lock.key)).await?;
    let after = now.header("x-etcd-event").to_owned();
    let held_by = match try_acquire(client, claim).await? {
        Ok(held) => return Ok(Ok(held)),
        Err(holder) => holder,
    };
    let wait = left.map_or(ATTEMPT_INTERVAL, |left| left.min(ATTEMPT_INTERVAL));
    wait_for_removal(client, &held_by.key, after, Instant::now() + wait).await?;
    Ok(Err(held_by))
}

/// Waits for an event that removes the key, after an event number.
async fn wait_for_removal(
    client: &mut Client,
    key: &KeyPath,
    mut after: String,
    by: Instant,
) -> Result<(), KeyError> {
    loop {
        let wait = by.saturating_duration_since(Instant::now()).min(POLL);
        let request = Request::for_key(Method::GET, "/v1/watch", key)
            .query("after", &after)
            .query("action", "delete,expire")
            .query("timeout", format!("{:.3}", wait.as_secs_f64()));
        let response = client.send(request.timeout(wait + Duration::from_secs(5))).await?;
        let is_over = wait.is_zero() || response.status == StatusCode::OK;
        if is_over {
            return Ok(());
        }
        if response.status != StatusCode::NO_CONTENT {
            // For example if the cluster was restored, and has other event numbers.
            sleep(PAUSE).await;
            return Ok(());
        }
        response.header("x-etcd-event").clone_into(&mut after);
    }
}

/// Takes the lock, or returns the client that holds it. Unless it succeeds, nothing of the claim stays.
async fn try_acquire<'a>(
    client: &mut Client,
    claim: &'a Claim<'a>,
) -> Result<Result<Held<'a>, Holder>, KeyError> {
    let (lock, sent, lease) = (claim.lock, Instant::now(), LeaseId::random_positive());
    claim.lease.set(Some(lease));
    if !queue::grant(client, lease, lock.lifetime(), &lock.key).await? {
        claim.lease.set(None);
    }
    let token = match create_key(client, claim).await {
        Ok(Ok(token)) => token,
        Ok(Err(holder)) => {
            leave_queues(client, claim).await;
            return Ok(Err(holder));
        }
        Err(error) => {
            leave_queues(client, claim).await;
            return Err(error);
        }
    };
    let held = Held { claim, token, until: watch::Sender::new(sent + lock.lifetime()) };
    let holder = enter_queues(client, &held).await;
    if !matches!(holder, Ok(None)) {
        release(client, claim).await;
    }
    Ok(holder?.map_or(Ok(held), Err))
}

/// Creates the key, and returns the index of that. Returns the holder if the key exists, or has a queue.
async fn create_key(
    client: &mut Client,
    claim: &Claim<'_>,
) -> Result<Result<u64, Holder>, KeyError> {
    #[derive(Deserialize)]
    struct Created {
        index: u64,
    }
    let (Lock { key, ttl, .. }, mut retries) = (claim.lock, 0);
    loop {
        let value = claim.value.as_bytes().to_vec();
        let response = put(client, key, value, Some(*ttl), &Condition::Absent).await?;
        match response.code() {
            _ if response.is_ok() => {
                return Ok(Ok(serde_json::from_slice::<Created>(&response.body)?.index));
            }
            "key-exists" => match read_holder(client, key).await? {
                // An earlier attempt, whose response was lost, has created it. Its index is unknown.
                Some(name) if name == claim.value => delete_key(client, claim).await,
                Some(name) => return Ok(Err(Holder { key: key.clone(), name })),
                // It has expired meanwhile.
                None => {}
            },
            "not-a-file" if retries < MAX_DIRECTORY_RETRIES => {
                for name in claim.lock.queues() {
                    if let Some(holder) = queue::holder(client, name).await? {
                        return Ok(Err(holder));
                    }
                }
                retries += 1;
            }
            _ => return Err(KeyError::of_response(&response, key)),
        }
    }
}

/// Takes the places in the queues, once the key is created. Returns the holder if one was not empty.
async fn enter_queues(client: &mut Client, held: &Held<'_>) -> Result<Option<Holder>, KeyError> {
    let lock = held.claim.lock;
    let is_late = || *held.until.borrow() - lock.grace() <= Instant::now();
    if let Some(lease) = held.claim.lease.get() {
        for name in lock.queues() {
            match queue::enter(client, (name, lease), &lock.key).await {
                Ok(None) => {}
                Err(_) if is_late() => break,
                entered => return entered,
            }
        }
    }
    // Without another machine, the lock would be lost with the one in use. This takes time from the
    // lock, so it comes before the check.
    client.learn_machines().await;
    if is_late() {
        // The key may have expired before its response arrived, as in an election.
        let why = format!("the response took too long for a lock of {} s", lock.ttl);
        return Err(KeyError::Unavailable(why));
    }
    Ok(None)
}

/// Returns the value of the key; `None` if it does not exist.
async fn read_holder(client: &mut Client, key: &KeyPath) -> Result<Option<String>, KeyError> {
    #[derive(Deserialize)]
    struct Holder {
        #[serde(default)]
        value: String,
    }
    let response = client.send(Request::for_key(Method::GET, "/v1/keys", key)).await?;
    match response.code() {
        _ if response.is_ok() => Ok(Some(serde_json::from_slice::<Holder>(&response.body)?.value)),
        "key-not-found" => Ok(None),
        _ => Err(KeyError::of_response(&response, key)),
    }
}
