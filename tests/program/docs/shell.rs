//! The shell that runs the commands of a page. Ports in commands and output are translated to free
//! ones.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tempfile::TempDir;

use crate::support::WAIT_TIMEOUT;
use crate::support::port::kept_port;

/// Marks the end of a command's output. No command prints this character.
const END: &str = "\u{1}";

/// How long the output of background commands may take.
const BACKGROUND: Duration = Duration::from_secs(10);

/// Waits until the machine has a watch, so that a watch in the background sees the next write.
const UNTIL_WATCHED: &str = "until [[ $(curl 127.0.0.1:$ETCD_CLIENT_PORT/metrics) =~ \
                             watcher_total\\ [1-9] ]]; do sleep 0.01; done\n";

/// Settings that make curl behave as on a terminal: without progress, and line by line.
const CURLRC: &str = "silent\nshow-error\nno-buffer\nnoproxy = \"*\"\n";

/// A bash in an empty directory, with the program on its path.
pub(super) struct Shell {
    bash: Child,
    stdin: ChildStdin,
    output: Receiver<String>,
    /// Contains the working directory, and files that the commands do not see.
    dir: TempDir,
    ports: Ports,
    machines: usize,
    /// The logs of machines that wait for others.
    waiting: Vec<PathBuf>,
    has_background: bool,
    is_stuck: bool,
    /// Output that arrived before the command below which the page shows it.
    early: String,
}

impl Shell {
    pub(super) fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let (work, bin) = (dir.path().join("work"), dir.path().join("bin"));
        fs::create_dir(&work).unwrap();
        fs::create_dir(&bin).unwrap();
        fs::write(dir.path().join(".curlrc"), CURLRC).unwrap();
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_etcd"), bin.join("etcd")).unwrap();
        let mut ports = Ports::default();
        let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("bash");
        command.env("PATH", path).env("HOME", dir.path()).env("CURL_HOME", dir.path());
        command.env("TZ", "UTC").env("ETCD_CLIENT_PORT", ports.real(4001).to_string());
        command.env("ETCD_PEER_PORT", ports.real(7001).to_string());
        command.current_dir(work).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut bash = command.spawn().unwrap();
        let (stdin, mut stdout) = (bash.stdin.take().unwrap(), bash.stdout.take().unwrap());
        let (sender, output) = mpsc::channel();
        thread::spawn(move || {
            let mut piece = [0; 8192];
            while let Ok(length @ 1..) = stdout.read(&mut piece) {
                let text = String::from_utf8_lossy(&piece[..length]).into_owned();
                if sender.send(text).is_err() {
                    return;
                }
            }
        });
        let mut shell = Self {
            bash,
            stdin,
            output,
            dir,
            ports,
            machines: 0,
            waiting: Vec::new(),
            has_background: false,
            is_stuck: false,
            early: String::new(),
        };
        shell.run("exec 2>&1", |_| true);
        shell
    }

    /// Runs a command and returns its output. If there are background commands, waits for their
    /// output until `is_all` accepts it.
    pub(super) fn run(&mut self, command: &str, is_all: impl Fn(&str) -> bool) -> String {
        let command = self.ports.in_command(command);
        if let Some(flags) = command.strip_prefix("etcd ").filter(|_| command.ends_with('&'))
            && flags.starts_with(['-', '&'])
        {
            return self.start_machine(&command);
        }
        for log in std::mem::take(&mut self.waiting) {
            let failed = wait_for_start(&log, |_| false);
            if !failed.is_empty() {
                return failed;
            }
        }
        self.has_background |= command.ends_with('&');
        let is_watch = command.ends_with('&') && command.contains("/v1/watch/");
        let wait = if is_watch { UNTIL_WATCHED } else { "" };
        writeln!(self.stdin, "{{ {command}\n{wait}}} </dev/null\nprintf '{END}'").unwrap();
        let (begun, mut has_ended) = (Instant::now(), false);
        let mut printed = std::mem::take(&mut self.early);
        loop {
            let timeout = if has_ended { BACKGROUND } else { WAIT_TIMEOUT };
            let piece = self.output.recv_timeout(timeout.saturating_sub(begun.elapsed()));
            let Ok(piece) = piece else {
                self.is_stuck = !has_ended;
                return printed;
            };
            has_ended |= piece.contains(END);
            printed += &self.ports.in_output(&piece.replace(END, ""));
            if has_ended && command.ends_with('&') && is_all("") {
                self.early = printed;
                return String::new();
            }
            if has_ended && (!self.has_background || is_all(&printed)) {
                return printed;
            }
        }
    }

    /// Starts a machine in the background and waits until it is ready, or waits for others, which
    /// later commands start. Returns its log only if the start fails.
    fn start_machine(&mut self, command: &str) -> String {
        self.machines += 1;
        let log = self.dir.path().join(format!("machine{}.log", self.machines));
        writeln!(self.stdin, "{{ {command}\n}} </dev/null >{} 2>&1", log.display()).unwrap();
        let failed = wait_for_start(&log, |text| {
            text.contains("cluster yet") || text.contains("all machines in -C")
        });
        self.waiting.push(log);
        failed
    }

    /// Stops all machines and other background commands.
    pub(super) fn stop_all(&mut self) {
        self.run("kill $(jobs -p); wait", |_| true);
        self.has_background = false;
    }

    /// Returns whether there are background commands, whose output may come at any time.
    pub(super) fn has_background(&self) -> bool {
        self.has_background
    }

    /// Returns whether a command did not end.
    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let group = format!("-{}", self.bash.id());
        let _ended =
            Command::new("kill").args(["-KILL", "--", &group]).stderr(Stdio::null()).status();
        let _reaped = self.bash.wait();
    }
}

/// Waits until a machine is ready, or its log shows that it waits for others. Returns the log if the
/// start fails.
fn wait_for_start(log: &Path, is_waiting: impl Fn(&str) -> bool) -> String {
    let begun = Instant::now();
    loop {
        let text = fs::read_to_string(log).unwrap_or_default();
        if text.contains(" ready in ") || is_waiting(&text) {
            return String::new();
        }
        if text.contains("\netcd: ") || begun.elapsed() > WAIT_TIMEOUT {
            return text;
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// The real port for each port that a page names.
#[derive(Default)]
struct Ports(BTreeMap<u16, u16>);

impl Ports {
    fn real(&mut self, named: u16) -> u16 {
        *self.0.entry(named).or_insert_with(kept_port)
    }

    fn in_command(&mut self, command: &str) -> String {
        each_word(command, |word| {
            let port = word.parse().ok().filter(|_| word.len() == 4);
            let is_named = |port: &u16| matches!(port, 4000..4100 | 7000..7100);
            Some(self.real(port.filter(is_named)?).to_string())
        })
    }

    fn in_output(&self, output: &str) -> String {
        each_word(output, |word| {
            let port = word.parse::<u16>().ok()?;
            let named = self.0.iter().find(|(_, real)| **real == port);
            named.map(|(named, _)| named.to_string())
        })
    }
}

/// Replaces words of letters and digits.
pub(super) fn each_word(text: &str, mut change: impl FnMut(&str) -> Option<String>) -> String {
    let (mut changed, mut rest) = (String::new(), text);
    while !rest.is_empty() {
        let is_apart = |character: char| !character.is_alphanumeric();
        let (word, remaining) = rest.split_at(rest.find(is_apart).unwrap_or(rest.len()));
        changed += &change(word).unwrap_or_else(|| word.to_owned());
        let (between, remaining) =
            remaining.split_at(remaining.find(char::is_alphanumeric).unwrap_or(remaining.len()));
        changed += between;
        rest = remaining;
    }
    changed
}
