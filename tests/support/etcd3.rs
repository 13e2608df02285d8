//! etcd itself: version 3.7, the reference, which Go builds; version 3.4 and its client, from Debian's
//! packages.
#![expect(clippy::print_stderr, reason = "a skipped test prints the reason")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use crate::support::port::kept_port;
use crate::support::{WAIT_TIMEOUT, agent, eventually};

/// The exit status of a script that lacks what it needs on this computer.
const MISSING: i32 = 3;

/// Returns the folder with etcd 3.4 and etcdctl; `None` if they cannot be fetched.
pub(crate) fn folder() -> Option<&'static Path> {
    static FOLDER: OnceLock<Option<PathBuf>> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| provide("etcd.sh")).as_deref();
    if folder.is_none() {
        eprintln!("skipped: etcd 3.4 cannot be fetched from Debian's packages");
    }
    folder
}

/// Returns the program of nginx; `None` if it cannot be fetched.
pub(crate) fn nginx() -> Option<PathBuf> {
    let program = provide("nginx.sh");
    if program.is_none() {
        eprintln!("skipped: nginx cannot be fetched from Debian's packages");
    }
    program
}

/// Returns a command of `reference/client`, which has the Go client of etcd 3.7; `None` without Go.
pub(crate) fn go_client() -> Option<Command> {
    Some(Command::new(reference()?.join("client")))
}

/// Returns the folder with etcd 3.7; `None` without Go. In CI, that is an error.
fn reference() -> Option<&'static Path> {
    static FOLDER: OnceLock<Option<PathBuf>> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| provide("reference/build.sh")).as_deref();
    if folder.is_none() {
        assert!(std::env::var_os("CI").is_none(), "etcd 3.7 cannot be built: it needs Go 1.26");
        eprintln!("skipped: etcd 3.7 cannot be built: it needs Go 1.26");
    }
    folder
}

/// Runs a script of this folder, and returns the path that it prints.
fn provide(script: &str) -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(script);
    let found = Command::new(&script).output().unwrap();
    if found.status.code() == Some(MISSING) {
        return None;
    }
    let errors = String::from_utf8_lossy(&found.stderr);
    assert!(found.status.success(), "{}: {}: {errors}", script.display(), found.status);
    Some(PathBuf::from(String::from_utf8(found.stdout).unwrap().trim_end()))
}

/// A running etcd.
pub(crate) struct Etcd {
    child: Child,
    pub(crate) url: String,
}

impl Etcd {
    /// Starts etcd 3.4 on a data directory; `None` if it cannot be fetched.
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        Some(Self::start_command(Command::new(folder()?.join("etcd")), dir))
    }

    /// Starts etcd 3.7 on a data directory; `None` if it cannot be built.
    pub(crate) fn start_reference(dir: &Path) -> Option<Self> {
        let mut command = Command::new(reference()?.join("etcd"));
        command.args(["--bcrypt-cost", "4", "--unsafe-no-fsync"]);
        Some(Self::start_command(command, dir))
    }

    fn start_command(mut command: Command, dir: &Path) -> Self {
        let [url, peers] = [(); 2].map(|()| format!("http://127.0.0.1:{}", kept_port()));
        let child = command
            // It takes every variable that begins with `ETCD_` for a setting.
            .env_clear()
            .args(["--data-dir", dir.to_str().unwrap()])
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers])
            .args(["--initial-cluster", &format!("default={peers}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let etcd = Self { child, url };
        eventually("etcd", || {
            agent(WAIT_TIMEOUT).get(format!("{}/health", etcd.url)).call().is_ok()
        });
        etcd
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}
