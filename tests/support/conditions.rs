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
