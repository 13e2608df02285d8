//! The Go programs of the benchmarks, built with the modules that the tests use.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Returns an optimised etcd 3.7: that of `ETCD_REFERENCE`, or a new build.
pub fn etcd() -> OsString {
    let built = || build("etcd", vec!["go.etcd.io/etcd/server/v3".into()]).into();
    std::env::var_os("ETCD_REFERENCE").unwrap_or_else(built)
}

/// Builds the program in a folder of `benches`.
pub fn program_in(folder: &str) -> PathBuf {
    let files = std::fs::read_dir(Path::new(ROOT).join("benches").join(folder)).unwrap();
    let files = files.map(|file| file.unwrap().path());
    build(folder, files.filter(|file| file.extension().is_some_and(|it| it == "go")).collect())
}

fn build(name: &str, sources: Vec<PathBuf>) -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("go").join(name);
    let mut go = Command::new("go");
    go.current_dir(Path::new(ROOT).join("tests/clients/reference")).env("CGO_ENABLED", "0");
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program).args(sources);
    assert!(go.status().expect("Go is in PATH").success());
    program
}
