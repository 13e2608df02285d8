//! Health checks for load balancers, process supervisors and operators.
//!
//! | path | 200 means | used by |
//! |---|---|---|
//! | `/health` | linearizable reads and writes work | operators, load balancers |
//! | `/readyz` | every named check passes | load balancers, rolling restarts |
//! | `/livez` | the process responds | supervisors, which restart it otherwise |

use std::borrow::Cow;
use std::fmt::Write as _;
use std::time::Duration;

use hyper::Request;

use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;
use crate::node::Client;

/// The checks of `/readyz`.
const CHECKS: [&str; 6] = [
    "linearizable_read",
    "non_learner",
    "disk_room",
    "disk_writes",
    "archive_intact",
    "events_stored",
];

/// The reason why a new cluster does not serve clients.
pub(in crate::api) const NEW_CLUSTER: &str =
    "This Cluster Is New: A Majority Of Its Machines Has Not Joined Yet";

/// The default timeout. Probes are frequent, and most give up after a second.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);

/// Reports whether clients can rely on the machine.
pub(super) async fn health<B>(client: &Client, request: &Request<B>) -> Result<Response, Problem> {
    let max_wait = timeout(&Fields::of_query(request))?;
    if !client.has_working_disk() {
        return Err(not_ready("Disk Stalled: A Write Has Not Finished"));
    }
    if !client.has_room() {
        return Err(not_ready("Disk Nearly Full: Writes Are Refused"));
    }
    client.until_readable(max_wait).await?;
    if !client.has_vote() {
        return Err(not_ready("This Machine Has No Vote Yet"));
    }
    if client.is_founding() {
        return Err(not_ready(NEW_CLUSTER));
    }
    Ok(Response::json(br#"{"health":"true"}"#.to_vec()))
}

fn not_ready(why: &'static str) -> Problem {
    Problem::unavailable(ErrorCode::NotReady, why)
}

/// Responds as long as the process responds. A missing majority, a full disk or an exceeded quota
/// is no reason for a restart, which would not help.
pub(in crate::api) fn live() -> Response {
    Response::text("ok")
}

/// Reports which checks pass. Excluded ones do not count.
pub(super) async fn ready<B>(client: &Client, request: &Request<B>) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    fields.allow_names(&["exclude", "verbose", "timeout"])?;
    let (excluded, max_wait) = (fields.text("exclude")?.unwrap_or_default(), timeout(&fields)?);
    if let Some(other) = excluded.split(',').find(|name| !name.is_empty() && !CHECKS.contains(name))
    {
        return Err(Problem::unknown("Exclude: Unknown Check", other));
    }
    let (mut lines, mut is_ready) = (String::new(), true);
    for name in CHECKS {
        if excluded.split(',').any(|excluded| excluded == name) {
            writeln!(lines, "[+]{name} excluded").expect("writing to a string cannot fail");
            continue;
        }
        let failure = check(client, name, max_wait).await;
        is_ready &= failure.is_none();
        let written = match failure {
            None => writeln!(lines, "[+]{name} ok"),
            Some(why) => writeln!(lines, "[-]{name} failed: {why}"),
        };
        written.expect("writing to a string cannot fail");
    }
    Ok(match (is_ready, fields.verbose()?) {
        (true, false) => Response::text("ok"),
        (true, true) => Response::lines(lines + "ok\n"),
        (false, _) => Response::error_lines(ErrorCode::NotReady, lines + "not ready\n"),
    })
}

/// Returns why a check fails; `None` if it passes.
async fn check(client: &Client, name: &str, timeout: Duration) -> Option<Cow<'static, str>> {
    let (passes, why) = match name {
        "linearizable_read" => (
            client.until_readable(timeout).await.is_ok(),
            "no linearizable read in time: no leader or no majority",
        ),
        "non_learner" if client.is_founding() => {
            (false, "new cluster: a majority of its machines has not joined yet")
        }
        "non_learner" => (client.has_vote(), "learner: this machine has no vote yet"),
        "disk_room" => (client.has_room(), "disk nearly full: writes are refused"),
        "disk_writes" => (client.has_working_disk(), "disk stalled: a write has not finished"),
        "events_stored" => (client.stores_events(), "the event store cannot be opened or written"),
        _ => {
            let damaged = client.damaged_file()?;
            return Some(format!("sealed file damaged: {damaged}").into());
        }
    };
    (!passes).then_some(why.into())
}

/// Returns the timeout. It is bounded, since the request may occupy a reserve slot.
fn timeout(fields: &Fields) -> Result<Duration, Problem> {
    Ok(fields.timeout()?.unwrap_or(PROBE_TIMEOUT).min(REQUEST_TIMEOUT))
}
