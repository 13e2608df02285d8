//! Other stores, from the packages of Debian: etcd 3.4 with its v2 API, and Redis.
//!
//! The packages are unpacked into the target directory, not installed, because they would start
//! services.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::{Sample, command};

/// The packages with the programs, and with the libraries of Redis.
const PACKAGES: [&str; 5] =
    ["etcd-server", "redis-server", "redis-tools", "liblzf1", "libjemalloc2"];

/// Downloads packages and unpacks them into a new directory.
const UNPACK: &str = r#"
set -e
rm -rf "$0"
mkdir -p "$0"
cd "$0"
timeout 300 apt-get download "$@" ||
  { timeout 120 apt-get update && timeout 300 apt-get download "$@"; }
for package in *.deb; do dpkg -x "$package" .; done
rm ./*.deb
"#;

/// The timeout for a start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A process that ends with this value.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended before.
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// The unpacked packages.
pub(crate) struct Packages {
    dir: PathBuf,
}

impl Packages {
    /// Unpacks the packages, unless that is done already. Returns `None` where it is impossible, and
    /// where the packages have versions without the v2 API.
    pub(crate) fn unpack() -> Option<Self> {
        let packages = Self { dir: Path::new(env!("CARGO_TARGET_TMPDIR")).join("debian") };
        if !packages.are_usable() {
            let mut unpack = Command::new("sh");
            unpack.args(["-c", UNPACK]).arg(&packages.dir).args(PACKAGES);
            unpack.stdout(Stdio::null()).stderr(Stdio::null()).status().ok()?;
        }
        packages.are_usable().then_some(packages)
    }

    fn are_usable(&self) -> bool {
        self.output("etcd", "--help").contains("--enable-v2")
            && self.output("redis-server", "--version").starts_with("Redis")
    }

    /// Returns the version of a program.
    pub(crate) fn version(&self, program: &str) -> String {
        // "etcd Version: 3.4.23", "Redis server v=7.0.15 sha=…"
        let text = self.output(program, "--version");
        let mut words = text.split_whitespace().map(|word| word.trim_start_matches("v="));
        let is_version = |word: &&str| word.starts_with(|it: char| it.is_ascii_digit());
        words.find(is_version).unwrap_or_default().to_owned()
    }

    /// Returns what a program prints; nothing if it does not run.
    fn output(&self, program: &str, flag: &str) -> String {
        let output = self.command(program).arg(flag).stdout(Stdio::piped()).output();
        output.map_or_else(
            |_| String::new(),
            |output| String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    }

    fn command(&self, program: &str) -> Command {
        let mut command = command(self.dir.join("usr/bin").join(program));
        let libraries = std::fs::read_dir(self.dir.join("usr/lib")).into_iter().flatten();
        let libraries = std::env::join_paths(libraries.map(|entry| entry.unwrap().path())).unwrap();
        command.env("LD_LIBRARY_PATH", libraries);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Starts a cluster of etcd with its v2 API, and returns the URLs for clients. `link` returns
    /// the address at which the other members reach an address.
    pub(crate) fn start_etcd(
        &self,
        dir: &Path,
        members: usize,
        link: impl Fn(String) -> String,
    ) -> (Vec<Process>, Vec<String>) {
        let url = |address: String| format!("http://{address}");
        let clients: Vec<_> = (0..members).map(|_| url(free_address())).collect();
        let peers: Vec<_> = (0..members).map(|_| free_address()).collect();
        let links: Vec<_> = peers.iter().map(|peer| url(link(peer.clone()))).collect();
        let cluster: Vec<_> =
            links.iter().enumerate().map(|(number, link)| format!("{number}={link}")).collect();
        let processes = (0..members).map(|number| {
            let mut command = self.command("etcd");
            command.arg("--enable-v2").arg("--data-dir").arg(dir.join(number.to_string()));
            command.args(["--name", &number.to_string()]);
            command.args(["--listen-client-urls", &clients[number]]);
            command.args(["--advertise-client-urls", &clients[number]]);
            command.args(["--listen-peer-urls", &url(peers[number].clone())]);
            command.args(["--initial-advertise-peer-urls", &links[number]]);
            command.args(["--initial-cluster", &cluster.join(",")]);
            Process(command.spawn().unwrap())
        });
        let processes = processes.collect();
        for client in &clients {
            wait_until(|| ureq::get(format!("{client}/health")).call().is_ok());
        }
        (processes, clients)
    }

    /// Starts Redis, which syncs every write before its response. Returns its port.
    pub(crate) fn start_redis(&self, dir: &Path) -> (Process, String) {
        std::fs::create_dir_all(dir).unwrap();
        let address = free_address();
        let (_, port) = address.split_once(':').unwrap();
        let mut command = self.command("redis-server");
        command.args(["--port", port, "--bind", "127.0.0.1", "--save", "", "--dir"]).arg(dir);
        command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        let process = Process(command.spawn().unwrap());
        wait_until(|| std::net::TcpStream::connect(&address).is_ok());
        (process, port.to_owned())
    }

    /// Sets 10,000 keys in Redis to 256-byte values for about this time, with its own load
    /// generator.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "an estimate")]
    pub(crate) fn load_redis(&self, port: &str, connections: usize, seconds: usize) -> Sample {
        // It only takes a number of requests. A short run shows how many it sends in a second.
        let rate = self.run_redis_benchmark(port, connections, 20 * connections.max(50)).rate;
        self.run_redis_benchmark(port, connections, rate as usize * seconds)
    }

    fn run_redis_benchmark(&self, port: &str, connections: usize, requests: usize) -> Sample {
        let mut command = self.command("redis-benchmark");
        command.args(["-p", port, "-t", "set", "-d", "256", "-r", "10000", "--csv"]);
        command.args(["-c", &connections.to_string(), "-n", &requests.to_string()]);
        let output = command.stdout(Stdio::piped()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        // "test","rps","avg_latency_ms","min_latency_ms","p50…","p95…","p99_latency_ms","max…"
        let line = text.lines().find(|line| line.starts_with("\"SET\"")).unwrap();
        let field = |at: usize| line.split(',').nth(at).unwrap().trim_matches('"').parse().unwrap();
        Sample { rate: field(1), latency: field(6) }
    }
}

/// Returns an address that is free at the moment.
pub(crate) fn free_address() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

pub(crate) fn wait_until(is_ready: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_ready() {
        assert!(started.elapsed() < START_TIMEOUT, "a server of another project does not start");
        thread::sleep(Duration::from_millis(20));
    }
}
