//! The conditions of a cluster, as `etcd status` shows them.

use serde_json::Value;

use super::{Server, etcd, eventually};

/// Waits until `etcd status` shows a condition of a machine, and returns it.
pub fn until_condition(through: &Server, machine: &str, code: &str) -> Value {
    let mut found = None;
    eventually(&format!("{machine} has the condition {code}"), || {
        let output = etcd(&["status", "--json", "-u", &through.url]).output().unwrap();
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let mut all = status["conditions"].as_array().into_iter().flatten();
        found = all.find(|it| it["machine"] == machine && it["code"] == code).cloned();
        found.is_some()
    });
    found.unwrap()
}

/// Waits until `etcd status` calls the cluster healthy.
pub fn until_healthy(through: &Server) {
    eventually("the cluster is healthy", || {
        etcd(&["status", "-u", &through.url]).output().unwrap().status.success()
    });
}

/// Returns of how many machines the text of a status says `what`. Those that report the same share a line.
pub fn machines_with(status: &str, what: &str) -> usize {
    let machines_in = |line: &str| -> usize {
        let names = line.split(": ").next().unwrap();
        match names.rsplit_once(" all ") {
            Some((_, count)) => count.parse().unwrap(),
            None => names.split(", ").count(),
        }
    };
    status.split_inclusive('\n').filter(|line| line.contains(what)).map(machines_in).sum()
}
