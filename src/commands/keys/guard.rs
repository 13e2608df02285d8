//! The guard of a job: a second process that starts the command, and ends it with all its descendants.
//!
//! ```text
//! holder ◀── channel ──▶ guard ─▶ command ─▶ its descendants
//!                          ├─ the holder orders it
//!                          ├─ the channel closes: the holder was killed     ─▶ TERM, and then KILL
//!                          └─ the deadline passes: the holder is stopped
//! ```
//!
//! The guard has no other child, and adopts each process of the job whose parent ends. So the job is exactly the
//! descendants of the guard, whatever their process groups and sessions. The holder could not take that role: it
//! may be killed, and may have inherited child processes from a shell.
//!
//! The guard is not in the process group of the holder, so a signal for that group does not reach it. A holder that
//! has seen its command exit kills the guard before the channel closes. What the command has left running then stays.
//! But if a signal has asked the holder to end, it first orders the end of the job, as it does when its lock is lost.
//!
//! This file is the holder's side, and `program` is the guard's.
//!
//! # Limits
//!
//! * If the guard is killed, the holder kills the command and its descendants, but cannot find orphans. A job
//!   survives if both processes are killed.
//! * A process of another user cannot be signalled.
//! * macOS has no adoption, so a process survives there if it is an orphan before the job is ended.
//! * Without `/proc`, only the command is signalled, with its process group if it has one of its own.

mod channel;
mod job;
mod program;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, timeout_at};

use self::channel::{Channel, Order, Report, Start};
use self::job::Identity;
use self::program::ARGUMENT;
pub use self::program::{is_guard, run_guard};
use etcd_base::util::os::own_program;

use super::error::KeyError;
use super::process::{Signals, spawn};
use crate::flags::store::Inherited;

/// A command for a guard to run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guarded<'a> {
    /// The program and its arguments.
    pub(super) words: &'a [OsString],
    /// Its variables for the store.
    pub(super) store: &'a Inherited,
    /// Its additional variables.
    pub(super) variables: &'a [(&'a str, &'a str)],
    /// The time between TERM and KILL if the holder is killed.
    pub(super) grace: Duration,
    /// When the job is killed, unless that is moved; `None` if it may run as long as its holder exists.
    pub(super) deadline: Option<Instant>,
}

/// How a job has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    /// The command has exited with this status, as shells report it.
    Exited(u8),
    /// The guard has ended the job.
    Ended,
}

/// The holder's end of a guard. Dropping it ends the guard, and not the job, so wait for an [`Outcome`] first.
#[derive(Debug)]
pub(super) struct Guard {
    process: Child,
    channel: Channel,
    /// The process of the command, if it can be recognised.
    command: Option<Identity>,
    /// Whether a signal that asks to end was passed on.
    is_asked_to_end: bool,
}

impl Guard {
    /// Starts a guard, and waits until it has started a command.
    pub(super) async fn start(guarded: Guarded<'_>) -> Result<Self, KeyError> {
        let mut guard =
            Self::start_process(guarded.store, guarded.variables).map_err(KeyError::Guard)?;
        // As arguments, the words would let `pkill -f` take the guard for the command.
        let start = Start {
            words: guarded.words.to_vec(),
            grace: guarded.grace,
            time_left: guarded.deadline.map(time_until),
        };
        guard.channel.send(&start).await;

        match guard.channel.receive::<Report>().await {
            Some(Report::Started(command)) => {
                guard.command = command;
                Ok(guard)
            }
            Some(Report::NotStarted { os_error }) => {
                let program = guarded.words.first().cloned().unwrap_or_default();
                let command = program.to_string_lossy().into_owned();
                Err(KeyError::Command { command, source: io::Error::from_raw_os_error(os_error) })
            }
            _ => Err(KeyError::Guard(io::Error::other("it has exited"))),
        }
    }

    /// Moves the time at which the guard kills the job.
    pub(super) async fn move_deadline(&mut self, deadline: Instant) {
        self.send(Order::Deadline { time_left: time_until(deadline) }).await;
    }

    /// Passes a signal on that the holder has received.
    pub(super) async fn pass_on(&mut self, signal: Signal) {
        self.is_asked_to_end |=
            matches!(signal, Signal::TERM | Signal::INT | Signal::QUIT | Signal::HUP);
        self.send(Order::PassOn { signal: signal.as_raw() }).await;
    }

    /// Returns, after the command has exited, whether a signal has asked the job to end. Nothing of it may then
    /// outlast the command.
    pub(super) async fn is_asked_to_end(&mut self, signals: &mut Signals) -> bool {
        // A terminal signals the holder and the command at once. But the runtime reports a signal only when it next
        // waits, which may be after the report of the exit.
        let soon = Instant::now() + Duration::from_millis(1);
        while let Ok(signal) = timeout_at(soon, signals.next()).await {
            self.pass_on(signal).await;
        }
        self.is_asked_to_end
    }

    /// Ends the command and its descendants: with TERM, and at this time with KILL.
    pub(super) async fn end(&mut self, kill_at: Instant) -> Result<(), KeyError> {
        self.send(Order::End { grace: time_until(kill_at) }).await;
        // The command may have exited just before the order arrived.
        while let Outcome::Exited(_) = self.wait().await? {}
        Ok(())
    }

    /// Waits until the command has exited, or the guard has ended the job. Cancelling this call loses nothing.
    pub(super) async fn wait(&mut self) -> Result<Outcome, KeyError> {
        match self.channel.receive::<Report>().await {
            Some(Report::Exited { status }) => Ok(Outcome::Exited(status)),
            Some(Report::Ended { has_survivors }) => {
                if has_survivors {
                    tracing::warn!(
                        "cannot end all processes of the command; some may belong to another user"
                    );
                }
                Ok(Outcome::Ended)
            }
            _ => {
                if let Some(command) = &self.command {
                    command.kill_with_descendants();
                }
                Err(KeyError::GuardKilled)
            }
        }
    }

    fn start_process(store: &Inherited, variables: &[(&str, &str)]) -> io::Result<Self> {
        let (channel, other_end) = Channel::open()?;
        let mut command = Command::new(own_program()?);
        command.arg0("etcd").arg(ARGUMENT).envs(variables.iter().copied()).stdin(other_end);
        store.pass_to(&mut command);
        let (process, _) = spawn(&mut command)?;
        Ok(Self { process, channel, command: None, is_asked_to_end: false })
    }

    async fn send(&mut self, order: Order) {
        // A guard that was stopped would carry out no order.
        let _continued = kill_process(Pid::from_child(&self.process), Signal::CONT);
        self.channel.send(&order).await;
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let _killed = self.process.kill();
        let _reaped = self.process.wait();
    }
}

fn time_until(time: Instant) -> Duration {
    time.saturating_duration_since(Instant::now())
}
