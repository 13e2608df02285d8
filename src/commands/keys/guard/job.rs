//! The processes of a job: a command, and all that descend from it.
//!
//! They are the descendants of the guard, which adopts orphans. So the job has ended once the guard has no child.
//! Where there is no adoption, TERM orphans the children of a shell, so those that it was sent to are remembered.
//!
//! The id of a process that has ended may soon belong to another one. So remembered ids are checked at short
//! intervals, and the one id that the holder keeps comes with its start time.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use etcd_base::util::os::{adopt_orphans, children_of, start_time_of};
use itertools::Itertools as _;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, test_kill_process, wait, waitpgid,
};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep};

use crate::keys::process::{Recipient, command, spawn};

/// The interval at which the end of the job is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How often KILL is sent. A process may start another one just before it arrives, or take seconds to free its memory.
const MAX_KILLS: usize = 300;

/// A job that this process runs. It reaps every child of this process, which must therefore have no other.
#[derive(Debug)]
pub(super) struct Job {
    command: Recipient,
    /// Whether the command was reaped, which frees its id.
    is_reaped: bool,
    /// The status of the command, until `wait` has returned it.
    status: Option<ExitStatus>,
    /// Child processes that have ended.
    ended: unix::Signal,
    /// The processes that were signalled to end, and have not yet.
    signalled: Vec<Pid>,
}

/// What tells a process from a later one with the same id.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Identity {
    id: i32,
    start_time: String,
}

impl Job {
    /// Starts a command: a program and its arguments.
    pub(super) fn start(words: &[OsString]) -> io::Result<Self> {
        adopt_orphans();
        // Before the command starts, since it may end at once.
        let ended = unix::signal(SignalKind::child())?;
        let (_child, recipient) = spawn(&mut command(words))?;
        Ok(Self {
            command: recipient,
            is_reaped: false,
            status: None,
            ended,
            signalled: Vec::new(),
        })
    }

    /// Returns the identity of the command, if the operating system tells it. Call this before `wait`.
    pub(super) fn identity(&self) -> Option<Identity> {
        let id = self.command.id();
        Some(Identity { id: id.as_raw_pid(), start_time: start_time_of(id)? })
    }

    /// Passes a signal on that the holder has received.
    pub(super) fn pass_on(&self, signal: Signal) {
        if !self.is_reaped {
            self.command.pass_on(signal);
        }
    }

    /// Reaps processes until the command has exited; after that, for ever. Cancelling this call loses nothing.
    pub(super) async fn wait(&mut self) -> ExitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status.take() {
                return status;
            }
            self.ended.recv().await;
        }
    }

    /// Ends all processes: with TERM, and at this time with KILL.
    pub(super) async fn end(&mut self, kill_at: Instant) {
        self.signal_all(Signal::TERM);
        while self.exists() && Instant::now() < kill_at {
            sleep(CHECK_INTERVAL).await;
        }

        for _ in 0..MAX_KILLS {
            if !self.exists() {
                return;
            }
            self.signal_all(Signal::KILL);
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether any process is left.
    pub(super) fn exists(&mut self) -> bool {
        let has_children = self.reap();
        self.signalled.retain(|id| test_kill_process(*id).is_ok());
        has_children || !self.signalled.is_empty()
    }

    /// Reaps the child processes that have ended. Returns whether others remain.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) => {
                    if id == self.command.id() && !self.is_reaped {
                        self.is_reaped = true;
                        self.status = Some(ExitStatus::from_raw(status.as_raw()));
                    }
                }
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    fn signal_all(&mut self, signal: Signal) {
        let descendants = descendants_of(getpid());
        self.signalled = descendants.iter().chain(&self.signalled).copied().unique().collect();
        send_to_all(&self.signalled, signal);

        // Without /proc, none is listed. The id of the command stays reserved while a child is in its group.
        if descendants.is_empty()
            && (!self.is_reaped || waitpgid(self.command.id(), WaitOptions::NOHANG).is_ok())
        {
            self.command.signal(signal);
        }
    }
}

impl Identity {
    /// Kills the process and its descendants, if it still exists.
    pub(super) fn kill_with_descendants(&self) {
        let Some(id) = Pid::from_raw(self.id) else { return };
        if start_time_of(id).as_ref() != Some(&self.start_time) {
            return;
        }
        // They are found only while the process exists.
        let descendants = descendants_of(id);
        send_to_all(&[id], Signal::KILL);
        send_to_all(&descendants, Signal::KILL);
    }
}

fn send_to_all(processes: &[Pid], signal: Signal) {
    for id in processes {
        // This fails if the process has ended, or belongs to another user.
        let _sent = kill_process(*id, signal);
    }
}

/// Returns the descendants of a process. Parents come first, so that a script that is signalled in this order does
/// not continue with its next line.
fn descendants_of(id: Pid) -> Vec<Pid> {
    let mut all = children_of(id);
    let mut at = 0;
    while let Some(parent) = all.get(at).copied() {
        all.extend(children_of(parent));
        at += 1;
    }
    all
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn child_processes_are_found_at_any_depth() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sh -c 'sleep 1000 & echo; wait' & wait"]).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        // The last process has started before this line is written.
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let below = descendants_of(Pid::from_child(&shell));
        send_to_all(&below, Signal::KILL);
        shell.wait().unwrap();
        assert_eq!(below.len(), 2);
    }

    #[test]
    fn later_process_with_the_same_id_is_spared() {
        let mut cat = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let id = Pid::from_child(&cat).as_raw_pid();
        Identity { id, start_time: "0".to_owned() }.kill_with_descendants();
        // Waiting closes the input.
        assert!(cat.wait().unwrap().success());
    }
}
