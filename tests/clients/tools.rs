//! etcd 3.4 and its client, from Debian's packages.
#![expect(clippy::print_stderr, reason = "a skipped test prints the reason")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use crate::support::port::kept_port;
use crate::support::{PATIENCE, agent, eventually};

/// The exit status of the script if it cannot fetch them.
const MISSING: i32 = 3;

/// Returns the folder with both programs; `None` if they cannot be fetched.
pub(crate) fn folder() -> Option<&'static Path> {
    static FOLDER: OnceLock<Option<PathBuf>> = OnceLock::new();
    let folder = FOLDER.get_or_init(find).as_deref();
    if folder.is_none() {
        eprintln!("skipped: etcd 3.4 cannot be fetched from Debian's packages");
    }
    folder
}

fn find() -> Option<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/etcd.sh");
    let found = Command::new(script).stderr(Stdio::null()).output().unwrap();
    if found.status.code() == Some(MISSING) {
        return None;
    }
    assert!(found.status.success(), "{script}: {}", found.status);
    Some(PathBuf::from(String::from_utf8(found.stdout).unwrap().trim_end()))
}

/// A running etcd.
pub(crate) struct Etcd {
    child: Child,
    pub(crate) url: String,
}

impl Etcd {
    /// Starts on a data directory; `None` if etcd cannot be fetched.
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        let program = folder()?.join("etcd");
        let [url, peers] = [(); 2].map(|()| format!("http://127.0.0.1:{}", kept_port()));
        let child = Command::new(program)
            .args(["--data-dir", dir.to_str().unwrap()])
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers])
            .args(["--initial-cluster", &format!("default={peers}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let etcd = Self { child, url };
        eventually("etcd", || agent(PATIENCE).get(format!("{}/health", etcd.url)).call().is_ok());
        Some(etcd)
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}
