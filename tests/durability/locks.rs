//! Tools that read the directory of a stopped machine on file systems whose locks are special.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::support::Server;
use crate::support::require::{STRACE, require};

/// NFS grants a shared lock on a file that is open for reading, as it can be in a directory that may not be
/// written. Some file systems lock no file.
#[test]
#[ignore = "slow_machine: needs strace"]
fn log_is_read_on_file_systems_with_unusual_locks() {
    require(&STRACE);
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    let trace = dir.path().join("trace");
    let show = |faults: &[&str]| {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-e", "trace=openat,flock"]).args(faults).arg("-o").arg(&trace);
        strace.arg(env!("CARGO_BIN_EXE_etcd")).args(["log", "show", "-d"]).arg(dir.path());
        let output = strace.output().unwrap();
        let [out, stderr] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        assert!(output.status.success() && out.contains(r#"set /a = "x""#), "{out}{stderr}");
        stderr
    };
    assert_eq!(show(&[]), "");
    let traced = fs::read_to_string(&trace).unwrap();
    let opened = traced.lines().find(|line| line.contains("/LOCK")).unwrap();
    assert!(opened.contains("O_RDONLY"), "{opened}");
    assert!(traced.contains("LOCK_SH") && !traced.contains("LOCK_EX"), "{traced}");
    let stderr = show(&["-e", "inject=flock:error=ENOLCK"]);
    assert!(stderr.contains("WARN reading without a lock: cannot lock "), "{stderr}");
}
