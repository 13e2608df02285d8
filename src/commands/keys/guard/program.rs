//! What a guard does: it starts the job, carries out the orders of its holder, and ends the job.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use etcd_base::util::task;
use rustix::io::Errno;
use rustix::process::{Signal, setsid};
use tokio::time::{Instant, sleep_until};

use super::channel::{Channel, Order, Report, Start};
use super::job::Job;
use crate::keys::process::{Signals, status_of};

/// The only argument of a guard.
pub(super) const ARGUMENT: &str = "guard-job";

/// Returns whether a command line is that of a guard.
pub fn is_guard(line: impl Iterator<Item = OsString>) -> bool {
    line.skip(1).eq([ARGUMENT])
}

/// Runs a guard, whose standard input is the channel to its holder.
///
/// # Errors
///
/// If the operating system refuses a timer or signals, or if the standard input is no such channel.
pub fn run_guard() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    task::block_on(&runtime, guard())
}

async fn guard() -> io::Result<()> {
    // A service manager signals all processes at once. The holder passes that on, and may still be killed.
    let _ignored = Signals::receive()?;
    let mut channel = Channel::accept()?;
    let Some(start) = channel.receive::<Start>().await else { return Ok(()) };
    let deadline = start.time_left.map(|time_left| Instant::now() + time_left);

    let report = match Job::start(&start.words) {
        Ok(mut job) => {
            // On a terminal, the guard has kept the process group of the holder, for the command to inherit.
            // Otherwise it has a group of its own already, and this fails.
            let _left = setsid();
            channel.send(&Report::Started(job.identity())).await;
            let kill_at = watch(&mut job, &mut channel, start.grace, deadline).await;
            job.end(kill_at).await;
            Report::Ended { has_survivors: job.exists() }
        }
        Err(error) => {
            let os_error = error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error());
            Report::NotStarted { os_error }
        }
    };
    channel.send(&report).await;

    // The holder may still signal the id of this process.
    while channel.receive::<Order>().await.is_some() {}
    Ok(())
}

/// Carries out orders until the job has to end. Returns when it has to be killed.
///
/// This goes on after the command has exited: the same signal may have killed the command and the holder, but not
/// the rest of the job.
async fn watch(
    job: &mut Job,
    channel: &mut Channel,
    grace: Duration,
    mut deadline: Option<Instant>,
) -> Instant {
    loop {
        tokio::select! {
            biased;
            order = channel.receive::<Order>() => match order {
                Some(Order::Deadline { time_left }) => deadline = Some(Instant::now() + time_left),
                Some(Order::PassOn { signal }) => {
                    job.pass_on(Signal::from_named_raw(signal).expect("the holder has received it"));
                }
                Some(Order::End { grace }) => return Instant::now() + grace,
                None => {
                    let kill_at = Instant::now() + grace;
                    return deadline.unwrap_or(kill_at).min(kill_at);
                }
            },
            status = job.wait() => {
                channel.send(&Report::Exited { status: status_of(status) }).await;
            }
            () = wait_until(deadline) => return Instant::now(),
        }
    }
}

/// Waits until a time; for ever if there is none.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}
