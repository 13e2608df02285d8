//! A client that continues on another machine when one fails, as etcd's client libraries do.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::clients::caller::{Caller, list, number, revision};
use crate::support::cluster::Cluster;
use crate::support::eventually;

/// A client of all machines of a cluster, which it uses in turn.
pub(crate) struct Failover {
    callers: Vec<Caller>,
    next: AtomicUsize,
}

impl Failover {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let callers = cluster.running().map(|server| Caller::of(&server.url)).collect();
        Self { callers, next: AtomicUsize::new(0) }
    }

    fn next(&self) -> &Caller {
        &self.callers[self.next.fetch_add(1, Ordering::Relaxed) % self.callers.len()]
    }

    /// Repeats a call until a machine is available for it, and returns the response or the error.
    pub(crate) fn call(&self, method: &str, request: &Value) -> Value {
        let mut response = None;
        eventually(method, || {
            let is_final = |(status, _): &(u16, Value)| *status < 500 && *status != 429;
            response = self.next().try_call(method, request).ok().filter(is_final);
            response.is_some()
        });
        response.unwrap_or_default().1
    }

    /// Watches a range after a revision. Passes on the events of each response and the revision
    /// that they reach, for as long as `each` returns true.
    pub(crate) fn watch(
        &self,
        mut range: Value,
        mut after: u64,
        mut each: impl FnMut(&[Value], u64) -> bool,
    ) {
        range["prev_kv"] = json!(true);
        range["progress_notify"] = json!(true);
        loop {
            range["start_revision"] = json!(after + 1);
            for response in self.next().stream("watch", &json!({"create_request": range})).skip(1) {
                assert!(response.get("canceled").is_none(), "{range}: {response}");
                let events = list(&response["events"]);
                let is_new = |event: &Value| number(&event["kv"]["mod_revision"]) > after;
                assert!(
                    revision(&response) >= after && events.iter().all(is_new),
                    "after {after}: {response}"
                );
                after = revision(&response);
                if !each(events, after) {
                    return;
                }
            }
        }
    }
}
