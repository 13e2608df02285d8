//! A cluster of this store or of etcd, and what its processes use.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::support::others::{Process, free_address, wait_until};
use crate::support::{command, process_number};

/// A cluster is idle if it uses less than a twentieth of a core for this long.
const IDLE: Duration = Duration::from_millis(200);

/// The members of a cluster, which end with this value.
pub(crate) struct Cluster {
    members: Vec<Process>,
    /// Their URLs for clients.
    pub(crate) urls: Vec<String>,
}

impl Cluster {
    pub(crate) fn of_this_store(program: &OsStr, dir: &Path, members: usize) -> Self {
        let port = |address: &str| address.rsplit_once(':').unwrap().1.to_owned();
        Self::start(program, dir, members, |number, client, peers| {
            let mut flags = vec![("-c", port(client)), ("-s", port(&peers[number]))];
            flags.extend((peers.len() > 1).then(|| ("-C", peers.join(","))));
            flags
        })
    }

    pub(crate) fn of_etcd(program: &OsStr, dir: &Path, members: usize) -> Self {
        let url = |address: &str| format!("http://{address}");
        Self::start(program, dir, members, |number, client, peers| {
            let all = peers.iter().enumerate().map(|(at, peer)| format!("m{at}={}", url(peer)));
            vec![
                ("--listen-client-urls", url(client)),
                ("--advertise-client-urls", url(client)),
                ("--listen-peer-urls", url(&peers[number])),
                ("--initial-advertise-peer-urls", url(&peers[number])),
                ("--initial-cluster", all.collect::<Vec<_>>().join(",")),
                ("--quota-backend-bytes", (8_u64 << 30).to_string()),
            ]
        })
    }

    /// `flags` gets the number of a member, its address for clients, and those of all for each other.
    fn start(
        program: &OsStr,
        dir: &Path,
        members: usize,
        flags: impl Fn(usize, &str, &[String]) -> Vec<(&'static str, String)>,
    ) -> Self {
        let [clients, peers] =
            [(); 2].map(|()| (0..members).map(|_| free_address()).collect::<Vec<_>>());
        let start = |number: usize| {
            let (mut command, name) = (command(program), format!("m{number}"));
            command.args(["--name", &name, "--data-dir"]).arg(dir.join(&name));
            for (flag, value) in flags(number, &clients[number], &peers) {
                command.args([flag, &value]);
            }
            Process(command.stderr(Stdio::null()).spawn().unwrap())
        };
        let members = (0..members).map(start).collect();
        let urls: Vec<_> = clients.iter().map(|address| format!("http://{address}")).collect();
        for url in &urls {
            wait_until(|| ureq::get(format!("{url}/readyz")).call().is_ok());
        }
        Self { members, urls }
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

    fn time(&self) -> Duration {
        self.members.iter().map(|member| crate::support::cpu_time(member.pid())).sum()
    }

    /// Returns the peak resident memory of the largest member, in MiB.
    pub(crate) fn peak_mib(&self) -> u64 {
        let peak = |member: &Process| process_number(member.pid(), "status", "VmHWM:") >> 10;
        self.members.iter().map(peak).max().unwrap()
    }
}
