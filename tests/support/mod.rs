//! The kit with which tests and benchmarks start real machines on free ports, and send requests to them.
#![allow(dead_code, reason = "tests and benchmarks each use only a part")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::print_stderr, reason = "a failing test prints the logs of its machines")]
#![allow(unreachable_pub, reason = "several test programs share this")]

pub mod advised;
pub mod certs;
pub mod checkpoints;
pub mod cluster;
pub mod conditions;
pub mod etcd3;
pub mod http;
pub mod kubernetes_values;
pub mod metrics;
pub mod pages;
pub mod port;
pub mod process;
pub mod proxy;
pub mod replay;
pub mod require;
pub mod scripts_are_tests;
pub mod small_disk;
pub mod timeout;
pub mod users;
pub mod writers;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

pub use http::{Lines, Reply, agent, agent_of};
pub use process::{KillOnDrop, signal, time_waiting_for_cpu};
pub use users::Credentials;

/// The longest time to wait for anything. It is far longer than needed on a busy machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Sets a flag when it is dropped, so that the threads of a scope stop even if the test fails.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A running server.
pub struct Server {
    child: Child,
    /// The log lines that were not read yet.
    lines: Mutex<Receiver<String>>,
    /// The URL for clients.
    pub url: String,
    /// The URL for other machines.
    pub peer_url: String,
    /// The TLS configuration of its client, if it uses TLS.
    pub trust: Option<ureq::tls::TlsConfig>,
    /// The credentials of its clients, if authentication is enabled.
    pub credentials: Option<Credentials>,
    /// The log lines up to the last one waited for.
    pub startup_log: Vec<String>,
}

/// The current program with these arguments.
pub fn etcd(args: &[&str]) -> Command {
    let mut command = program(Path::new(env!("CARGO_BIN_EXE_etcd")), args);
    command.envs(std::env::var_os("TEST_WORKERS").map(|count| ("ETCD_WORKERS", count)));
    command
}

/// The current program with these arguments, and so many MiB for its data (`ulimit -d`).
pub fn etcd_with_memory(mebibytes: u64, args: &[&str]) -> Command {
    etcd_with_limit(&format!("-d {}", mebibytes << 10), args)
}

/// The current program with these arguments, after `ulimit` with this option and value.
pub fn etcd_with_limit(limit: &str, args: &[&str]) -> Command {
    let script = format!(r#"ulimit {limit} && exec "$0" "$@""#);
    program(Path::new("sh"), &[&["-c", &script, env!("CARGO_BIN_EXE_etcd")], args].concat())
}

/// Another program with these arguments.
pub fn program(program: &Path, args: &[&str]) -> Command {
    timeout::begin();
    let mut command = process::command(program);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A command that builds in the target directory of the tests.
///
/// It lacks the variables with which cargo describes this package to its tests. The build script of ring
/// depends on them, so ring and everything above it would be built again, now and for the next run.
pub fn build_command(program: &str) -> Command {
    let mut command = Command::new(program);
    // `.ci/timed` sets this one, on which other build scripts depend.
    command.env_remove("RUSTC_BOOTSTRAP");
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

impl Server {
    /// Starts on a data directory and free ports.
    pub fn start(dir: &Path) -> Self {
        Self::start_with(dir, &["-c", "0", "-s", "0"])
    }

    /// Starts on a data directory and ports that stay free for a restart.
    pub fn start_on_kept_ports(dir: &Path) -> Self {
        let [clients, peers] = [(); 2].map(|()| port::kept_port().to_string());
        Self::start_with(dir, &["-c", &clients, "-s", &peers])
    }

    /// Starts on a data directory with further arguments.
    ///
    /// # Panics
    ///
    /// If the process ends before it is ready.
    pub fn start_with(dir: &Path, args: &[&str]) -> Self {
        Self::start_command(etcd(args).arg("-d").arg(dir))
    }

    /// Starts on a data directory with a limit of open files.
    pub fn start_limited(dir: &Path, files: u32) -> Self {
        Self::start_command(
            etcd_with_limit(&format!("-n {files}"), &["-c", "0", "-s", "0", "-d"]).arg(dir),
        )
    }

    /// Starts a command and waits until the server is ready.
    pub fn start_command(command: &mut Command) -> Self {
        let mut server = Self::launch(command);
        server.wait_until_ready();
        server
    }

    /// Waits until the server is ready.
    ///
    /// # Panics
    ///
    /// If it ends before.
    pub fn wait_until_ready(&mut self) {
        self.wait_for_log(" ready in ");
    }

    /// Waits for a log line with this text and returns it.
    ///
    /// # Panics
    ///
    /// If the process ends before.
    pub fn wait_for_log(&mut self, what: &str) -> String {
        // A benchmark may replay gigabytes.
        let deadline = Instant::now() + WAIT_TIMEOUT * if timeout::is_benchmark() { 60 } else { 2 };
        while !self.startup_log.last().is_some_and(|line| line.contains(what)) {
            self.read_log_line(deadline);
        }
        self.startup_log.last().unwrap().clone()
    }

    /// Starts a command without waiting for the server.
    pub fn launch(command: &mut Command) -> Self {
        timeout::begin();
        // Ctrl-C ends a benchmark with its machines.
        if !timeout::is_benchmark() {
            command.process_group(0);
        }
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Self {
            child,
            lines: Mutex::new(lines),
            url: String::new(),
            peer_url: String::new(),
            trust: None,
            credentials: None,
            startup_log: Vec::new(),
        }
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: &str) {
        self::signal(self.child.id(), signal);
    }

    /// Sends a GET request; `None` if there is no response.
    pub fn try_get(&self, path: &str) -> Option<Reply> {
        Reply::read(self.agent(WAIT_TIMEOUT).get(format!("{}{path}", self.url)).call()).ok()
    }

    /// Reads one log line of the start.
    fn read_log_line(&mut self, deadline: Instant) {
        let line = self
            .lines
            .lock()
            .unwrap()
            .recv_timeout(deadline.saturating_duration_since(Instant::now()));
        let line = line.unwrap_or_else(|_| panic!("not ready: {:#?}", self.startup_log));
        if let Some((_, urls)) = line.split_once("INFO clients: ") {
            let (clients, peers) = urls.split_once("  peers: ").unwrap();
            (self.url, self.peer_url) = (clients.to_owned(), peers.to_owned());
        }
        self.startup_log.push(line);
    }

    /// Sends a GET request.
    pub fn get(&self, path: &str) -> Reply {
        let url = format!("{}{path}", self.url);
        let result = self.client().get(&url).call();
        Reply::of(result, || format!("GET {url}"))
    }

    /// Sends a POST request with a form.
    pub fn post(&self, path: &str, form: &[(&str, &str)]) -> Reply {
        let url = format!("{}{path}", self.url);
        let result = self.client().post(&url).send_form(form.iter().copied());
        Reply::of(result, || format!("POST {url} {form:?}"))
    }

    /// Sends a PUT request with a form.
    pub fn put(&self, path: &str, form: &[(&str, &str)]) -> Reply {
        let url = format!("{}{path}", self.url);
        let result = self.client().put(&url).send_form(form.iter().copied());
        Reply::of(result, || format!("PUT {url}"))
    }

    /// Sends a DELETE request.
    pub fn delete(&self, path: &str) -> Reply {
        let url = format!("{}{path}", self.url);
        let result = self.client().delete(&url).call();
        Reply::of(result, || format!("DELETE {url}"))
    }

    /// Sends a request with any method and headers.
    pub fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> Reply {
        let request = ureq::http::Request::builder().method(method);
        let request = headers
            .iter()
            .fold(request.uri(format!("{}{path}", self.url)), |request, (name, value)| {
                request.header(*name, value.as_bytes())
            });
        let agent = self.client();
        let request = agent.configure_request(request.body(()).unwrap());
        let result = agent.run(request.allow_non_standard_methods(true).build());
        Reply::of(result, || format!("{method} {path} {headers:?}"))
    }

    /// Opens a stream, which is read line by line. The timeout applies to each read, since a
    /// stream may be long.
    pub fn lines(&self, path: &str, headers: &[(&str, &str)]) -> Lines {
        let url = format!("{}{path}", self.url);
        let agent = self.agent(WAIT_TIMEOUT);
        let request = agent
            .get(&url)
            .config()
            .timeout_global(Some(5 * WAIT_TIMEOUT))
            .timeout_per_read(Some(WAIT_TIMEOUT));
        let mut request = request.build();
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let reply = request.call().unwrap_or_else(|error| panic!("GET {url}: {error}"));
        assert_eq!(reply.status(), 200, "GET {url}");
        Lines::of(reply)
    }

    /// The client of this thread for ordinary requests.
    fn client(&self) -> ureq::Agent {
        thread_local! {
            /// It keeps connections open, since a new one takes more time than a request.
            static CLIENT: ureq::Agent = agent(WAIT_TIMEOUT);
        }
        match (&self.trust, &self.credentials) {
            (None, None) => CLIENT.with(ureq::Agent::clone),
            _ => self.agent(WAIT_TIMEOUT),
        }
    }

    /// A new client of this server with a timeout.
    pub fn agent(&self, timeout: Duration) -> ureq::Agent {
        agent_of(timeout, self.trust.as_ref(), self.credentials.as_ref())
    }

    /// The client port and the peer port.
    pub fn ports(&self) -> (String, String) {
        let port = |url: &str| url.rsplit(':').next().unwrap().to_owned();
        (port(&self.url), port(&self.peer_url))
    }

    /// The cluster id that the server logged.
    pub fn cluster(&self) -> &str {
        let named = self.startup_log.iter().find_map(|line| line.split_once(" of cluster "));
        named.unwrap().1
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a POST request with a timeout; `None` if there is no response.
    pub fn try_post(&self, path: &str, form: &[(&str, &str)], timeout: Duration) -> Option<Reply> {
        let url = format!("{}{path}", self.url);
        Reply::read(self.agent(timeout).post(&url).send_form(form.iter().copied())).ok()
    }

    /// The processor time that the process has used since its start.
    pub fn cpu_time(&self) -> Duration {
        process::cpu_time(self.pid())
    }

    /// The resident memory of the process, in KiB.
    pub fn resident_kib(&self) -> u64 {
        self.memory_kib("VmRSS:")
    }

    /// The resident memory of the process without that of its program, in KiB.
    pub fn allocated_kib(&self) -> u64 {
        self.memory_kib("RssAnon:")
    }

    /// The maximum memory that the process has used so far, in KiB.
    pub fn peak_kib(&self) -> u64 {
        self.memory_kib("VmHWM:")
    }

    fn memory_kib(&self, name: &str) -> u64 {
        process::process_number(self.pid(), "status", name)
    }

    /// The open file descriptors of the process: paths, or `socket:` with a number.
    pub fn open_files(&self) -> Vec<String> {
        let open = std::fs::read_dir(format!("/proc/{}/fd", self.child.id())).unwrap();
        // A descriptor may have been closed meanwhile.
        let names = open.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
        names.map(|name| name.display().to_string()).collect()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Stops the process with a signal, and returns its status and remaining log lines.
    pub fn stop(mut self, signal: &str) -> (ExitStatus, Vec<String>) {
        self.signal(signal);
        let status = self.wait();
        (status, self.remaining_log())
    }

    /// The log lines since the last call.
    pub fn new_log_lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().try_iter().collect()
    }

    /// The remaining log lines of a process that has ended.
    pub fn remaining_log(&self) -> Vec<String> {
        self.lines.lock().unwrap().iter().collect()
    }

    /// Whether the process has ended.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until the process ends by itself.
    pub fn wait(&mut self) -> ExitStatus {
        let begun = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(begun.elapsed() < WAIT_TIMEOUT, "the process does not exit");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Neither the process nor its children may outlive the test. It may have ended before.
        let group = format!("-{}", self.child.id());
        let _ended =
            Command::new("kill").args(["-KILL", "--", &group]).stderr(Stdio::null()).status();
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
        if std::thread::panicking() {
            eprintln!("{} logged:\n{}", self.url, self.remaining_log().join("\n"));
        }
    }
}

/// The error of a command that fails with status 1.
///
/// # Panics
///
/// If it does not.
pub fn refusal(args: &[&str]) -> String {
    refused_with(1, args)
}

/// The error of a start that fails with status 3: it cannot succeed until an operator changes
/// something.
///
/// # Panics
///
/// If it does not.
pub fn permanent_refusal(args: &[&str]) -> String {
    refused_with(3, args)
}

fn refused_with(status: i32, args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

/// The last line of [`refusal`], without advice.
pub fn last_error_line(args: &[&str]) -> String {
    error_line_in(&refusal(args))
}

/// The last line of an error, without advice.
pub fn error_line_in(text: &str) -> String {
    let mut lines = text.lines().filter(|line| !line.starts_with("etcd: what to do: "));
    lines.next_back().unwrap_or_default().to_owned()
}

/// Waits until a condition holds.
///
/// # Panics
///
/// If it does not hold within [`WAIT_TIMEOUT`].
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "condition never held: {what}");
        // A long wait must not take the processor from what it waits for.
        let pause = begun.elapsed() / 20;
        std::thread::sleep(pause.clamp(Duration::from_millis(2), Duration::from_millis(25)));
    }
}

/// Returns the body with which `/health` fails for a reason.
pub fn unhealthy(reason: &str) -> String {
    format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n")
}
