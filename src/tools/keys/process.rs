//! A command that runs beside this program, and the signals that are passed on to it.

use std::ffi::OsString;
use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::num::NonZeroI32;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus};
use std::task::Poll;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, kill_process, kill_process_group, test_kill_process, test_kill_process_group,
};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::error::KeyError;
use crate::util::os::{children_of, is_signal_ignored};

/// The interval at which the end of child processes is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A running command. Dropping it kills the command.
#[derive(Debug)]
pub(super) struct Running {
    child: Child,
    job: Job,
    /// Child processes that have ended.
    ended: unix::Signal,
    status: Option<ExitStatus>,
}

/// The processes of a command.
///
/// On a terminal, it belongs to the process group of the program that has started it, so that it can read the
/// terminal. Otherwise it has a group of its own, and signals reach its child processes, too.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Job {
    id: NonZeroI32,
    has_own_group: bool,
}

impl Running {
    /// Starts a command: a program and its arguments.
    pub(super) fn start(mut command: Command) -> Result<Self, KeyError> {
        let has_own_group = !io::stdin().is_terminal();
        if has_own_group {
            command.process_group(0);
        }
        let name = command.get_program().to_string_lossy().into_owned();
        let failed = |source| KeyError::Command { command: name, source };
        // Before the command starts, since it may end at once.
        let started = signal(SignalKind::child()).and_then(|ended| Ok((ended, command.spawn()?)));
        let (ended, child) = started.map_err(failed)?;
        let job = Job { id: Pid::from_child(&child).as_raw_nonzero(), has_own_group };
        Ok(Self { child, job, ended, status: None })
    }

    pub(super) fn job(&self) -> Job {
        self.job
    }

    /// Waits until the command has ended. Cancelling this call loses nothing.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                self.status = Some(status);
                return Ok(status);
            }
            self.ended.recv().await;
        }
    }

    /// Ends the command and its child processes: with TERM, and at this time with KILL.
    pub(super) async fn end(&mut self, kill_at: Instant) -> io::Result<()> {
        if self.status.is_some() {
            return Ok(());
        }
        // `wait` reports an error again.
        self.job.end(kill_at, || drop(self.child.try_wait())).await;
        self.wait().await.map(drop)
    }

    /// Passes a signal on that this program has received. A terminal sends some signals to all
    /// processes of a group, so these have arrived already.
    pub(super) fn pass_on(&self, signal: Signal) {
        let has_arrived = !self.job.has_own_group && matches!(signal, Signal::INT | Signal::QUIT);
        if self.status.is_none() && !has_arrived {
            self.job.signal(signal);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.job.signal(Signal::KILL);
            let _reaped = self.child.wait();
        }
    }
}

impl Job {
    /// Ends the command and its child processes, which may need longer than the command itself: with TERM, and at
    /// this time with KILL. The parent of the command has to `reap` it, or it seems to run on.
    pub(super) async fn end(self, kill_at: Instant, mut reap: impl FnMut()) {
        // Without a group, they are found only while the processes above them exist.
        let mut below = self.signal_all(Signal::TERM);
        let mut exists = true;
        while Instant::now() < kill_at {
            reap();
            // Once a process is gone, its id may belong to another one.
            exists = exists && self.exists();
            below.retain(|id| test_kill_process(*id).is_ok());
            if !exists && below.is_empty() {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
        if exists {
            self.signal_all(Signal::KILL);
        }
        send_to_all(&below, Signal::KILL);
    }

    /// Sends a signal to the command and its child processes. Returns those that no group of its own covers.
    pub(super) fn signal_all(self, signal: Signal) -> Vec<Pid> {
        let below = if self.has_own_group { Vec::new() } else { processes_below(self.pid()) };
        self.signal(signal);
        send_to_all(&below, signal);
        below
    }

    /// Sends a signal to the command, or to its own group.
    fn signal(self, signal: Signal) {
        // This fails only if the command has ended.
        let _sent = if self.has_own_group {
            kill_process_group(self.pid(), signal)
        } else {
            kill_process(self.pid(), signal)
        };
    }

    /// Returns whether the command exists, or a process of its own group.
    fn exists(self) -> bool {
        if self.has_own_group {
            test_kill_process_group(self.pid()).is_ok()
        } else {
            test_kill_process(self.pid()).is_ok()
        }
    }

    fn pid(self) -> Pid {
        Pid::from_raw(self.id.get()).expect("the id is not zero")
    }
}

fn send_to_all(processes: &[Pid], signal: Signal) {
    for id in processes {
        // This fails only if the process has ended.
        let _sent = kill_process(*id, signal);
    }
}

/// Returns the processes that a process has started, and those that they have started.
fn processes_below(id: Pid) -> Vec<Pid> {
    let (mut all, mut at) = (vec![id], 0);
    while let Some(id) = all.get(at).copied() {
        all.extend(children_of(id));
        at += 1;
    }
    all.split_off(1)
}

/// The signals that ask a program to end, or that programs give a meaning of their own.
#[derive(Debug)]
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Starts to receive signals, which no longer end this program.
    ///
    /// An ignored HUP stays ignored, so that commands inherit that from `nohup`. The same is not done for INT and
    /// QUIT: a script ignores them in each background job, and may still send them to stop this program.
    pub(super) fn receive() -> io::Result<Self> {
        let mut all = vec![
            (Signal::INT, signal(SignalKind::interrupt())?),
            (Signal::QUIT, signal(SignalKind::quit())?),
            (Signal::TERM, signal(SignalKind::terminate())?),
            (Signal::USR1, signal(SignalKind::user_defined1())?),
            (Signal::USR2, signal(SignalKind::user_defined2())?),
        ];
        if !is_signal_ignored(SignalKind::hangup()) {
            all.push((Signal::HUP, signal(SignalKind::hangup())?));
        }
        Ok(Self(all))
    }

    /// Waits for the next signal. Cancelling this call loses none.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let received =
                all.find_map(|(name, it)| it.poll_recv(context).is_ready().then_some(*name));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Returns the exit status of a command as shells report it: 128 and the number of the signal, if
/// one has ended it.
pub(super) fn status_of(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

/// Returns the status of a program that a signal ends.
pub(super) fn status_after(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(1)
}

/// Returns a command from its words.
pub(super) fn command(words: &[OsString]) -> Command {
    let (program, arguments) = words.split_first().map_or((None, words), |(a, b)| (Some(a), b));
    let mut command = Command::new(program.map_or("".as_ref(), OsString::as_os_str));
    command.args(arguments);
    command
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn child_processes_are_found_at_any_depth() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sh -c 'sleep 1000 & echo; wait' & wait"]).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        // The last process has started before this line is written.
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let below = processes_below(Pid::from_child(&shell));
        send_to_all(&below, Signal::KILL);
        shell.wait().unwrap();
        assert_eq!(below.len(), 2);
    }
}
