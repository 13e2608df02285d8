//! A cluster of this store or of etcd, and what its processes use.
#![allow(dead_code, reason = "each benchmark uses only a part")]

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{major, minor};

use crate::support::delay::start_proxy;
use crate::support::go;
use crate::support::kit::certs::{Ca, CertSpec};
use crate::support::kit::port::kept_address;
use crate::support::kit::process::{
    KillOnDrop, command, cpu_time, process_number, reset_peak, signal,
};
use crate::support::kit::{WAIT_TIMEOUT, agent, agent_of, eventually};

/// A cluster is idle if it uses less than a twentieth of a core for this long.
const IDLE: Duration = Duration::from_millis(200);

/// The number of members, and the delay of their links in each direction.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) members: usize,
    pub(crate) delay: Option<Duration>,
}

impl Layout {
    fn addresses(self) -> Vec<Addresses> {
        let addresses = |_| {
            let (client, peer) = (kept_address(), kept_address());
            let advertised = self.delay.map_or(peer.clone(), |it| start_proxy(peer.clone(), it));
            Addresses { http: client.clone(), client, peer, advertised }
        };
        (0..self.members).map(addresses).collect()
    }
}

/// The addresses of a member.
struct Addresses {
    client: String,
    /// Where it serves health checks and metrics.
    http: String,
    peer: String,
    /// Where the others reach `peer`.
    advertised: String,
}

struct Member {
    command: Command,
    process: KillOnDrop,
    dir: PathBuf,
    http_url: String,
}

impl Member {
    fn pid(&self) -> u32 {
        self.process.0.id()
    }
}

/// The members of a cluster, which end with this value.
pub(crate) struct Cluster {
    members: Vec<Member>,
    agent: ureq::Agent,
    /// Their URLs for clients.
    pub(crate) urls: Vec<String>,
    /// Their addresses for each other.
    pub(crate) peers: Vec<String>,
}

impl Cluster {
    pub(crate) fn of_this_store(program: &OsStr, dir: &Path, layout: Layout) -> Self {
        let port = |address: &str| address.rsplit_once(':').unwrap().1.to_owned();
        let all = layout.addresses();
        Self::start(program, dir, &all, "http", agent(WAIT_TIMEOUT), |number, command| {
            let own = &all[number];
            command.args(["-c", &port(&own.client), "-s", &port(&own.peer)]);
            if all.len() > 1 {
                let all: Vec<_> = all.iter().map(|it| it.advertised.as_str()).collect();
                command.args(["--advertise-peer", &own.advertised, "-C", &all.join(",")]);
            }
        })
    }

    pub(crate) fn of_etcd(program: &OsStr, dir: &Path, layout: Layout) -> Self {
        let all = layout.addresses();
        Self::start(program, dir, &all, "http", agent(WAIT_TIMEOUT), |number, command| {
            command.args(etcd_flags("http", &all[number], &all));
        })
    }

    /// Starts the build of this store that `ETCD_OTHER` names, or else etcd.
    pub(crate) fn of_other(dir: &Path, layout: Layout) -> Self {
        match std::env::var_os("ETCD_OTHER") {
            Some(other) => Self::of_this_store(&other, dir, layout),
            None => Self::of_etcd(&go::etcd(), dir, layout),
        }
    }

    /// Starts three members of either store with etcd's flags, and mutual TLS for clients and peers.
    /// `configure` can add to the command of each.
    pub(crate) fn with_mtls(
        program: &OsStr,
        dir: &Path,
        ca: &Ca,
        configure: impl Fn(usize, &mut Command),
    ) -> Self {
        let mut all = Layout { members: 3, delay: None }.addresses();
        // On a port with TLS that also serves HTTP, etcd passes gRPC through a slower server.
        for addresses in &mut all {
            addresses.http = kept_address();
        }
        let signed = ca.sign("member", &CertSpec::default());
        let agent = agent_of(WAIT_TIMEOUT, Some(&ca.trust(Some(&signed))), None);
        Self::start(program, dir, &all, "https", agent, |number, command| {
            command.args(etcd_flags("https", &all[number], &all));
            command.arg(format!("--listen-client-http-urls=https://{}", all[number].http));
            for port in ["--", "--peer-"] {
                command.arg(format!("{port}cert-file")).arg(&signed.cert);
                command.arg(format!("{port}key-file")).arg(&signed.key);
                command.arg(format!("{port}trusted-ca-file")).arg(ca.file());
                command.arg(format!("{port}client-cert-auth"));
            }
            configure(number, command);
        })
    }

    fn start(
        program: &OsStr,
        dir: &Path,
        all: &[Addresses],
        scheme: &str,
        agent: ureq::Agent,
        configure: impl Fn(usize, &mut Command),
    ) -> Self {
        let start = |number: usize| {
            let (mut command, name) = (command(program), format!("m{number}"));
            let dir = dir.join(&name);
            command.args(["--name", &name, "--data-dir"]).arg(&dir).stderr(Stdio::null());
            configure(number, &mut command);
            let process = KillOnDrop(command.spawn().unwrap());
            Member { command, process, dir, http_url: format!("{scheme}://{}", all[number].http) }
        };
        let members = (0..all.len()).map(start).collect();
        let urls = all.iter().map(|it| format!("{scheme}://{}", it.client)).collect();
        let peers = all.iter().map(|it| it.peer.clone()).collect();
        let cluster = Self { members, agent, urls, peers };
        cluster.wait_until_ready();
        cluster
    }

    pub(crate) fn wait_until_ready(&self) {
        for member in &self.members {
            eventually("the member is ready", || self.get(member, "/readyz").is_some());
        }
    }

    /// Returns the body of a successful response.
    fn get(&self, member: &Member, path: &str) -> Option<String> {
        let response = self.agent.get(format!("{}{path}", member.http_url)).call().ok()?;
        response.status().is_success().then(|| response.into_body().read_to_string().ok())?
    }

    /// Returns the number of the member that leads.
    pub(crate) fn leader(&self) -> usize {
        let leads = |member: &Member| {
            self.get(member, "/metrics").is_some_and(|it| it.contains("\netcd_server_is_leader 1"))
        };
        let mut leader = None;
        eventually("a member leads", || {
            leader = self.members.iter().position(leads);
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Stops a member with SIGTERM, and starts it again. Does not wait until it is ready.
    pub(crate) fn restart(&mut self, number: usize) {
        let member = &mut self.members[number];
        signal(member.pid(), "-TERM");
        eventually("the member has stopped", || member.process.0.try_wait().unwrap().is_some());
        member.process = KillOnDrop(member.command.spawn().unwrap());
    }

    /// Returns the process id of a member.
    pub(crate) fn pid(&self, number: usize) -> u32 {
        self.members[number].pid()
    }

    /// Returns the data directory of a member.
    pub(crate) fn dir(&self, number: usize) -> &Path {
        &self.members[number].dir
    }

    /// Waits until the members have finished their work in the background. Returns the processor time
    /// that they have used up to then.
    pub(crate) fn time_when_idle(&self) -> Duration {
        loop {
            let before = self.time();
            std::thread::sleep(IDLE);
            if self.time() <= before + IDLE / 20 {
                return before;
            }
        }
    }

    /// Returns a counter of the processor time of all members, which continues after a restart.
    pub(crate) fn time(&self) -> Duration {
        let running: Duration = self.members.iter().map(|member| cpu_time(member.pid())).sum();
        running + time_of_ended_children()
    }

    /// Returns a counter of the bytes that any process writes to their disk. That of a process is no use: for
    /// each small synced write, it may count a whole unit of the page cache, of up to 2 MiB.
    pub(crate) fn bytes_written(&self) -> u64 {
        let device = self.members[0].dir.metadata().unwrap().dev();
        let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
        let counters = std::fs::read_to_string(path).expect("TMPDIR is on a block device");
        let sectors: u64 = counters.split_whitespace().nth(6).unwrap().parse().unwrap();
        sectors * 512
    }

    /// Returns the peak resident memory of the largest member, in MiB.
    pub(crate) fn peak_mib(&self) -> u64 {
        let peak = |member: &Member| process_number(member.pid(), "status", "VmHWM:") >> 10;
        self.members.iter().map(peak).max().unwrap()
    }

    pub(crate) fn reset_peaks(&self) {
        self.members.iter().map(Member::pid).for_each(reset_peak);
    }

    /// Returns the disk space of the largest data directory, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.members.iter().map(|member| disk_bytes(&member.dir)).max().unwrap()
    }
}

fn etcd_flags(scheme: &str, own: &Addresses, all: &[Addresses]) -> [String; 6] {
    let all = all.iter().enumerate().map(|(at, it)| format!("m{at}={scheme}://{}", it.advertised));
    [
        format!("--listen-client-urls={scheme}://{}", own.client),
        format!("--advertise-client-urls={scheme}://{}", own.client),
        format!("--listen-peer-urls={scheme}://{}", own.peer),
        format!("--initial-advertise-peer-urls={scheme}://{}", own.advertised),
        format!("--initial-cluster={}", all.collect::<Vec<_>>().join(",")),
        format!("--quota-backend-bytes={}", 8_u64 << 30),
    ]
}

/// Returns the sum of `cutime` and `cstime` of this process, which count hundredths of a second.
fn time_of_ended_children() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(13).take(2);
    times.map(|ticks| Duration::from_millis(10) * ticks.parse::<u32>().unwrap()).sum()
}

/// Returns the space of a file, or of a directory with all below it. Files may vanish meanwhile.
fn disk_bytes(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let below: u64 = entries.map(|entry| disk_bytes(&entry.path())).sum();
    below + path.metadata().map_or(0, |it| it.blocks() * 512)
}
