//! Starts this program and etcd 3.7 with every flag in the help of that, in each spelling.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::certs::{Ca, CertSpec};
use crate::support::port::kept_address;
use crate::support::require::{ETCD_3_7, LAST_RELEASE, require};
use crate::support::{Server, WAIT_TIMEOUT, agent, eventually, program};

/// Settings with which only etcd starts. The manual gives the reason for the first flag of each.
const DIFFERENCES: [&str; 15] = [
    "--discovery-endpoints=$SPARE --discovery-token=a --initial-cluster=",
    "--discovery-srv=localhost --initial-cluster=",
    "--wal-dir=wal",
    "--listen-peer-urls=unix://a:1 --initial-advertise-peer-urls=unix://a:1 --initial-cluster=default=unix://a:1",
    "--peer-client-cert-file=$CERT --peer-client-key-file=$KEY",
    "--client-cert-allowed-hostname=localhost",
    "--client-cert-auth",
    "--trusted-ca-file=$CA",
    "--cert-file=$CERT --key-file=$KEY",
    "--peer-auto-tls",
    "--peer-trusted-ca-file= --peer-cert-file=$CERT --peer-key-file=$KEY",
    "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA",
    "--data-dir=",
    "--name=a/b --data-dir=data --initial-cluster=a/b=http://$PEER",
    "--config-file=etcd.yml --name=other",
];

/// Unusual settings with which both start.
const ODD: [&str; 7] = [
    "--advertise-client-urls=http://127.0.0.1:0",
    "--auto-compaction-mode revision --auto-compaction-retention 5m --quota-backend-bytes -1 --log-level dpanic",
    "--auto-compaction-retention 1.5h --watch-progress-notify-interval 0 --log-level WARNING --log-format console",
    "--watch-progress-notify-interval 1ns --heartbeat-interval 1 --election-timeout 5",
    "--cors https://a.example:443,http://b.example:80 --host-whitelist a.example,*,127.0.0.1 --max-txn-ops 0 --max-request-bytes 1000",
    "-force -vv --snapshot=1 --peer-election-timeout=5 --version=false --name=a.b_c --initial-cluster=a.b_c=http://$PEER --",
    "--auth-token-ttl 0 --bcrypt-cost 99 --max-request-bytes 104857600 --max-txn-ops 1000000 --auth-token=",
];

/// The values of the flags whose defaults are missing in the help, or ask for nothing.
const VALUES: &str = "\
    name=one data-dir=data initial-cluster=one=https://$PEER listen-peer-urls=https://$PEER \
    initial-advertise-peer-urls=https://$PEER listen-client-urls=https://$SECURE advertise-client-urls=https://$SECURE \
    listen-client-http-urls=https://$SECOND listen-metrics-urls=http://$HEALTH distributed-tracing-address=$SPARE \
    cert-file=$CERT key-file=$KEY trusted-ca-file=$CA client-crl-file=$CRL client-cert-file=$CERT client-key-file=$KEY \
    peer-cert-file=$CERT peer-key-file=$KEY peer-trusted-ca-file=$CA peer-crl-file=$CRL peer-cert-allowed-cn=node1 \
    peer-cert-allowed-hostname=127.0.0.1 \
    cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 tls-max-version=TLS1.3 feature-gates=InitialCorruptCheck=true \
    discovery-cert=$CERT discovery-key=$KEY discovery-cacert=$CA discovery-user=a discovery-password=b discovery-srv-name=a \
    memory-mlock=false enable-grpc-gateway=true backend-batch-interval=100ms max-concurrent-streams=100 \
    bootstrap-defrag-threshold-megabytes=100 compaction-sleep-interval=10ms downgrade-check-time=5s \
    snapshot-catchup-entries=5000 quota-backend-bytes=2147483648 auto-compaction-retention=30m";

/// The help lists these, but etcd lacks the first two, and takes even an empty third one for a request.
const LEFT_OUT: [&str; 3] = ["discovery", "discovery-proxy", "discovery-endpoints"];

/// The switches that stay as they are: they need privileges, or a file for the log.
const UNTURNED: [&str; 2] = ["memory-mlock", "enable-log-rotation"];

/// What the names with a `$` stand for.
struct Host {
    _ca: Ca,
    places: Vec<(&'static str, String)>,
}

impl Host {
    fn new() -> Self {
        let ca = Ca::new();
        let signed = ca.sign("one", &CertSpec::default());
        let files = [
            ("$CERT", signed.cert),
            ("$KEY", signed.key),
            ("$CA", ca.file()),
            ("$CRL", ca.revoke(&[9])),
        ];
        let ports =
            ["$PEER", "$SECURE", "$SECOND", "$HEALTH", "$SPARE"].map(|it| (it, kept_address()));
        let places = files.map(|(name, path)| (name, path.display().to_string()));
        Self { _ca: ca, places: places.into_iter().chain(ports).collect() }
    }

    fn expand(&self, text: &str) -> String {
        self.places.iter().fold(text.to_owned(), |text, (name, it)| text.replace(name, it))
    }

    /// Returns a command for one member without TLS, with further flags.
    fn plain(&self, path: &Path, dir: &TempDir, flags: &str) -> Command {
        let line = self.expand(&format!(
            "--listen-client-urls http://$HEALTH --advertise-client-urls http://$HEALTH --listen-peer-urls http://$PEER \
             --initial-advertise-peer-urls http://$PEER --initial-cluster default=http://$PEER {flags}"
        ));
        let mut command = program(path, &line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(dir.path());
        command
    }

    /// Runs a program until it is healthy. Returns its status and last line if it ends before.
    fn start(&self, command: &mut Command) -> Result<(), (Option<i32>, String)> {
        let (mut server, url) = (Server::launch(command), self.expand("http://$HEALTH/health"));
        let is_healthy =
            || agent(WAIT_TIMEOUT / 30).get(&url).call().is_ok_and(|it| it.status() == 200);
        eventually(&format!("{command:?} is healthy, or has ended"), || {
            is_healthy() || server.has_ended()
        });
        if !server.has_ended() {
            return Ok(());
        }
        let log = server.remaining_log();
        Err((server.wait().code(), log.last().cloned().unwrap_or_default()))
    }
}

/// Returns etcd and this program.
fn programs() -> [PathBuf; 2] {
    [require(&ETCD_3_7).join("etcd"), env!("CARGO_BIN_EXE_etcd").into()]
}

/// Returns each flag of the help with a value.
fn flags(etcd: &Path, host: &Host) -> Vec<(String, String)> {
    let help = String::from_utf8(program(etcd, &["--help"]).output().unwrap().stdout).unwrap();
    let flags = help.lines().filter_map(|line| line.strip_prefix("  --")).map(|line| {
        let (name, default) = line.split_once(' ').unwrap_or((line, ""));
        let own = VALUES.split(' ').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        (name.to_owned(), host.expand(own.unwrap_or(default.trim_matches('\''))))
    });
    let flags: Vec<_> = flags.filter(|(name, _)| !LEFT_OUT.contains(&&**name)).collect();
    assert!(flags.len() > 100, "{help}");
    flags
}

/// Returns the number of milliseconds of a duration such as `5s`.
fn millis(text: &str) -> Option<u32> {
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000)];
    units
        .into_iter()
        .find_map(|(unit, length)| Some(text.strip_suffix(unit)?.parse::<u32>().ok()? * length))
}

/// Writes a value in one of four notations.
fn notation(value: &str, which: usize) -> String {
    let all = match (value, value.parse::<u64>(), millis(value)) {
        ("true", ..) => ["true", "1", "T", "True"].map(str::to_owned),
        ("false", ..) => ["false", "0", "f", "FALSE"].map(str::to_owned),
        (_, Ok(it), _) => {
            [it.to_string(), format!("{it:#x}"), format!("0{it:o}"), format!("0b_{it:b}")]
        }
        (.., Some(it)) => [
            value.to_owned(),
            format!("{:.3}s", f64::from(it) / 1000.0),
            format!("+0h{it}ms"),
            format!("{it}000µs"),
        ],
        _ => return value.to_owned(),
    };
    all[which].clone()
}

/// Returns the YAML file for flags. Each key is given twice, and numbers have an exponent.
fn yaml(flags: &[(String, String)]) -> String {
    const OF_A_PORT: [&str; 5] =
        ["cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "auto-tls"];
    let mut all = json!({"socket-options": {"reuse-address": true, "reuse-port": false}});
    for (name, text) in flags {
        let value = match (&**name, text.parse::<f64>(), millis(text), text.parse::<bool>()) {
            ("log-outputs" | "cipher-suites", ..) => json!([text]),
            ("auto-compaction-retention", ..) => json!(text),
            (_, Ok(number), ..) => json!(number),
            (_, _, Some(millis), _) => json!(u64::from(millis) * 1_000_000),
            (.., Ok(is_on)) => json!(is_on),
            _ => json!(text),
        };
        match name.strip_prefix("peer-") {
            Some(name) if OF_A_PORT.contains(&name) => all["peer-transport-security"][name] = value,
            None if OF_A_PORT.contains(&&**name) => all["client-transport-security"][name] = value,
            _ => all[name] = value,
        }
    }
    let line = |(name, value): (&String, &Value)| match value.as_f64().filter(|_| value.is_f64()) {
        Some(number) => format!("{name}: {}\n", format!("{number:.9e}").replace('e', "e+0")),
        None => format!("{name}: {value}\n"),
    };
    all.as_object().unwrap().iter().map(line).collect::<String>().repeat(2)
}

#[test]
#[ignore = "slow_machine: builds etcd 3.7"]
fn both_start_with_all_flags_in_each_spelling() {
    let programs = programs();
    let host = Host::new();
    let flags = flags(&programs[0], &host);
    let is_switch = |value: &str| value.parse::<bool>().is_ok();
    let mut failures = Vec::new();
    for (path, spelling) in programs.iter().flat_map(|path| (0..6).map(move |at| (path, at))) {
        let (dir, mut command) = (TempDir::new().unwrap(), program(path, &[]));
        let excluded = ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"][spelling % 2];
        for (name, value) in flags.iter().filter(|(name, _)| name != excluded) {
            let written = notation(value, spelling % 4);
            match spelling {
                1 if !is_switch(value) => command.args([format!("-{name}"), written]),
                2 => command.args([format!("--{name}={value}"), format!("-{name}={written}")]),
                3 => {
                    command.env(format!("ETCD_{}", name.to_uppercase().replace('-', "_")), written)
                }
                4 if value == "false" && !UNTURNED.contains(&&**name) => {
                    command.arg(format!("--{name}"))
                }
                4 if value == "true" => command.arg(format!("--{name}=false")),
                5 => continue,
                _ => command
                    .arg(format!("--{name}={}", if spelling == 4 { value } else { &written })),
            };
        }
        if spelling == 5 {
            fs::write(dir.path().join("etcd.yml"), yaml(&flags)).unwrap();
            command.arg("--config-file=etcd.yml");
        }
        let failure = host.start(command.current_dir(dir.path())).err();
        failures.extend(failure.map(|it| (path, spelling, it)));
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
#[ignore = "slow_machine: builds etcd 3.7"]
fn both_start_with_odd_values() {
    let programs = programs();
    let host = Host::new();
    let cases = programs.iter().flat_map(|path| ODD.map(|flags| (path, flags)));
    // etcd accepts this too, but then compacts without a pause, and sometimes panics.
    let cases = cases.chain([(&programs[1], "--auto-compaction-retention -1s")]);
    let failures = cases.filter_map(|(path, flags)| {
        let dir = TempDir::new().unwrap();
        Some((path, flags, host.start(&mut host.plain(path, &dir, flags)).err()?))
    });
    assert_eq!(failures.collect::<Vec<_>>(), []);
}

#[test]
#[ignore = "slow_machine: builds etcd 3.7"]
fn manual_lists_the_settings_with_which_only_etcd_starts() {
    let [etcd, own] = programs();
    let host = Host::new();
    let (_, manual) = include_str!("../../docs/reference/etcd-settings.md")
        .split_once("## Refused settings")
        .unwrap();
    let file = "listen-client-urls: http://$HEALTH\nadvertise-client-urls: http://$HEALTH\nname: default\n\
        listen-peer-urls: http://$PEER\ninitial-advertise-peer-urls: http://$PEER\ninitial-cluster: default=http://$PEER";
    for flags in DIFFERENCES {
        let dirs = [(); 2].map(|()| TempDir::new().unwrap());
        for dir in &dirs {
            fs::write(dir.path().join("etcd.yml"), host.expand(file)).unwrap();
        }
        if flags.contains("--discovery") {
            // A member with data asks no discovery service.
            host.start(&mut host.plain(&etcd, &dirs[0], "")).unwrap();
        }
        assert_eq!(host.start(&mut host.plain(&etcd, &dirs[0], flags)), Ok(()), "{flags}");
        let (status, error) = host.start(&mut host.plain(&own, &dirs[1], flags)).expect_err(flags);
        assert_eq!(status, Some(2), "{flags}: {error}");
        let name = flags.split([' ', '=']).next().unwrap();
        assert!(manual.split("\n#").next().unwrap().contains(&format!("`{name}`")), "{name}");
    }
}

/// Each flag of etcd is tried with values that Go refuses, too: the last release has read some, and ignored others.
#[test]
#[ignore = "last_release: builds that release and etcd 3.7"]
fn what_starts_the_last_release_starts_this_version() {
    let released = require(&LAST_RELEASE).as_path();
    let [etcd, own] = programs();
    let with_value = |odd: Option<&str>| {
        let host = Host::new();
        // Otherwise no difference could show.
        let dir = TempDir::new().unwrap();
        assert_eq!(host.start(&mut host.plain(released, &dir, "")), Ok(()));
        // Without these, the program would listen on its usual ports.
        let keeps_ports = |name: &str| odd.is_none() || !name.starts_with("listen-");
        let lines = flags(&etcd, &host).into_iter().filter(|(name, _)| keeps_ports(name));
        let lines = lines.map(|(name, value)| format!("--{name}={}", odd.unwrap_or(&value)));
        let others = DIFFERENCES.iter().chain(&ODD).filter(|_| odd.is_none());
        let failures = lines.chain(others.map(ToString::to_string)).filter_map(|line| {
            let start = |path| {
                let dir = TempDir::new().unwrap();
                host.start(&mut host.plain(path, &dir, &line))
            };
            let (_, error) = start(&own).err()?;
            start(released).is_ok().then(|| format!("{line}: {error}"))
        });
        failures.collect::<Vec<_>>()
    };
    let failures: Vec<_> = thread::scope(|scope| {
        let values = [None, Some(""), Some("x"), Some("0800")];
        let threads = values.map(|odd| scope.spawn(move || with_value(odd)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "{failures:#?}");
}
