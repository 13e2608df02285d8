//! A command that runs beside this program, and the signals that are passed on to it.
//!
//! Not here: ending a command with all its descendants (`guard`).

use std::ffi::OsString;
use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus};
use std::task::Poll;

use etcd_base::util::os::is_signal_ignored;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::signal::unix::{self, SignalKind, signal};

use super::error::KeyError;
use crate::flags::store::Inherited;

/// A running command. Dropping it kills the command.
#[derive(Debug)]
pub(super) struct Running {
    child: Child,
    recipient: Recipient,
    /// Child processes that have ended.
    ended: unix::Signal,
    status: Option<ExitStatus>,
}

/// Where the signals for a command go. Once the command is reaped, its id may belong to another process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recipient {
    id: Pid,
    has_own_group: bool,
}

impl Running {
    /// Starts a command: a program and its arguments, with the variables for the store.
    pub(super) fn start(mut command: Command, store: &Inherited) -> Result<Self, KeyError> {
        store.pass_to(&mut command);
        let name = command.get_program().to_string_lossy().into_owned();
        let failed = |source| KeyError::Command { command: name, source };
        // Before the command starts, since it may end at once.
        let started =
            signal(SignalKind::child()).and_then(|ended| Ok((ended, spawn(&mut command)?)));
        let (ended, (child, recipient)) = started.map_err(failed)?;
        Ok(Self { child, recipient, ended, status: None })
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

    /// Passes a signal on that this program has received.
    pub(super) fn pass_on(&self, signal: Signal) {
        if self.status.is_none() {
            self.recipient.pass_on(signal);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.recipient.signal(Signal::KILL);
            let _reaped = self.child.wait();
        }
    }
}

impl Recipient {
    pub(super) fn id(self) -> Pid {
        self.id
    }

    /// Passes a signal on. A terminal sends some signals to all processes of a group, so these have arrived already.
    pub(super) fn pass_on(self, signal: Signal) {
        let has_arrived = !self.has_own_group && matches!(signal, Signal::INT | Signal::QUIT);
        if !has_arrived {
            self.signal(signal);
        }
    }

    /// Sends a signal to the command, or to its own group.
    pub(super) fn signal(self, signal: Signal) {
        // This fails only if the command has ended.
        let _sent = if self.has_own_group {
            kill_process_group(self.id, signal)
        } else {
            kill_process(self.id, signal)
        };
    }
}

/// Starts a command.
///
/// On a terminal, it belongs to the process group of this program, so that it can read the terminal. Otherwise it
/// has a group of its own, and signals that are passed on reach its child processes, too.
pub(super) fn spawn(command: &mut Command) -> io::Result<(Child, Recipient)> {
    let has_own_group = !io::stdin().is_terminal();
    if has_own_group {
        command.process_group(0);
    }
    let child = command.spawn()?;
    let id = Pid::from_child(&child);
    Ok((child, Recipient { id, has_own_group }))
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
