//! What takes part in the comparison: servers that respond to the same requests.

use std::path::Path;
use std::time::Duration;

use super::support::others::{Packages, Process};
use super::support::sockets::Connections;
use super::support::{Load, Machine, Sample};

/// The number of keys, which all are set before they are read.
const KEYS: usize = 10_000;

/// How long to wait for an election.
const ELECTION: Duration = Duration::from_millis(500);

/// A kind of request, sent to the leader unless its name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Put,
    Get,
    GetOnFollower,
}

impl Request {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Put => "PUT",
            Self::Get => "GET",
            Self::GetOnFollower => "GET on a follower",
        }
    }
}

/// A kind of contender, for the goals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Machines,
    Bare,
    Etcd,
    Redis,
    Limit,
}

/// A server or a cluster, which runs as long as this value.
#[expect(dead_code, reason = "some fields only end their processes")]
pub(crate) enum Contender<'a> {
    /// Machines of this project.
    Machines(Vec<Machine>),
    /// One of the servers in `bare`, with the requests that it is a reference for.
    Bare { name: &'static str, urls: Vec<String>, requests: &'static [Request] },
    /// Members of a cluster of another etcd, with their URLs.
    Etcd { name: String, urls: Vec<String>, processes: Vec<Process> },
    /// Redis, which only gets writes.
    Redis { name: String, port: String, packages: &'a Packages, process: Process },
    /// Not a server: what connections reach if each gets one response in this time.
    Limit { name: &'static str, round_trip: Duration },
}

impl<'a> Contender<'a> {
    pub(crate) fn bare<const MEMBERS: usize>(
        name: &'static str,
        urls: [String; MEMBERS],
        requests: &'static [Request],
    ) -> Self {
        Self::Bare { name, urls: urls.into(), requests }
    }

    /// Starts a cluster of another etcd. `link` returns the address at which the other members
    /// reach an address.
    pub(crate) fn etcd(
        packages: &Packages,
        dir: &Path,
        members: usize,
        link: impl Fn(String) -> String,
    ) -> Self {
        let (processes, urls) = packages.start_etcd(dir, members, link);
        let version = packages.version("etcd");
        Self::Etcd { name: format!("etcd {version}, v2 API"), urls, processes }
    }

    pub(crate) fn redis(packages: &'a Packages, dir: &Path) -> Self {
        let (process, port) = packages.start_redis(dir);
        let version = packages.version("redis-server");
        let name = format!("Redis {version}, appendfsync always");
        Self::Redis { name, port, packages, process }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Machines(_) => "this etcd",
            Self::Bare { name, .. } | Self::Limit { name, .. } => name,
            Self::Etcd { name, .. } | Self::Redis { name, .. } => name,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Machines(_) => Kind::Machines,
            Self::Bare { .. } => Kind::Bare,
            Self::Etcd { .. } => Kind::Etcd,
            Self::Redis { .. } => Kind::Redis,
            Self::Limit { .. } => Kind::Limit,
        }
    }

    /// Sets all keys, so that they can be read.
    pub(crate) fn fill(&self) {
        let keys = match self {
            Self::Machines(_) => "/v1/keys/bench/key-",
            Self::Etcd { .. } => "/v2/keys/bench/key-",
            Self::Bare { .. } | Self::Redis { .. } | Self::Limit { .. } => return,
        };
        let value = "v".repeat(256);
        let paths = (0..KEYS).map(|key| format!("{keys}{key}"));
        Connections::open(self.url(Request::Put), 64).send(paths, Some(&value));
    }

    /// Measures a run. Returns `None` if this is no reference for such requests.
    pub(crate) fn measure(
        &self,
        load: &Load<'_>,
        request: Request,
        connections: usize,
    ) -> Option<Sample> {
        let method = match (self, request) {
            (Self::Bare { requests, .. }, _) if !requests.contains(&request) => return None,
            (Self::Machines(_) | Self::Bare { .. }, Request::Put) => "PUT",
            (Self::Machines(_) | Self::Bare { .. }, _) => "GET",
            (Self::Etcd { .. }, Request::Put) => "PUT v2",
            (Self::Etcd { .. }, _) => "GET v2",
            (Self::Redis { port, packages, .. }, Request::Put) => {
                return Some(packages.load_redis(port, connections, load.seconds));
            }
            (Self::Redis { .. }, _) => return None,
            (Self::Limit { round_trip, .. }, _) => {
                let seconds = round_trip.as_secs_f64();
                return Some(Sample { rate: connections as f64 / seconds, latency: seconds * 1e3 });
            }
        };
        Some(load.measure(method, connections, self.url(request)))
    }

    /// Returns the URL of the member that gets such requests. An election may have changed it.
    fn url(&self, request: Request) -> &str {
        let (urls, leads): (Vec<&str>, Vec<bool>) = match self {
            Self::Machines(machines) => {
                machines.iter().map(|machine| (&*machine.url, machine.leads())).unzip()
            }
            Self::Etcd { urls, .. } => urls.iter().map(|url| (&**url, leads(url))).unzip(),
            Self::Bare { urls, .. } => {
                urls.iter().enumerate().map(|(at, url)| (&**url, at == 0)).unzip()
            }
            Self::Redis { .. } | Self::Limit { .. } => unreachable!("it is no HTTP server"),
        };
        match leads.iter().position(|leads| *leads) {
            Some(leader) if request == Request::GetOnFollower => urls[(leader + 1) % urls.len()],
            Some(leader) => urls[leader],
            None => {
                std::thread::sleep(ELECTION);
                self.url(request)
            }
        }
    }
}

/// Returns whether a member of another etcd is the leader.
fn leads(url: &str) -> bool {
    let mut statistics = ureq::get(format!("{url}/v2/stats/self")).call().unwrap();
    statistics.body_mut().read_to_string().unwrap().contains("\"state\":\"StateLeader\"")
}
