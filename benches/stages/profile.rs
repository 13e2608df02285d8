//! The processor time of each stage on the leader, from the call stacks that `perf` samples.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::loaded::Loaded;

/// The stages, each with parts of the names of its functions or its thread: in this store, and last in etcd.
pub(crate) const STAGES: [(&str, &[&str]); 4] = [
    ("applying", &["sm::worker", "StateMachine", "Publisher::apply", "(*EtcdServer).applyAll"]),
    ("proposing, and Raft's core", &["proposer::batch_loop::Task", "RaftCore", "(*node).run"]),
    ("writing the log", &["log-writer", "(*raftNode).start"]),
    (
        "sending to both followers",
        &["ReplicationCore", "consensus::replication::pipeline", "(*streamWriter).run"],
    ),
];

/// The processor time between two samples.
const PERIOD_MICROS: u32 = 1000;

/// Runs a round, and returns the microseconds of each stage for one operation.
pub(crate) fn of_round(store: &mut Loaded) -> [f64; STAGES.len()] {
    let dir = TempDir::new().unwrap();
    let leader = store.cluster.leader();
    // Go keeps frame pointers, and Rust does not.
    let is_etcd = store.cluster.dir(leader).join("member").is_dir();
    let mut record = Command::new("perf");
    record.args(["record", "-qN", "-o", "samples", "-m", "64M", "-e", "task-clock"]);
    record.args(["-c", &(PERIOD_MICROS * 1000).to_string()]);
    record.args(["--call-graph", if is_etcd { "fp" } else { "dwarf,32768" }]);
    // It samples from the line that this prints, until the input is closed.
    record.args(["-p", &store.cluster.pid(leader).to_string(), "--", "sh", "-c", "echo; cat"]);
    record.current_dir(&dir).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut record = record.spawn().expect("perf is in PATH");
    BufReader::new(record.stdout.as_mut().unwrap()).lines().next();
    let [operations, ..] = store.send();
    record.wait().unwrap();

    let mut script = Command::new("perf");
    script.args(["script", "-i", "samples", "--no-inline", "-F", "comm,ip,sym"]).current_dir(&dir);
    let stacks = String::from_utf8(script.output().unwrap().stdout).unwrap();
    let mut micros = [0.0; STAGES.len()];
    for stage in stacks.split("\n\n").filter_map(stage_of) {
        micros[stage] += f64::from(PERIOD_MICROS) / operations;
    }
    assert!(
        !micros.contains(&0.0),
        "a stage has no samples, so its functions may have other names: {micros:?}"
    );
    micros
}

fn stage_of(stack: &str) -> Option<usize> {
    // The core spawns the tasks that send, so their stacks name it too.
    STAGES.iter().rposition(|(_, names)| names.iter().any(|name| stack.contains(name)))
}
