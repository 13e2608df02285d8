//! The guard of a job: a second process that ends the job if its holder cannot.
//!
//! ```text
//! holder ── pipe: the job, then each new deadline ──▶ guard
//!   │                                                   ├─ the pipe closes: the holder was killed ─▶ TERM, KILL
//!   └─▶ job                                             └─ the deadline passes: the holder is stopped ─▶ KILL
//! ```
//!
//! The guard has a process group of its own, so a signal for the group of the holder does not reach it. A holder
//! that has seen the end of its job kills the guard before the pipe closes.
//!
//! *Limit*: a job survives if both processes are killed.

use std::ffi::OsString;
use std::io::{self, BufRead as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::process::{Job, Signals};
use crate::util::os::own_program;
use crate::util::task;

/// The only argument of a guard.
const ARGUMENT: &str = "guard-job";

/// What a holder tells its guard, as a line of JSON. Each order replaces the one before.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Order {
    job: Job,
    /// The time between TERM and KILL.
    grace: Duration,
    /// The time from now by which the job must have ended; `None` if it may run as long as its holder exists.
    left: Option<Duration>,
}

/// The holder's end of a guard. Dropping it ends the guard, and not the job.
#[derive(Debug)]
pub(super) struct Guard {
    process: Child,
    grace: Duration,
}

impl Guard {
    /// Starts a guard. Do so before the job, which must not run without one.
    pub(super) fn start(grace: Duration) -> io::Result<Self> {
        let mut command = Command::new(own_program()?);
        command.arg0("etcd").arg(ARGUMENT).process_group(0);
        // It must keep no pipe of the holder open.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { process: command.spawn()?, grace })
    }

    /// Lets the guard watch a job, and kill it at a deadline unless a later call moves that.
    pub(super) fn watch(&mut self, job: Job, deadline: Option<Instant>) {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let order = Order { job, grace: self.grace, left };
        let line = serde_json::to_string(&order).expect("an order is plain data") + "\n";
        let pipe = self.process.stdin.as_mut().expect("the guard was started with a pipe");
        // If the guard was killed, the holder still ends the job itself.
        let _sent = pipe.write_all(line.as_bytes());
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let _killed = self.process.kill();
        let _reaped = self.process.wait();
    }
}

/// Returns whether a command line is that of a guard.
pub fn is_guard(line: impl Iterator<Item = OsString>) -> bool {
    line.skip(1).eq([ARGUMENT])
}

/// Runs a guard, which reads its orders from standard input.
///
/// # Errors
///
/// If the operating system refuses a timer or signals.
pub fn run_guard() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    task::block_on(&runtime, guard())
}

async fn guard() -> io::Result<()> {
    // A service manager signals all processes at once. The holder passes that on, and may still be killed.
    let _ignored = Signals::receive()?;
    let mut orders = read_orders();
    let Some(mut order) = orders.recv().await else { return Ok(()) };
    loop {
        let received = Instant::now();
        let left = order.left.unwrap_or(Duration::MAX);
        tokio::select! {
            biased;
            next = orders.recv() => {
                let Some(next) = next else {
                    let grace = order.grace.min(left.saturating_sub(received.elapsed()));
                    order.job.end(Instant::now() + grace, || {}).await;
                    return Ok(());
                };
                order = next;
            }
            () = sleep(left) => {
                order.job.signal_all(Signal::KILL);
                return Ok(());
            }
        }
    }
}

fn read_orders() -> mpsc::Receiver<Order> {
    let (sender, orders) = mpsc::channel(1);
    thread::spawn(move || {
        let lines = io::stdin().lock().lines().map_while(Result::ok);
        let mut orders = lines.map_while(|line| serde_json::from_str(&line).ok());
        orders.try_for_each(|order| sender.blocking_send(order)).is_ok()
    });
    orders
}
