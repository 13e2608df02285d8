//! A command that runs beside this program, and the signals that are passed on to it.

use std::ffi::OsString;
use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus};
use std::task::Poll;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, kill_process, kill_process_group, test_kill_process, test_kill_process_group,
};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::error::KeyError;
use crate::util::os::children_of;

/// The interval at which the end of child processes is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A running command. Dropping it kills the command.
///
/// On a terminal, it belongs to the process group of this program, so that it can read the terminal.
/// Otherwise it has a group of its own, and signals reach its child processes, too.
#[derive(Debug)]
pub(super) struct Running {
    child: Child,
    /// Child processes that have ended.
    ended: unix::Signal,
    has_own_group: bool,
    status: Option<ExitStatus>,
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
        Ok(Self { child, ended, has_own_group, status: None })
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

    /// Ends the command and its child processes, which may need longer than the command itself: with
    /// TERM, and at this time with KILL.
    pub(super) async fn end(&mut self, kill_at: Instant) -> io::Result<()> {
        // Without a group, they are found only while the processes above them exist.
        let mut below = self.ungrouped();
        self.send(Signal::TERM);
        send_to_all(&below, Signal::TERM);
        while Instant::now() < kill_at {
            self.status = self.child.try_wait()?;
            below.retain(|id| test_kill_process(*id).is_ok());
            if self.is_over() && below.is_empty() {
                return Ok(());
            }
            sleep(CHECK_INTERVAL).await;
        }
        below.extend(self.ungrouped());
        self.send(Signal::KILL);
        send_to_all(&below, Signal::KILL);
        self.wait().await.map(drop)
    }

    /// Returns the child processes of a command without a group of its own.
    fn ungrouped(&self) -> Vec<Pid> {
        let has_some = !self.has_own_group && self.status.is_none();
        if has_some { processes_below(Pid::from_child(&self.child)) } else { Vec::new() }
    }

    /// Returns whether the command has ended, and all processes of its own group.
    fn is_over(&self) -> bool {
        let has_others = || test_kill_process_group(Pid::from_child(&self.child)).is_ok();
        self.status.is_some() && !(self.has_own_group && has_others())
    }

    /// Sends a signal to the command.
    fn send(&self, signal: Signal) {
        if self.is_over() {
            return;
        }
        let id = Pid::from_child(&self.child);
        // This fails only if the command has ended.
        let _sent = if self.has_own_group {
            kill_process_group(id, signal)
        } else {
            kill_process(id, signal)
        };
    }

    /// Passes a signal on that this program has received. A terminal sends some signals to all
    /// processes of a group, so these have arrived already.
    pub(super) fn pass_on(&self, signal: Signal) {
        if self.has_own_group || !matches!(signal, Signal::INT | Signal::QUIT) {
            self.send(signal);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.send(Signal::KILL);
            let _reaped = self.child.wait();
        }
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
    pub(super) fn receive() -> io::Result<Self> {
        let all = [
            (Signal::HUP, SignalKind::hangup()),
            (Signal::INT, SignalKind::interrupt()),
            (Signal::QUIT, SignalKind::quit()),
            (Signal::TERM, SignalKind::terminate()),
            (Signal::USR1, SignalKind::user_defined1()),
            (Signal::USR2, SignalKind::user_defined2()),
        ];
        let all = all.into_iter().map(|(name, kind)| Ok((name, signal(kind)?)));
        all.collect::<io::Result<_>>().map(Self)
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
