//! The first request of a run. A wrong address, API or password ends the run here, with a message
//! instead of thousands of failures.

use std::sync::Arc;

use etcd_follow::{Client, ClientError, Response};

use super::api::{self, CONDITION_FAILED, LOCK, Operation, Requests};
use super::counters::Fault;
use super::plan::{Api, Plan, Workload};
use crate::keys::KeyError;

/// How much longer than the run the lease of locks in etcd 3 lives, in seconds.
const LEASE_SPARE: u64 = 60;

/// Checks that a machine accepts the requests of a run. Returns the lease for locks; only etcd 3 has
/// one.
pub(super) async fn check(plan: &Arc<Plan>) -> Result<u64, KeyError> {
    let mut client = plan.client.clone();
    let first =
        if plan.reads() && plan.has_keys { Operation::Get(0) } else { Operation::Put(0, None) };
    let mut checked = Err(KeyError::Unavailable("no address".to_owned()));
    for _ in plan.client.urls() {
        checked = match plan.workload {
            Workload::Lock => check_lock(plan, &mut client).await,
            _ => accepted(plan, &mut client, first).await.map(|_| 0),
        };
        if !checked.as_ref().is_err_and(KeyError::is_temporary) {
            break;
        }
        client.switch_machine();
    }
    checked
}

/// Takes the lock and releases it. The run would wait in vain for a lock of another client.
async fn check_lock(plan: &Arc<Plan>, client: &mut Client) -> Result<u64, KeyError> {
    let lease = if plan.api == Api::V3 {
        let seconds = plan.duration.as_secs() + LEASE_SPARE;
        let (_, response) = accepted(plan, client, Operation::Grant { seconds }).await?;
        api::lease(&response.body)
    } else {
        0
    };
    let (status, _) = accepted(plan, client, Operation::Acquire { lease }).await?;
    if status == CONDITION_FAILED {
        let (key, holder) = (plan.prefix.child(LOCK), "another client".to_owned());
        return Err(KeyError::Locked { key, holder });
    }
    accepted(plan, client, Operation::Release).await?;
    Ok(lease)
}

/// Sends a request, and returns the response with its status, as [`api::status`] defines it. A
/// response that is an error ends the run.
async fn accepted(
    plan: &Arc<Plan>,
    client: &mut Client,
    operation: Operation,
) -> Result<(u16, Response), KeyError> {
    let url = client.url().to_owned();
    if let Err(fault) = client.connect().await {
        return Err(ClientError::Unreachable { url, source: fault.into_cause() }.into());
    }
    let sent = client.send_once(&Requests::new(plan, 0).build(operation)).await;
    let failed =
        |fault| KeyError::Unavailable(format!("{url}: {}", Fault::of_connection(&url, &fault)));
    let response = sent.map_err(failed)?;
    let status = api::status(operation, plan.api, &response);
    match status {
        200..300 | CONDITION_FAILED => Ok((status, response)),
        404 if matches!(operation, Operation::Get(_)) => {
            let why = format!("{url} has no keys of an earlier run: leave out --no-fill");
            Err(KeyError::Refused(why))
        }
        404 | 405 => {
            let why = format!("{url} has another API: choose it with --api v1, v2 or v3");
            Err(KeyError::Refused(why))
        }
        status => {
            let Fault { kind, why } = Fault::refusal(status, &response);
            Err((&Fault { kind, why: format!("{why}, from {url}") }).into())
        }
    }
}
