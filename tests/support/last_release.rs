//! The program of the last release, built from the history of this repository.
#![allow(clippy::print_stderr, reason = "a skipped test prints the reason")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;

use super::build_command;

/// The environment variable that names an existing program of the last release, which saves a
/// build.
const READY: &str = "ETCD_LAST_RELEASE";

/// The exit status of `last-release/build.sh` without a Git history.
const NO_HISTORY: i32 = 3;

/// Returns the program of the last release; `None` if there is no Git history, as in a source
/// archive. In CI, a missing history is an error.
pub fn program() -> Option<&'static Path> {
    static PROGRAM: OnceLock<Option<PathBuf>> = OnceLock::new();
    let program = PROGRAM.get_or_init(find).as_deref();
    if program.is_none() {
        let is_optional = std::env::var_os("CI").is_none();
        assert!(is_optional, "the last release cannot be built: there is no history");
        eprintln!("skipped: the last release cannot be built: there is no history");
    }
    program
}

fn find() -> Option<PathBuf> {
    if let Some(ready) = std::env::var_os(READY) {
        return Some(PathBuf::from(ready));
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/last-release/build.sh");
    let built = build_command(script).stderr(Stdio::inherit()).output().unwrap();
    if built.status.code() == Some(NO_HISTORY) {
        return None;
    }
    assert!(built.status.success(), "the last release cannot be built: {}", built.status);
    Some(PathBuf::from(String::from_utf8(built.stdout).unwrap().trim_end()))
}
