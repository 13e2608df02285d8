//! A machine as a service: signals, and the systemd unit.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::support::require::{Tool, probe, require};
use crate::support::{Server, etcd, eventually, program, signal};

const UNIT: &str = include_str!("../../ops/etcd.service");

/// Whether a set of signals of a process contains SIGHUP: `SigCgt` are handled, `SigIgn` ignored.
fn has_hangup(pid: u32, set: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let signals = status.lines().find_map(|line| line.strip_prefix(set)?.strip_prefix(':'));
    u64::from_str_radix(signals.unwrap().trim(), 16).unwrap() & 1 == 1
}

/// `systemctl reload` sends SIGHUP, even to a machine that has nothing to reload.
#[test]
fn hangup_never_stops_a_machine() {
    let dir = TempDir::new().unwrap();
    let mut server = Server::launch(etcd(&["-c", "0", "-s", "0", "-d"]).arg(dir.path()));
    eventually("the machine handles the signal", || has_hangup(server.pid(), "SigCgt"));
    // At any time during the start, and after it.
    let mut logged = Vec::new();
    eventually("the machine is ready and has logged the signal", || {
        server.signal("-HUP");
        assert!(!server.has_ended(), "{logged:?}");
        logged.extend(server.new_log_lines());
        let mut expected = [" ready in ", "received SIGHUP"].into_iter();
        expected.all(|expected| logged.iter().any(|line: &String| line.contains(expected)))
    });
    let url = logged.iter().find_map(|line| line.split_once("clients: ")).unwrap().1;
    url.split_whitespace().next().unwrap().clone_into(&mut server.url);
    assert_eq!(server.post("/v1/keys/a", &[("value", "x")]).status, 200);
    assert!(server.stop("-TERM").0.success());
}

/// When a terminal closes, writes to the standard error fail.
#[test]
fn machine_continues_when_its_terminal_closes() {
    let dir = TempDir::new().unwrap();
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    let mut child = command.arg(dir.path()).stdout(Stdio::null()).spawn().unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    let (mut line, mut url) = (String::new(), String::new());
    while !line.contains(" ready in ") {
        line.clear();
        assert!(stderr.read_line(&mut line).unwrap() > 0, "the machine has exited");
        if let Some((_, urls)) = line.split_once("clients: ") {
            url = urls.split_whitespace().next().unwrap().to_owned();
        }
    }
    drop(stderr);
    let signal = |name: &str| {
        let pid = child.id().to_string();
        assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
    };
    signal("-HUP");
    // Several lines, because the first one may still fit into the pipe's buffer.
    for value in ["x", "y"] {
        let mut reply =
            ureq::post(format!("{url}/v1/keys/a")).send_form([("value", value)]).unwrap();
        assert!(reply.body_mut().read_to_string().unwrap().contains(value));
        signal("-HUP");
    }
    signal("-TERM");
    assert!(child.wait().unwrap().success());
}

/// A tool ends with its terminal, or continues under `nohup`, like any program.
#[test]
fn hangup_stops_a_tool() {
    let dir = TempDir::new().unwrap();
    Server::start(dir.path()).stop("-TERM");
    let replay = ["log", "replay", "--serve", "0", "-d", dir.path().to_str().unwrap()];
    let mut tool = etcd(&replay).spawn().unwrap();
    let printed = BufReader::new(tool.stdout.take().unwrap()).lines();
    let mut printed = printed.map_while(Result::ok);
    assert!(printed.any(|line| line.starts_with("read it with curl ")));
    let signal = |name: &str| {
        let pid = tool.id().to_string();
        assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
    };
    // The tests may run under `nohup` themselves.
    let is_ignored = has_hangup(tool.id(), "SigIgn");
    signal("-HUP");
    if is_ignored {
        signal("-TERM");
    }
    let expected = if is_ignored { 15 } else { 1 };
    assert_eq!(tool.wait().unwrap().signal(), Some(expected));
}

/// The current program with these arguments, started by `nohup`.
fn nohup(args: &[&str]) -> Command {
    program(Path::new("nohup"), &[&[env!("CARGO_BIN_EXE_etcd")][..], args].concat())
}

#[test]
fn nohup_protects_a_holder_and_its_command() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for args in [&["lock", "/lock"][..], &["register", "/service", "x"]] {
        let mut command = nohup(args);
        command.args(["-u", &server.url, "--", "sh", "-c", "echo $$; cat; exit 3"]);
        let mut holder = command.stdin(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(holder.stdout.as_mut().unwrap()).lines().next();
        let shell: u32 = line.unwrap().unwrap().parse().unwrap();

        for process in [holder.id(), shell] {
            assert!(has_hangup(process, "SigIgn"), "{args:?}");
            signal(process, "-HUP");
        }
        // Waiting closes the input, which ends the command.
        assert_eq!(holder.wait().unwrap().code(), Some(3), "{args:?}");
    }
}

#[test]
fn machine_reloads_in_spite_of_nohup() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_command(nohup(&["-c", "0", "-s", "0", "-d"]).arg(dir.path()));
    eventually("the machine has logged the signal", || {
        server.signal("-HUP");
        server.new_log_lines().iter().any(|line| line.contains("received SIGHUP"))
    });
}

/// Returns the values of a setting in a section of the unit.
fn setting(section: &str, name: &str) -> Vec<&'static str> {
    let (_, settings) = UNIT.split_once(&format!("[{section}]\n")).unwrap();
    let settings = settings.lines().take_while(|line| !line.starts_with('['));
    settings
        .filter_map(|line| line.split_once('='))
        .filter(|(key, _)| *key == name)
        .map(|(_, value)| value)
        .collect()
}

#[test]
fn unit_restarts_the_service_unless_an_operator_must_act() {
    assert_eq!(setting("Unit", "StartLimitIntervalSec"), ["0"], "systemd never stops retrying");
    assert_eq!(setting("Service", "Restart"), ["on-failure"]);
    assert_eq!(setting("Service", "RestartPreventExitStatus"), ["2 3"]);
    let pauses = ["RestartSec", "RestartSteps", "RestartMaxDelaySec"];
    assert_eq!(pauses.map(|name| setting("Service", name)[0]), ["1", "5", "10"], "pauses grow");
}

/// After a power cut, a slow file server must not keep the members down.
#[test]
fn unit_does_not_wait_for_the_share_of_the_backups() {
    assert!(setting("Unit", "Wants").contains(&r"mnt-etcd\x2dbackups.mount"));
    assert_eq!(setting("Unit", "After"), ["network-online.target"]);
    for name in ["Requires", "RequiresMountsFor", "WantsMountsFor"] {
        assert!(setting("Unit", name).is_empty(), "{name}");
    }
    // It may be missing, and is written without changing its owner.
    assert_eq!(setting("Service", "ReadWritePaths"), ["-/mnt/etcd-backups"]);
    assert!(!setting("Service", "StateDirectory")[0].contains("/mnt/"));
}

/// Backups to S3 verify the certificate of the server.
#[test]
fn image_and_package_have_ca_certificates() {
    let (_, images) = include_str!("../../ops/Containerfile").split_once(" AS base\n").unwrap();
    let (base, _) = images.split_once("\nFROM ").unwrap();
    assert!(base.contains("--no-install-recommends ca-certificates"), "{base}");
    let manifest: toml::Table = toml::from_str(include_str!("../../Cargo.toml")).unwrap();
    let depends = manifest["package"]["metadata"]["deb"]["depends"].as_str().unwrap();
    assert!(depends.split(", ").any(|package| package == "ca-certificates"), "{depends}");
}

/// If an operator has edited such a file, and the new package has another one than the old package, dpkg stops
/// the upgrade with a question. So describe new settings in the manual, and not in these files.
#[test]
fn configuration_files_of_the_packages_never_change() {
    // The files of 0.8.0, with their CRC-32C.
    let released = [("ops/etcd.toml", 0xb220_cd49), ("ops/etcd-mirror.env", 0xf242_d51f)];
    for (file, checksum) in released {
        let bytes = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
        assert_eq!(crc32c::crc32c(&bytes), checksum, "{file} differs from that of 0.8.0");
    }
}

/// Checked by systemd itself. Older versions do not know the newest settings.
#[test]
#[ignore = "slow_machine: needs systemd-analyze"]
fn systemd_accepts_the_units() {
    static SYSTEMD: Tool<()> = Tool::new("systemd-analyze", || probe("systemd-analyze --version"));
    require(&SYSTEMD);
    verify(UNIT, "/usr/bin/etcd");
    verify(include_str!("../../ops/etcd-mirror.service"), "/usr/bin/etcd-mirror");
}

fn verify(unit: &str, program: &str) {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("etcd.service");
    fs::write(&path, unit.replace(program, env!("CARGO_BIN_EXE_etcd"))).unwrap();
    let output = Command::new("systemd-analyze").arg("verify").arg(&path).output().unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    let is_known = |line: &&str| {
        let is_of_unit = line.contains(path.file_name().and_then(|name| name.to_str()).unwrap());
        let is_newer = line.contains("RestartSteps") || line.contains("RestartMaxDelaySec");
        // The manual page is installed by the package.
        is_of_unit && !is_newer && !line.contains("'man ")
    };
    let errors: Vec<_> = printed.lines().filter(is_known).collect();
    assert!(errors.is_empty(), "{errors:#?}");
}
