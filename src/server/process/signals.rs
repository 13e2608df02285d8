//! Signal handling: SIGTERM and SIGINT stop a machine, SIGHUP reloads the TLS files.

use std::io;

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::error::{ServeError, system};

/// Keeps SIGHUP from ending this process.
///
/// It installs tokio's handler, which remains installed after the runtime is dropped. Child
/// processes do not inherit a handler, whereas they would inherit an ignored signal.
///
/// # Errors
///
/// If the operating system refuses.
pub fn survive_hangup() -> io::Result<()> {
    survive(SignalKind::hangup())
}

/// Keeps a write beyond `ulimit -f` from ending this process. The write then fails, as on a full disk.
///
/// # Errors
///
/// If the operating system refuses.
pub fn survive_file_size_limit() -> io::Result<()> {
    survive(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))
}

/// Keeps a signal from ending this process.
pub(super) fn survive(kind: SignalKind) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let _entered = runtime.enter();
    signal(kind).map(drop)
}

/// Logs each SIGHUP. Every component that reloads a file has a handler of its own.
pub(super) async fn log_reloads() {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        tracing::info!(
            "received SIGHUP: reloading TLS files, if any; other settings need a restart"
        );
    }
}

/// Returns a future that waits for SIGTERM or SIGINT. Signals are recorded from this call on.
pub(super) fn stop_signal() -> Result<impl Future<Output = ()>, ServeError> {
    let listen =
        |kind| -> Result<Signal, ServeError> { signal(kind).map_err(system("wait for signals")) };
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
