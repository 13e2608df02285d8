//! Waiting for a machine that is starting, in tools that use its admin socket.
//!
//! | in the directory | meaning | timeout |
//! |---|---|---|
//! | no lock, or one that no process holds | stopped, a wrong path, or only just started | [`LOCK_TIMEOUT`] |
//! | a lock that a process holds | starting | [`START_TIMEOUT`] |
//! | a socket that accepts connections | running | |

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use etcd_storage::directory::data_dir::admin_socket_path;
use etcd_storage::directory::lock::is_in_use;
use etcd_storage::directory::other_etcd::OtherEtcd;

/// The time that a new process may take to lock its directory, on a busy computer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// The time that a machine may take to open its admin socket after that.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval between attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// The reason why a machine's admin socket cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NotRunning {
    /// No process uses the directory.
    #[error("no machine runs in {}; {}", .0.display(), remedy(.0))]
    Stopped(PathBuf),
    /// The machine does not accept connections yet.
    #[error("the machine in {} is still starting, or joining its cluster", .0.display())]
    Starting(PathBuf),
    /// The connection to the socket failed.
    #[error("cannot connect to {}", path.display())]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
}

/// Returns what to do about a directory in which no machine seems to run.
fn remedy(dir: &Path) -> &'static str {
    let lacks_identity = matches!(dir.join("node.json").try_exists(), Ok(false));
    if lacks_identity && OtherEtcd::find(dir).is_some() {
        "it has the data of etcd, not of this store: use etcdctl for that, or see etcd check --help for a move"
    } else if lacks_identity {
        // A restart would lose what only its memory still has.
        "it has no data: check the path; if it was deleted under a running machine, do not stop that one, and ask it with -u"
    } else {
        "start it as before, by its service or with all its flags"
    }
}

/// Returns whether a directory has a machine that this user could ask: it runs or starts there, or is
/// stopped and has left its identity.
pub(crate) fn has_machine(dir: &Path) -> bool {
    let is_absent = |error: io::Error| {
        matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
    };
    let is_running = UnixStream::connect(admin_socket_path(dir)).is_ok() || is_in_use(dir);
    is_running || !File::open(dir.join("node.json")).is_err_and(is_absent)
}

/// Fails if the machine in a directory should have started in the time waited so far.
pub(crate) fn check(dir: &Path, waited: Duration) -> Result<(), NotRunning> {
    let (timeout, error): (_, fn(PathBuf) -> _) = if is_in_use(dir) {
        (START_TIMEOUT, NotRunning::Starting)
    } else {
        (LOCK_TIMEOUT, NotRunning::Stopped)
    };
    if waited > timeout { Err(error(dir.to_owned())) } else { Ok(()) }
}

/// Waits before the next look at a machine, for which a tool has waited since `begun`.
pub(crate) async fn pause(dir: &Path, begun: Instant) -> Result<(), NotRunning> {
    check(dir, begun.elapsed())?;
    tokio::time::sleep(PAUSE).await;
    Ok(())
}

/// Waits until the machine in a directory accepts connections at its admin socket.
pub(crate) async fn wait(dir: &Path) -> Result<(), NotRunning> {
    let (path, begun) = (admin_socket_path(dir), Instant::now());
    while let Err(source) = UnixStream::connect(&path) {
        // The socket does not exist yet, or was left behind by a process that was killed.
        if !matches!(source.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) {
            return Err(NotRunning::Socket { path, source });
        }
        pause(dir, begun).await?;
    }
    Ok(())
}
