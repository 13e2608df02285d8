//! The programs of the last release and the one before, built from the history of this repository.
#![allow(clippy::print_stderr, reason = "a skipped test prints the reason")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;

use super::build_command;

/// The exit status of `last-release/build.sh` without a Git history.
const NO_HISTORY: i32 = 3;

/// Returns the program of the last release; `None` if there is no Git history, as in a source
/// archive. In CI, a missing history is an error.
pub fn program() -> Option<&'static Path> {
    static PROGRAM: OnceLock<Option<PathBuf>> = OnceLock::new();
    PROGRAM.get_or_init(|| find("ETCD_LAST_RELEASE", None)).as_deref()
}

/// Returns the program of release 0.5.4, which has no handover, data limit or details, as [`program`] does.
pub fn program_of_0_5() -> Option<&'static Path> {
    static PROGRAM: OnceLock<Option<PathBuf>> = OnceLock::new();
    PROGRAM.get_or_init(|| find("ETCD_RELEASE_0_5", Some("7094f630"))).as_deref()
}

/// Returns both programs, the last release first.
pub fn programs() -> impl Iterator<Item = &'static Path> {
    program().into_iter().chain(program_of_0_5())
}

/// Returns the program that an environment variable names, or builds it.
fn find(variable: &str, commit: Option<&str>) -> Option<PathBuf> {
    if let Some(ready) = std::env::var_os(variable) {
        return Some(PathBuf::from(ready));
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/last-release/build.sh");
    let built = build_command(script).args(commit).stderr(Stdio::inherit()).output().unwrap();
    if built.status.code() == Some(NO_HISTORY) {
        assert!(std::env::var_os("CI").is_none(), "a release cannot be built: there is no history");
        eprintln!("skipped: a release cannot be built: there is no history");
        return None;
    }
    assert!(built.status.success(), "a release cannot be built: {}", built.status);
    Some(PathBuf::from(String::from_utf8(built.stdout).unwrap().trim_end()))
}
