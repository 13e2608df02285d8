//! A cluster of real processes. Each machine keeps its ports across restarts.
#![allow(dead_code, reason = "each test program uses only a part")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use ureq::tls::TlsConfig;

use super::port::Port;
use super::proxy::{Cut, Network};
use super::users;
use super::{Credentials, Server, etcd, etcd_with_memory, eventually, program};

/// A cluster, created by its first machine.
pub struct Cluster {
    dir: TempDir,
    /// The machines; `None` if one does not run.
    pub servers: Vec<Option<Server>>,
    /// The client port and the peer port of each machine.
    ports: Vec<(Port, Port)>,
    /// Arguments of all machines.
    args: Vec<String>,
    /// The machines that `-C` names, the same ones for each machine. If there are none, each joins
    /// through the first machine.
    pub listed: Vec<usize>,
    /// The first machine that is not replaced.
    oldest: usize,
    /// Further arguments of each machine.
    own_args: Box<dyn Fn(usize) -> Vec<String> + Send + Sync>,
    /// The TLS configuration of clients, if the machines use TLS.
    pub trust: Option<TlsConfig>,
    /// The credentials of clients, if authentication is enabled.
    pub credentials: Option<Credentials>,
    /// The proxies between the machines, if links can be cut.
    network: Option<Network>,
    /// The programs of machines that run another release.
    released: BTreeMap<usize, PathBuf>,
    /// The MiB of memory of the machines that have a limit from their next start on.
    pub memory: BTreeMap<usize, u64>,
}

impl Cluster {
    /// Starts this many machines and waits until all have a vote.
    pub fn start(machines: usize, args: &[&str]) -> Self {
        Self::new(None, args).with(machines)
    }

    /// The same, with individual arguments for each machine.
    pub fn start_each(
        machines: usize,
        own_args: impl Fn(usize) -> Vec<String> + Send + Sync + 'static,
        trust: Option<TlsConfig>,
    ) -> Self {
        let own_args = Box::new(own_args);
        Self { own_args, trust, ..Self::new(None, &[]) }.with(machines)
    }

    /// The same, with arguments that only apply to the first start.
    pub fn start_with_first_args(machines: usize, first: &[&str]) -> Self {
        let mut cluster = Self::start(machines, first);
        cluster.args.clear();
        cluster
    }

    /// The same, with a proxy before each machine, so that its links can be cut.
    pub fn start_behind_proxies(machines: usize, args: &[&str]) -> Self {
        Self::new(Some(Network::default()), args).with(machines)
    }

    fn new(network: Option<Network>, args: &[&str]) -> Self {
        let args = args.iter().map(|&arg| arg.to_owned()).collect();
        let (dir, own_args) = (TempDir::new().unwrap(), Box::new(|_| Vec::new()));
        let (servers, ports) = (Vec::new(), Vec::new());
        let released = BTreeMap::new();
        Self {
            dir,
            servers,
            ports,
            args,
            listed: Vec::new(),
            oldest: 0,
            own_args,
            trust: None,
            credentials: None,
            network,
            released,
            memory: BTreeMap::new(),
        }
    }

    /// Reserves the ports of machines whose `-C` names all of them, and starts none.
    pub fn listed(machines: usize) -> Self {
        let ports = (0..machines).map(|_| (Port::keep(), Port::keep())).collect();
        let servers = (0..machines).map(|_| None).collect();
        Self { servers, ports, listed: (0..machines).collect(), ..Self::new(None, &[]) }
    }

    /// Starts a machine for each program; `None` is the current version.
    pub fn start_programs(programs: &[Option<&Path>], args: &[&str]) -> Self {
        let mut cluster = Self::new(None, args);
        for (at, program) in programs.iter().enumerate() {
            cluster.set_program(at, *program);
        }
        cluster.with(programs.len())
    }

    /// Sets the program that a machine runs from its next start on; `None` is the current version.
    pub fn set_program(&mut self, at: usize, program: Option<&Path>) {
        match program {
            Some(program) => drop(self.released.insert(at, program.to_owned())),
            None => drop(self.released.remove(&at)),
        }
    }

    fn with(mut self, machines: usize) -> Self {
        (0..machines).for_each(|_| self.add());
        eventually("all machines have a vote", || {
            let list = self.list();
            list.matches("\"role\":\"follower\"").count() == machines - 1
        });
        self
    }

    /// Enables authentication. All clients then use the user `root`.
    pub fn enable_auth(&mut self) {
        users::enable_auth(self.server(0));
        self.set_credentials(Credentials::password("root", users::ROOT));
    }

    /// Sets the credentials of all clients.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        for server in self.servers.iter_mut().flatten() {
            server.credentials = Some(credentials.clone());
        }
        self.credentials = Some(credentials);
    }

    /// Sets the individual arguments that apply from the next start on.
    pub fn change_own_args(
        &mut self,
        own_args: impl Fn(usize) -> Vec<String> + Send + Sync + 'static,
    ) {
        self.own_args = Box::new(own_args);
    }

    /// Adds a machine and waits until it is ready.
    pub fn add(&mut self) {
        let at = self.servers.len();
        self.servers.push(None);
        self.launch_new(at);
        self.wait(at);
    }

    /// Starts a stopped machine with its previous arguments and further ones.
    pub fn launch(&mut self, at: usize, args: &[&str]) {
        let (clients, peers) = &self.ports[at];
        let (clients, peers) = (clients.number(), peers.number());
        let args_of_ports = ["-c", &clients, "-s", &peers];
        let mut command = match (self.released.get(&at), self.memory.get(&at)) {
            (Some(released), _) => program(released, &args_of_ports),
            (None, Some(mebibytes)) => etcd_with_memory(*mebibytes, &args_of_ports),
            (None, None) => etcd(&args_of_ports),
        };
        command.arg("-d").arg(self.dir(at)).args(&self.args).args((self.own_args)(at)).args(args);
        if let Some(network) = &self.network {
            command.args(["--advertise-peer", network.address(at)]);
        }
        let through: Vec<_> = match &self.listed[..] {
            [] => (self.oldest..at).take(1).map(|first| self.peer_address(first)).collect(),
            listed => listed.iter().map(|at| self.peer_address(*at)).collect(),
        };
        if !through.is_empty() {
            command.arg("-C").arg(through.join(","));
        }
        let mut server = Server::launch(&mut command);
        server.trust.clone_from(&self.trust);
        server.credentials.clone_from(&self.credentials);
        self.servers[at] = Some(server);
    }

    /// Starts a new machine without waiting for it.
    pub fn launch_new(&mut self, at: usize) {
        let ports = (Port::keep(), Port::keep());
        if let Some(network) = &mut self.network {
            network.add(ports.1.address());
        }
        self.ports.push(ports);
        self.launch(at, &[]);
    }

    /// Waits until a machine is ready.
    pub fn wait(&mut self, at: usize) {
        self.servers[at].as_mut().unwrap().wait_until_ready();
        if let Some(network) = &self.network {
            network.name(at, self.id(at));
        }
    }

    /// Waits until a machine has logged a text since its start.
    pub fn wait_for_log(&mut self, at: usize, text: &str) -> String {
        let server = self.servers[at].as_mut().unwrap();
        let at_start = server.startup_log.iter().find(|line| line.contains(text)).cloned();
        at_start.unwrap_or_else(|| server.wait_for_log(text))
    }

    /// Stops a machine with SIGTERM. Returns its last log lines.
    pub fn terminate(&mut self, at: usize) -> Vec<String> {
        let (status, log) = self.servers[at].take().unwrap().stop("-TERM");
        assert!(status.success(), "{log:?}");
        log
    }

    /// Stops a machine with SIGTERM, and starts it again. Returns the last log lines of the old process.
    pub fn restart(&mut self, at: usize) -> Vec<String> {
        let log = self.terminate(at);
        self.launch(at, &[]);
        self.wait(at);
        log
    }

    /// Runs `etcd machine ACTION` for a machine, through another one. Returns its output, or its error.
    pub fn machine(&self, action: &str, at: usize, through: usize) -> Result<String, String> {
        let args = ["machine", action, &name(at), "-u", &self.server(through).url];
        let output = etcd(&args).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    /// Makes a machine the leader, through another one. The leader refuses that while a disk is slow.
    pub fn make_leader(&self, at: usize, through: usize) {
        eventually("the chosen machine leads", || {
            self.machine("lead", at, through).is_ok() && self.leader() == at
        });
    }

    /// Adds a machine, and removes the oldest one once the new one is `complete`.
    pub fn replace_oldest(&mut self, complete: impl Fn(&Server)) {
        let new = self.servers.len();
        self.add();
        complete(self.server(new));
        self.machine("remove", self.oldest, new).unwrap();
        self.servers[self.oldest] = None;
        self.oldest += 1;
        self.leader();
    }

    /// Kills a machine.
    pub fn kill(&mut self, at: usize) {
        self.servers[at].take().unwrap().kill();
    }

    /// Gives a machine other ports from its next start on.
    pub fn change_ports(&mut self, at: usize) {
        assert!(self.network.is_none(), "its proxy forwards to the old port");
        self.ports[at] = (Port::keep(), Port::keep());
    }

    /// Cuts a machine off from the others, in both directions.
    pub fn cut(&self, at: usize, cut: Cut) {
        self.network.as_ref().unwrap().cut(at, cut);
    }

    /// Silences the connections to the peer port of a machine. Those that it opens work.
    pub fn block_port(&self, at: usize) {
        self.network.as_ref().unwrap().block_port(at);
    }

    /// Drops the large packets that a machine sends. Its heartbeats pass.
    pub fn drop_large(&self, at: usize) {
        self.network.as_ref().unwrap().drop_large(at);
    }

    /// Drops the responses of a machine to one other machine.
    pub fn drop_responses(&self, of: usize, to: usize) {
        self.network.as_ref().unwrap().drop_responses(of, to);
    }

    /// Limits the bandwidth of all links between machines.
    pub fn slow_down(&self, bytes_per_second: u32) {
        self.network.as_ref().unwrap().slow_down(bytes_per_second);
    }

    /// The number of bytes that the machines have sent to each other.
    pub fn bytes_sent(&self) -> u64 {
        self.network.as_ref().unwrap().bytes_sent()
    }

    /// Ends a cut.
    pub fn heal(&self, at: usize) {
        self.network.as_ref().unwrap().heal(at);
    }

    /// The data directory of a machine.
    pub fn dir(&self, at: usize) -> PathBuf {
        self.dir.path().join(name(at))
    }

    /// A running machine.
    pub fn server(&self, at: usize) -> &Server {
        self.servers[at].as_ref().unwrap()
    }

    /// The running machines.
    pub fn running(&self) -> impl Iterator<Item = &Server> {
        assert!(self.servers.iter().any(Option::is_some), "no machine is running");
        self.servers.iter().flatten()
    }

    /// Returns the leader, once all running machines agree on it.
    pub fn leader(&self) -> usize {
        self.leader_of(|_| true)
    }

    /// The same, without a machine that is unreachable and does not lead.
    pub fn leader_without(&self, away: usize) -> usize {
        self.leader_of(|at| at != away)
    }

    fn leader_of(&self, counts: impl Fn(usize) -> bool) -> usize {
        let counted = |at: &usize| self.servers[*at].is_some() && counts(*at);
        let counted: Vec<_> = (0..self.servers.len()).filter(counted).collect();
        let mut leader = None;
        eventually("all machines follow the same leader", || {
            let mut followed = counted.iter().map(|at| self.followed_by(*at));
            leader = followed.next().flatten().filter(|first| counted.contains(first));
            leader.is_some() && followed.all(|next| next == leader)
        });
        leader.unwrap()
    }

    /// The machine that another one considers the leader.
    fn followed_by(&self, at: usize) -> Option<usize> {
        let reply = self.server(at).try_get("/leader").filter(|reply| reply.status == 200)?;
        let (_scheme, address) = reply.body.trim_end().split_once("://")?;
        (0..self.servers.len()).find(|at| self.peer_address(*at) == address)
    }

    /// The address at which the others reach a machine.
    pub fn peer_address(&self, at: usize) -> String {
        match &self.network {
            Some(network) => network.address(at).to_owned(),
            None => self.ports[at].1.address(),
        }
    }

    /// The address of a machine for clients.
    pub fn client_address(&self, at: usize) -> String {
        self.ports[at].0.address()
    }

    /// The id that a machine uses in messages to the others.
    pub fn id(&self, at: usize) -> u64 {
        let mut id = None;
        eventually("the machine is in its own member list", || {
            let list = self.server(at).get("/v1/machines?detail=true").body;
            let list: Vec<serde_json::Value> = serde_json::from_str(&list).unwrap();
            let own = list.iter().find(|machine| machine["name"] == name(at));
            id = own.and_then(|own| u64::from_str_radix(own["id"].as_str()?, 16).ok());
            id.is_some()
        });
        id.unwrap()
    }

    /// The members with their roles, as JSON.
    pub fn list(&self) -> String {
        self.running().next().unwrap().get("/v1/machines?detail=true").body
    }
}

fn name(at: usize) -> String {
    format!("node{}", at + 1)
}
