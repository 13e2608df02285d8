//! Notifies systemd when the machine is ready, and that it is alive.
//!
//! ```text
//! a linearizable read succeeds, or a minute passes ─▶ READY=1 ─▶ WATCHDOG=1 … ─▶ STOPPING=1
//! ```
//!
//! A machine that waits for others, to join their cluster or for a majority, counts as started
//! after a minute. Otherwise systemd would stop it, and units that start other machines after it
//! would never run. Without `NOTIFY_SOCKET`, nothing is sent.

use std::time::Duration;

use etcd_cluster::authentication::Principal;
use etcd_machine::operations::Unavailable;
use sd_notify::NotifyState;
use tokio::time::Instant;

use crate::api::{Stage, Startup};

/// The time after which a machine counts as started, even if it does not serve yet.
const MAX_START_TIME: Duration = Duration::from_mins(1);

/// The timeout of the check whether the machine serves.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval of the checks, unless the watchdog needs a shorter one.
const INTERVAL: Duration = Duration::from_secs(5);

/// Notifies the service manager from the beginning of the start until the machine stops.
pub(super) async fn notify(startup: Startup) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    // A check and a pause together take at most half of the watchdog timeout, so that one may be
    // late.
    let interval =
        sd_notify::watchdog_enabled().map_or(INTERVAL, |timeout| INTERVAL.min(timeout / 4));
    report_status(&startup, interval, send).await;
}

async fn report_status(startup: &Startup, interval: Duration, send: impl Fn(NotifyState<'_>)) {
    let (begun, mut shutdown) = (Instant::now(), startup.shutdown());
    let (mut stages, mut is_started, mut reported) = (startup.stages(), false, None);
    loop {
        let stage = stages.borrow_and_update().clone();
        let status = status(&stage, PROBE_TIMEOUT.min(interval)).await;
        if !is_started && (status == SERVES || begun.elapsed() >= MAX_START_TIME) {
            is_started = true;
            send(NotifyState::Ready);
        }
        if reported.replace(status) != Some(status) {
            send(NotifyState::Status(status));
        }
        // The watchdog is only active after the start.
        if is_started {
            send(NotifyState::Watchdog);
        }
        tokio::select! {
            () = tokio::time::sleep(if is_started { interval } else { PROBE_TIMEOUT.min(interval) }) => {}
            Ok(()) = stages.changed() => {}
            () = shutdown.begun() => return send(NotifyState::Stopping),
        }
    }
}

/// The status of a machine that serves.
const SERVES: &str = "serving clients";

/// Returns the status of a machine. The check whether it serves has a timeout.
async fn status(stage: &Stage, timeout: Duration) -> &'static str {
    match stage {
        Stage::Recovering => "reading its log",
        Stage::Joining => "waiting for a cluster to join",
        Stage::CatchingUp(node) if node.is_founding() => "waiting for a majority of the machines",
        Stage::CatchingUp(node) | Stage::Serving(node) => {
            match node.client(Principal::Owner).until_readable(timeout).await {
                Ok(()) => SERVES,
                Err(Unavailable::NoSpace) => "waiting for disk space",
                Err(_) => "waiting for a majority of the machines",
            }
        }
    }
}

fn send(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::debug!("cannot notify the service manager: {error}");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use etcd_base::util::timeout;

    use super::*;

    /// Runs in paused time.
    #[tokio::test(start_paused = true)]
    async fn joining_machine_counts_as_started_after_a_minute() {
        timeout::begin();
        let (startup, reported) = (Startup::default(), Arc::new(Mutex::new(Vec::new())));
        startup.reach(Stage::Joining);
        let begun = Instant::now();
        let reporting = tokio::spawn({
            let (startup, reported) = (startup.clone(), Arc::clone(&reported));
            async move {
                let send = |state: NotifyState<'_>| {
                    reported.lock().unwrap().push((begun.elapsed(), state.to_string()));
                };
                report_status(&startup, INTERVAL, send).await;
            }
        });
        tokio::time::sleep(MAX_START_TIME + 3 * INTERVAL).await;
        startup.close();
        reporting.await.unwrap();
        let reported = reported.lock().unwrap();
        let states: Vec<_> = reported.iter().map(|(_, state)| state.as_str()).collect();
        assert_eq!(states[..3], ["STATUS=waiting for a cluster to join", "READY=1", "WATCHDOG=1"]);
        assert!(
            reported[1].0 >= MAX_START_TIME && reported[1].0 < MAX_START_TIME + INTERVAL,
            "{reported:?}"
        );
        assert!(states[3..].iter().filter(|state| **state == "WATCHDOG=1").count() >= 2);
        assert_eq!(states.last(), Some(&"STOPPING=1"));
    }
}
