//! Temporary directories for the plain contents of backups. They are also removed if a signal ends the program.

use std::fs::{self, Permissions};
use std::future::poll_fn;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::{env, io, process, thread};

use etcd_base::util::files::if_found;
use etcd_base::util::lock::lock;
use etcd_base::util::os::is_signal_ignored;
use etcd_log::IoError;
use tokio::signal::unix::{SignalKind, signal};

/// The signals that ask a program to end.
const SIGNALS: [SignalKind; 4] =
    [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::terminate()];

/// How often a removal is tried while the command still adds files.
const MAX_REMOVALS: usize = 1000;

/// The directories that exist; `None` until signals are handled.
static EXISTING: Mutex<Option<Vec<PathBuf>>> = Mutex::new(None);

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Returns whether a signal has arrived. Until then, no file has been removed because of one.
pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::SeqCst)
}

/// After a signal, blocks until the program has ended, so the errors that the removal causes are not reported.
pub(crate) fn wait_if_interrupted() {
    while is_interrupted() {
        thread::park();
    }
}

/// A temporary directory that other users cannot read. After a signal, dropping it blocks until the program has
/// ended, so the errors that its removal causes are not reported.
pub(crate) struct ScratchDir(PathBuf);

impl ScratchDir {
    pub(crate) fn create() -> Result<Self, IoError> {
        Self::register().map_err(IoError::at("create a directory in", &env::temp_dir()))
    }

    fn register() -> io::Result<Self> {
        let mut existing = lock(&EXISTING);
        if existing.is_none() {
            handle_signals()?;
        }
        let existing = existing.get_or_insert_default();
        let private = Permissions::from_mode(0o700);
        let path = tempfile::Builder::new().prefix("etcd-").permissions(private).tempdir()?.keep();
        existing.push(path.clone());
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let mut existing = lock(&EXISTING);
        let _removed = fs::remove_dir_all(&self.0);
        existing.get_or_insert_default().retain(|path| *path != self.0);
    }
}

fn handle_signals() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut signals = Vec::new();
    for kind in SIGNALS.into_iter().filter(|kind| !is_signal_ignored(*kind)) {
        let _entered = runtime.enter();
        signals.push((kind, signal(kind)?));
    }
    let received = poll_fn(move |context| {
        let mut all = signals.iter_mut();
        let kind = all.find_map(|(kind, it)| it.poll_recv(context).is_ready().then_some(*kind));
        kind.map_or(Poll::Pending, Poll::Ready)
    });
    thread::Builder::new().spawn(move || remove_all_and_exit(runtime.block_on(received))).map(drop)
}

#[expect(clippy::exit, reason = "the command may be blocked in a read")]
fn remove_all_and_exit(kind: SignalKind) {
    IS_INTERRUPTED.store(true, Ordering::SeqCst);
    let existing = lock(&EXISTING);
    for path in existing.iter().flatten() {
        if !(0..MAX_REMOVALS).any(|_| if_found(fs::remove_dir_all(path)).is_ok()) {
            tracing::warn!("cannot remove {}, which may have decrypted files", path.display());
        }
    }
    process::exit(128 + kind.as_raw_value());
}
