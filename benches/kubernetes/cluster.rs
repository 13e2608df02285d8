//! A cluster of this store or of etcd, and what its processes use.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::support::delay::start_proxy;
use crate::support::kit::eventually;
use crate::support::kit::port::kept_address;
use crate::support::kit::process::{KillOnDrop, command, cpu_time, process_number};

/// A cluster is idle if it uses less than a twentieth of a core for this long.
const IDLE: Duration = Duration::from_millis(200);

/// The number of members, and the delay of their links in each direction.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) members: usize,
    pub(crate) delay: Option<Duration>,
}

/// The addresses of a member.
struct Addresses {
    client: String,
    peer: String,
    /// Where the others reach `peer`.
    advertised: String,
}

/// The members of a cluster, which end with this value.
pub(crate) struct Cluster {
    members: Vec<KillOnDrop>,
    /// Their URLs for clients.
    pub(crate) urls: Vec<String>,
}

impl Cluster {
    pub(crate) fn of_this_store(program: &OsStr, dir: &Path, layout: Layout) -> Self {
        let port = |address: &str| address.rsplit_once(':').unwrap().1.to_owned();
        Self::start(program, dir, layout, |own, all| {
            let mut flags = vec![("-c", port(&own.client)), ("-s", port(&own.peer))];
            if all.len() > 1 {
                let all: Vec<_> = all.iter().map(|it| it.advertised.as_str()).collect();
                flags.extend([("--advertise-peer", own.advertised.clone()), ("-C", all.join(","))]);
            }
            flags
        })
    }

    pub(crate) fn of_etcd(program: &OsStr, dir: &Path, layout: Layout) -> Self {
        Self::start(program, dir, layout, |own, all| {
            let all =
                all.iter().enumerate().map(|(at, it)| format!("m{at}={}", url(&it.advertised)));
            vec![
                ("--listen-client-urls", url(&own.client)),
                ("--advertise-client-urls", url(&own.client)),
                ("--listen-peer-urls", url(&own.peer)),
                ("--initial-advertise-peer-urls", url(&own.advertised)),
                ("--initial-cluster", all.collect::<Vec<_>>().join(",")),
                ("--quota-backend-bytes", (8_u64 << 30).to_string()),
            ]
        })
    }

    /// `flags` gets the addresses of a member, and those of all.
    fn start(
        program: &OsStr,
        dir: &Path,
        Layout { members, delay }: Layout,
        flags: impl Fn(&Addresses, &[Addresses]) -> Vec<(&'static str, String)>,
    ) -> Self {
        let addresses = |_| {
            let peer = kept_address();
            let advertised = delay.map_or(peer.clone(), |delay| start_proxy(peer.clone(), delay));
            Addresses { client: kept_address(), peer, advertised }
        };
        let all: Vec<_> = (0..members).map(addresses).collect();
        let start = |number: usize| {
            let (mut command, name) = (command(program), format!("m{number}"));
            command.args(["--name", &name, "--data-dir"]).arg(dir.join(&name));
            for (flag, value) in flags(&all[number], &all) {
                command.args([flag, &value]);
            }
            KillOnDrop(command.stderr(Stdio::null()).spawn().unwrap())
        };
        let members = (0..members).map(start).collect();
        let urls: Vec<_> = all.iter().map(|it| url(&it.client)).collect();
        for url in &urls {
            eventually("the member is ready", || ureq::get(format!("{url}/readyz")).call().is_ok());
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
        self.members.iter().map(|member| cpu_time(member.0.id())).sum()
    }

    /// Returns the peak resident memory of the largest member, in MiB.
    pub(crate) fn peak_mib(&self) -> u64 {
        let peak = |member: &KillOnDrop| process_number(member.0.id(), "status", "VmHWM:") >> 10;
        self.members.iter().map(peak).max().unwrap()
    }
}

fn url(address: &str) -> String {
    format!("http://{address}")
}
