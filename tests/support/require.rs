//! What some tests need besides Rust. Such a test is ignored by default, and fails if it is run without its tool.

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use super::build_command;

/// The exit status of a script that lacks what it needs on this computer.
const MISSING: i32 = 3;

/// A program or a permission. It is searched, fetched or built once.
pub struct Tool<T = PathBuf> {
    name: &'static str,
    found: LazyLock<Option<T>>,
}

impl<T> Tool<T> {
    pub const fn new(name: &'static str, find: fn() -> Option<T>) -> Self {
        Self { name, found: LazyLock::new(find) }
    }
}

/// The folder with `etcd` and `etcdctl`.
pub static ETCD_3_4: Tool =
    Tool::new("etcd 3.4.23 from Debian 12", || provide("tests/clients/etcd.sh"));

/// The folder with `etcd`, `etcdctl`, `etcdutl`, and with `client`, which uses its Go client.
pub static ETCD_3_7: Tool =
    Tool::new("Go 1.27, to build etcd 3.7", || provide("tests/clients/reference/build.sh"));

pub static LAST_RELEASE: Tool = Tool::new("the Git history, or ETCD_LAST_RELEASE", || {
    named_by("ETCD_LAST_RELEASE").or_else(|| provide("tests/support/last-release/build.sh"))
});

pub static CURL: Tool<()> = Tool::new("curl", || probe("curl --version"));

pub static JQ: Tool<()> = Tool::new("jq", || probe("jq --version"));

pub static PYTHON: Tool<()> = Tool::new("Python 3.15", || probe("python3 --version"));

pub static OPENSSL: Tool<()> = Tool::new("OpenSSL 3", || probe("openssl version"));

pub static STRACE: Tool<()> = Tool::new("strace, and the permission to trace", || {
    probe("strace -f -o /dev/null -e inject=fdatasync:error=EIO true")
});

/// Returns a tool.
///
/// # Panics
///
/// If the tool is missing, or the test runs by default.
pub fn require<T>(tool: &'static Tool<T>) -> &'static T {
    let name = tool.name;
    let runs_ignored = env::args().any(|flag| flag == "--ignored" || flag == "--include-ignored");
    assert!(runs_ignored, "this test needs {name}: mark it with #[ignore = \"STEP: why\"]");
    tool.found.as_ref().unwrap_or_else(|| panic!("this test needs {name}"))
}

/// Returns the path in an environment variable.
pub fn named_by(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).map(PathBuf::from)
}

/// Returns `None` if a shell command fails.
pub fn probe(line: &str) -> Option<()> {
    Command::new("sh").args(["-c", line]).output().unwrap().status.success().then_some(())
}

/// Runs a script of this repository, and returns the path that it prints.
pub fn provide(line: &str) -> Option<PathBuf> {
    let mut shell = build_command("sh");
    let output = shell.args(["-c", line]).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    if output.status.code() == Some(MISSING) {
        return None;
    }
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Some(PathBuf::from(String::from_utf8(output.stdout).unwrap().trim_end()))
}
