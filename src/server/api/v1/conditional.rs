//! Writes with `If-Match` or `If-None-Match`. If one takes effect, its precondition held at its
//! position in the log.
//!
//! | write | `If-Match: *` | `If-None-Match: *` | `If-Match: "x"` |
//! |---|---|---|---|
//! | set | compare-and-swap with the current value | create | 412 |
//! | delete, refresh, compare-and-swap | unchanged: it needs the key | 412 | 412 |
//!
//! In the second row, a missing key is answered 404 as without a precondition (RFC 9110, section
//! 13.2.1).

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, IdempotentCommand, KeyPath, RequestHash, RequestId, TestAndSet, Ttl};
use etcd_machine::operations::{Client, Freshness};
use etcd_projections::Refusal;
use tokio::time::Instant;

use super::precondition::Precondition;
use super::problem::Problem;
use super::write::{Write, Written};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// How often a set is proposed while other clients change the value.
const MAX_ATTEMPTS: usize = 100;

const CONTENDED: &str = "If-Match: the key changed during each attempt; send a new request";

/// Executes the write of a key if its precondition holds.
pub(super) async fn execute(
    client: &Client,
    key: &KeyPath,
    write: Write,
    precondition: Precondition,
) -> Result<Response, Problem> {
    let Write { command, id, timeout } = write;
    client.precheck(&command, timeout).await?;
    let written = match (precondition, command) {
        (
            Precondition::Absent,
            Command::Set { key, value, ttl } | Command::Create { key, value, ttl },
        ) => {
            Write { command: Command::Create { key, value, ttl }, id, timeout }
                .propose(client)
                .await?
        }
        (Precondition::Exists, Command::Set { value, ttl, .. }) => {
            replace(client, key, (value, ttl), id, timeout).await?
        }
        (Precondition::Exists, Command::Create { .. }) => {
            return Err(Problem::invalid("set: If-Match and prevExist cannot be combined"));
        }
        (Precondition::Exists, command) => {
            return Write { command, id, timeout }.execute(client).await;
        }
        (Precondition::Unsatisfiable, Command::Set { .. } | Command::Create { .. }) => {
            return Err(precondition.failed());
        }
        (Precondition::Absent | Precondition::Unsatisfiable, _) => {
            let now = client.read_current(key, Freshness::Linearizable, timeout).await?;
            let exists = now.state.tree().entry(key).is_some();
            let problem = if exists { precondition.failed() } else { Problem::not_found() };
            return Ok(problem.into_response().read_from(&now));
        }
    };
    Ok(written.respond(|refusal| match refusal {
        Refusal::KeyExists(_) | Refusal::KeyNotFound => precondition.failed(),
        refusal => refusal.into(),
    }))
}

/// Sets a key only if it exists. No command does that, so this swaps the current value, and tries
/// again if another write came first.
///
/// The log records a failed swap under its request id. So each attempt has an id of its own, and a
/// repeated request finds the same results one after the other.
async fn replace(
    client: &Client,
    key: &KeyPath,
    (value, ttl): (Arc<str>, Option<Ttl>),
    id: Option<RequestId>,
    timeout: Duration,
) -> Result<Written, Problem> {
    let deadline = Instant::now() + timeout;
    let seconds = ttl.map_or_default(|ttl| ttl.to_string());
    let hash = id.is_some().then(|| RequestHash::of(["replace", key.as_str(), &value, &seconds]));
    let (mut prev_value, since) = {
        let now = client.read_current(key, Freshness::Linearizable, timeout).await?;
        // The log answers for a missing key, too: an earlier request with this id may have succeeded.
        let current = now.state.tree().value(key).map_or_else(|| Arc::clone(&value), Arc::from);
        (current, now.state.position().index)
    };
    for attempt in 0..MAX_ATTEMPTS {
        let swap = TestAndSet { key: key.clone(), prev_value, value: Arc::clone(&value), ttl };
        let mut command = Command::TestAndSet(swap);
        if let Some((id, hash)) = id.as_ref().zip(hash) {
            let id = id_of_attempt(id, attempt);
            command =
                Command::As(IdempotentCommand { id, hash, since, command: Box::new(command) });
        }
        let timeout = deadline.saturating_duration_since(Instant::now());
        let written = Write { command, id: None, timeout }.propose(client).await?;
        let Err(Refusal::TestFailed { found, .. }) = written.result else { return Ok(written) };
        prev_value = Arc::from(&found);
        if Instant::now() >= deadline {
            break;
        }
    }
    Err(Problem::new(ErrorCode::Conflict, CONTENDED))
}

/// Returns the request id of an attempt: the client's own for the first one.
fn id_of_attempt(id: &RequestId, attempt: usize) -> RequestId {
    if attempt == 0 {
        return id.clone();
    }
    let derived = format!("{}-{attempt}", RequestHash::of([id.as_str()]));
    derived.parse().expect("it is short, and has only digits, letters and a hyphen")
}
