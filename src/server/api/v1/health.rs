//! Health checks for load balancers, process supervisors and operators.
//!
//! | path | 200 means | used by |
//! |---|---|---|
//! | `/health` | linearizable reads and writes work | operators, load balancers |
//! | `/readyz` | every named check passes | load balancers, rolling restarts |
//! | `/livez` | the process responds | supervisors, which restart it otherwise |
//!
//! They take the parameters and the names of checks that etcd takes, so that its probes work unchanged.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::time::Duration;

use etcd_base::health::{Code, FullDisk};
use etcd_machine::operations::{Client, Unavailable};
use hyper::Request;

use super::form::decode;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// The checks of `/readyz`.
const CHECKS: [&str; 6] = [
    "linearizable_read",
    "non_learner",
    "disk_room",
    "disk_writes",
    "archive_intact",
    "events_stored",
];

/// The check that has another name in etcd, and that name.
const ARCHIVE_INTACT: (&str, &str) = ("archive_intact", "data_corruption");

/// The check of etcd that passes whenever a machine serves.
const SERIALIZABLE_READ: &str = "serializable_read";

/// The reason why a new cluster does not serve clients.
pub(in crate::api) const NEW_CLUSTER: &str =
    "this cluster is new: a majority of its machines has not joined yet";

/// The default timeout. Probes are frequent, and most give up after a second.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);

/// A request to `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Probe {
    Live,
    /// All checks, or only one.
    Ready(Option<&'static str>),
}

/// Returns the probe of a path.
pub(in crate::api) fn probe(path: &str) -> Option<Probe> {
    match path {
        "/livez" | "/livez/serializable_read" => Some(Probe::Live),
        "/readyz" => Some(Probe::Ready(None)),
        _ => Some(Probe::Ready(Some(check_named(path.strip_prefix("/readyz/")?)?))),
    }
}

/// Returns the check that has a name here or in etcd.
fn check_named(name: &str) -> Option<&'static str> {
    let name = if name == ARCHIVE_INTACT.1 { ARCHIVE_INTACT.0 } else { name };
    CHECKS.into_iter().chain([SERIALIZABLE_READ]).find(|check| *check == name)
}

/// Returns the names in `exclude=`, which may be repeated, and a list.
fn exclusions<B>(request: &Request<B>) -> Vec<String> {
    let fields = request.uri().query().unwrap_or_default().split('&');
    let lists = fields.filter_map(|field| field.strip_prefix("exclude="));
    let lists = lists.map(|list| String::from_utf8_lossy(&decode(list.as_bytes())).into_owned());
    lists.flat_map(|list| list.split(',').map(str::to_owned).collect::<Vec<_>>()).collect()
}

/// Reports whether clients can rely on the machine. With `serializable=true`, other machines do not count.
pub(super) async fn health<B>(client: &Client, request: &Request<B>) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    let max_wait = timeout(&fields)?;
    let is_local = fields.text("serializable")?.is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let needs_space = !exclusions(request).iter().any(|alarm| alarm == "NOSPACE");
    let checked = check_health(client, (is_local, needs_space), max_wait).await;
    client.counters().health.asked(checked.is_ok());
    checked.map(|()| Response::json(br#"{"health":"true"}"#.to_vec()))
}

async fn check_health(
    client: &Client,
    (is_local, needs_space): (bool, bool),
    max_wait: Duration,
) -> Result<(), Problem> {
    if client.has_lost_files() {
        return Err(Problem::from(Unavailable::LostFiles).with_condition(Code::FilesVanished));
    }
    if !client.has_working_disk() {
        return Err(
            not_ready("disk stalled: a write has not finished").with_condition(Code::DiskStalled)
        );
    }
    if needs_space && let Some(full_disk) = client.full_disk() {
        let problem = match full_disk {
            FullDisk::RefusesWrites => not_ready("disk nearly full: writes are refused"),
            FullDisk::ForwardsWrites => {
                not_ready("disk nearly full: this machine stops once its log has no space")
            }
            FullDisk::CannotCatchUp => Problem::from(Unavailable::NoSpace),
        };
        return Err(problem.with_condition(Code::DiskFull));
    }
    if !is_local {
        client.until_readable(max_wait).await?;
        if client.lacks_vote() {
            return Err(not_ready("this machine has no vote yet"));
        }
        if client.is_founding() {
            return Err(not_ready(NEW_CLUSTER).with_condition(Code::NewCluster));
        }
    }
    // Last, since `etcd-follow` stays with a machine that has only this fault. `/readyz` passes: a load
    // balancer has to forward the deletions.
    if needs_space && client.is_at_data_limit() {
        return Err(not_ready("data limit reached: writes that add data are refused")
            .with_condition(Code::DataLimitReached));
    }
    Ok(())
}

fn not_ready(why: &'static str) -> Problem {
    Problem::unavailable(ErrorCode::NotReady, why)
}

/// Responds as long as the process responds. A missing majority, a full disk or an exceeded quota
/// is no reason for a restart, which would not help.
pub(in crate::api) fn live() -> Response {
    Response::text("ok")
}

/// As [`live`], on a machine that has started.
pub(super) fn counted_live(client: &Client) -> Response {
    client.counters().health.checked("livez", SERIALIZABLE_READ, true);
    live()
}

/// Reports whether one check passes, or all. Excluded ones do not count. As in etcd, a probe may exclude
/// checks that do not exist.
pub(super) async fn ready<B>(
    client: &Client,
    request: &Request<B>,
    only: Option<&'static str>,
) -> Result<Response, Problem> {
    let fields = Fields::of_query(request);
    fields.allow_names(&["exclude", "verbose", "timeout"])?;
    let (excluded, max_wait) = (exclusions(request), timeout(&fields)?);
    let (mut lines, mut is_ready) = (String::new(), true);
    for &name in if only.is_some() { only.as_slice() } else { &CHECKS } {
        if only.is_none() && excluded.iter().any(|excluded| check_named(excluded) == Some(name)) {
            writeln!(lines, "[+]{name} excluded").expect("writing to a string cannot fail");
            continue;
        }
        let failure = check(client, name, max_wait).await;
        let in_etcd = if name == ARCHIVE_INTACT.0 { ARCHIVE_INTACT.1 } else { name };
        client.counters().health.checked("readyz", in_etcd, failure.is_none());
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
        "linearizable_read" => match client.until_readable(timeout).await {
            Ok(()) => return None,
            Err(Unavailable::NoSpace) => (false, "no linearizable read: no disk space to catch up"),
            Err(_) => (false, "no linearizable read in time: no leader or no majority"),
        },
        "non_learner" if client.is_founding() => {
            (false, "new cluster: a majority of its machines has not joined yet")
        }
        "non_learner" => (!client.lacks_vote(), "learner: this machine has no vote yet"),
        SERIALIZABLE_READ => return None,
        "disk_room" => (false, client.full_disk()?.text()),
        "disk_writes" if client.has_lost_files() => {
            (false, "files have vanished: writes are refused")
        }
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
