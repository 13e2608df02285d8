//! The requests of the three APIs.
//!
//! | | v1, v2 | v3 |
//! |---|---|---|
//! | write | `PUT /v1/keys/bench/00000042` with `value=` | `POST /v3/kv/put` |
//! | read | `GET /v1/keys/bench/00000042`, with `quorum=true` in v2 | `POST /v3/kv/range` |
//! | lock | `PUT` with `prevExist=false` and `ttl=` | `POST /v3/kv/txn`, with a lease |
//! | watch | a stream of events below `/bench` | `POST /v3/watch` |
//!
//! Bodies are forms in v1 and v2, and JSON with Base64 in v3.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_base::util::path_encoding::ENCODED;
use etcd_follow::{Method, Request, Response};
use fastrand::Rng;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use memchr::memmem;
use percent_encoding::utf8_percent_encode;
use serde_json::{Value, json};

use super::mark::{MARK_BYTES, Mark};
use super::plan::{Api, Plan};

/// The timeout for a response. It is longer than that of a machine, whose own error arrives then.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a lock lives if the worker that holds it fails, in seconds.
pub(super) const LOCK_TTL: u64 = 10;

/// The name of the lock in the directory.
pub(super) const LOCK: &str = "lock";

/// The status of a condition that does not hold. The other APIs have others for it.
pub(super) const CONDITION_FAILED: u16 = 412;

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Writes the key with this number. The value begins with the mark, for watches.
    Put(u64, Option<Mark>),
    /// Reads the key with this number.
    Get(u64),
    /// Deletes the key with this number.
    Delete(u64),
    /// Deletes the directory if it is empty. Not for etcd 3, which has no directories.
    RemoveDirectory,
    /// Creates the lock if it does not exist.
    Acquire {
        /// The lease of etcd 3.
        lease: u64,
    },
    /// Deletes the lock if this worker holds it.
    Release,
    /// Creates the lease with which locks expire. Only for etcd 3.
    Grant {
        /// How long it lives, in seconds.
        seconds: u64,
    },
    /// Receives the events of all keys.
    Watch,
}

/// Builds the requests of a worker.
pub(super) struct Requests {
    plan: Arc<Plan>,
    /// The directory, as the API wants it: in a path, or as it is.
    directory: String,
    /// The value of the lock while this worker holds it.
    owner: String,
    random: Rng,
    /// What follows the beginning in all values, already encoded; empty before the first write.
    value_end: String,
}

impl Requests {
    pub(super) fn new(plan: &Arc<Plan>, worker: usize) -> Self {
        let directory = match plan.api {
            Api::V1 | Api::V2 => utf8_percent_encode(plan.directory(), ENCODED).to_string(),
            Api::V3 => plan.directory().to_owned(),
        };
        let owner = format!("bench-{:x}-{worker}", plan.id);
        let random = Rng::with_seed(worker as u64);
        Self { plan: Arc::clone(plan), directory, owner, random, value_end: String::new() }
    }

    pub(super) fn build(&mut self, operation: Operation) -> Request {
        let (method, path, body) = self.parts(operation);
        let request = Request::new(method, path).timeout(TIMEOUT);
        let kind = match self.plan.api {
            _ if body.is_empty() => return request,
            Api::V1 | Api::V2 => "application/x-www-form-urlencoded",
            Api::V3 => "application/json",
        };
        request.header(CONTENT_TYPE, HeaderValue::from_static(kind)).body(body)
    }

    /// Returns the method, the path and the body of a request.
    fn parts(&mut self, operation: Operation) -> (Method, String, String) {
        if self.plan.api != Api::V3 {
            return self.form(operation);
        }
        let (call, json) = self.json(operation);
        (Method::POST, format!("/v3/{call}"), json)
    }

    fn form(&mut self, operation: Operation) -> (Method, String, String) {
        let (api, owner) = (self.plan.api, &self.owner);
        let route = if (api, operation) == (Api::V1, Operation::Watch) { "watch" } else { "keys" };
        let directory = format!("/{}/{route}{}/", api.name(), self.directory);
        let (method, name) = match operation {
            Operation::Put(key, mark) => {
                let form = self.with_value("value=", mark, "");
                return (Method::PUT, format!("{directory}{key:08}"), form);
            }
            Operation::Acquire { .. } => {
                let form = format!("value={owner}&ttl={LOCK_TTL}&prevExist=false");
                return (Method::PUT, directory + LOCK, form);
            }
            Operation::Get(key) => match (api, self.plan.is_stale) {
                (Api::V1, true) => (Method::GET, format!("{key:08}?stale=true")),
                (Api::V2, false) => (Method::GET, format!("{key:08}?quorum=true")),
                _ => (Method::GET, format!("{key:08}")),
            },
            Operation::Delete(key) => (Method::DELETE, format!("{key:08}")),
            Operation::RemoveDirectory => (Method::DELETE, "?dir=true".to_owned()),
            Operation::Release => (Method::DELETE, format!("{LOCK}?prevValue={owner}")),
            Operation::Watch if api == Api::V1 => (Method::GET, "?stream=true".to_owned()),
            Operation::Watch => (Method::GET, "?wait=true&recursive=true&stream=true".to_owned()),
            Operation::Grant { .. } => unreachable!("only etcd 3 has leases"),
        };
        (method, directory + &name, String::new())
    }

    fn json(&mut self, operation: Operation) -> (&'static str, String) {
        let key = |name: &str| STANDARD.encode(format!("{}{name}", self.directory));
        let numbered = |number: u64| key(&format!("/{number:08}"));
        let lock = || (key(&format!("/{LOCK}")), STANDARD.encode(&self.owner));
        let txn = |compare: Value, then: Value| json!({"compare": [compare], "success": [then]});
        let (call, json) = match operation {
            Operation::Put(number, mark) => {
                // Base64 needs no escapes. Scanning a large value for them would slow the load.
                let before = format!(r#"{{"key":"{}","value":""#, numbered(number));
                return ("kv/put", self.with_value(&before, mark, r#""}"#));
            }
            Operation::Get(number) => {
                ("kv/range", json!({"key": numbered(number), "serializable": self.plan.is_stale}))
            }
            Operation::Delete(number) => ("kv/deleterange", json!({"key": numbered(number)})),
            Operation::RemoveDirectory => unreachable!("etcd 3 has no directories"),
            Operation::Acquire { lease } => {
                let (key, owner) = lock();
                let put = json!({"key": key, "value": owner, "lease": lease.to_string()});
                let is_absent = json!({"target": "CREATE", "createRevision": "0", "key": key});
                ("kv/txn", txn(is_absent, json!({"requestPut": put})))
            }
            Operation::Release => {
                let (key, owner) = lock();
                let is_held = json!({"target": "VALUE", "value": owner, "key": key});
                ("kv/txn", txn(is_held, json!({"requestDeleteRange": {"key": key}})))
            }
            Operation::Grant { seconds } => ("lease/grant", json!({"TTL": seconds.to_string()})),
            // The range ends before the next character after the slash.
            Operation::Watch => {
                ("watch", json!({"create_request": {"key": key("/"), "range_end": key("0")}}))
            }
        };
        (call, json.to_string())
    }

    /// Returns a body with a value between two texts. The value begins with a mark, or with random
    /// characters: equal values would be compressed, which hides a part of their cost.
    fn with_value(&mut self, before: &str, mark: Option<Mark>, after: &str) -> String {
        let encode = |text: &[u8]| match self.plan.api {
            Api::V1 | Api::V2 => String::from_utf8_lossy(text).into_owned(),
            Api::V3 => STANDARD.encode(text),
        };
        if self.value_end.is_empty() && self.plan.value_bytes > MARK_BYTES {
            let mut random = Rng::with_seed(0);
            let end = (MARK_BYTES..self.plan.value_bytes).map(|_| random.alphanumeric() as u8);
            self.value_end = encode(&end.collect::<Vec<_>>());
        }
        // Only a mark has to be complete.
        let length = mark.map_or(self.plan.value_bytes.min(MARK_BYTES), |mark| mark.len());
        let start =
            mark.unwrap_or_else(|| std::array::from_fn(|_| self.random.alphanumeric() as u8));
        [before, &encode(&start[..length]), &self.value_end, after].concat()
    }
}

/// Returns the status of a response as v2 would have it: 404 if a key does not exist, and
/// [`CONDITION_FAILED`].
pub(super) fn status(operation: Operation, api: Api, response: &Response) -> u16 {
    common_status(operation, api, response.status.as_u16(), response.code(), &response.body)
}

fn common_status(operation: Operation, api: Api, status: u16, code: &str, body: &[u8]) -> u16 {
    let has = |text: &str| memmem::find(body, text.as_bytes()).is_some();
    match (api, operation, status) {
        (Api::V1, Operation::Acquire { .. }, 400) if code == "key-exists" => CONDITION_FAILED,
        (Api::V1, Operation::Release, 400) if code == "test-failed" => CONDITION_FAILED,
        (Api::V3, Operation::Acquire { .. } | Operation::Release, 200)
            if !has(r#""succeeded":true"#) =>
        {
            CONDITION_FAILED
        }
        (Api::V3, Operation::Get(_), 200) if !has(r#""kvs":"#) => 404,
        _ => status,
    }
}

/// Returns the lease that etcd 3 has created; 0 for other responses.
pub(super) fn lease(body: &[u8]) -> u64 {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    json["ID"].as_str().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use etcd_follow::Client;
    use etcd_log::KeyPath;

    use super::*;
    use crate::bench::Workload;

    fn plan(api: Api) -> Plan {
        Plan {
            workload: Workload::Put,
            api,
            client: Client::new(["http://node1:4001/"]),
            connections: 1,
            threads: 1,
            duration: Duration::ZERO,
            rate: None,
            prefix: KeyPath::clean("/a b").unwrap(),
            keys: 100,
            value_bytes: 4,
            is_stale: false,
            has_keys: false,
            cleans: false,
            id: 0x2a,
        }
    }

    /// Returns the first line of a request, and its body.
    fn encoded(operation: Operation, api: Api) -> (String, String) {
        let (method, path, body) = Requests::new(&Arc::new(plan(api)), 7).parts(operation);
        (format!("{method} {path}"), body)
    }

    #[test]
    fn forms_are_those_of_the_api() {
        for (operation, api, line, body) in [
            (Operation::Get(42), Api::V1, "GET /v1/keys/a%20b/00000042", ""),
            (Operation::Get(42), Api::V2, "GET /v2/keys/a%20b/00000042?quorum=true", ""),
            (Operation::Delete(42), Api::V2, "DELETE /v2/keys/a%20b/00000042", ""),
            (Operation::RemoveDirectory, Api::V1, "DELETE /v1/keys/a%20b/?dir=true", ""),
            (
                Operation::Acquire { lease: 0 },
                Api::V1,
                "PUT /v1/keys/a%20b/lock",
                "value=bench-2a-7&ttl=10&prevExist=false",
            ),
            (Operation::Release, Api::V2, "DELETE /v2/keys/a%20b/lock?prevValue=bench-2a-7", ""),
            (Operation::Watch, Api::V1, "GET /v1/watch/a%20b/?stream=true", ""),
        ] {
            assert_eq!(encoded(operation, api), (line.to_owned(), body.to_owned()));
        }
        let (line, body) = encoded(Operation::Put(42, None), Api::V1);
        assert_eq!(
            (line.as_str(), body.len()),
            ("PUT /v1/keys/a%20b/00000042", "value=abcd".len())
        );
    }

    #[test]
    fn json_of_each_operation_is_valid() {
        for (operation, path) in [
            (Operation::Put(42, None), "kv/put"),
            (Operation::Get(42), "kv/range"),
            (Operation::Delete(42), "kv/deleterange"),
            (Operation::Acquire { lease: 17 }, "kv/txn"),
            (Operation::Release, "kv/txn"),
            (Operation::Grant { seconds: 5 }, "lease/grant"),
            (Operation::Watch, "watch"),
        ] {
            let (line, body) = encoded(operation, Api::V3);
            assert_eq!(line, format!("POST /v3/{path}"));
            let json: Value = serde_json::from_str(&body).unwrap();
            if let Some(key) = json.get("key") {
                // /a b/00000042
                assert_eq!(key, "L2EgYi8wMDAwMDA0Mg==");
            }
        }
    }

    #[test]
    fn conditions_have_the_same_status_in_each_api() {
        let acquire = Operation::Acquire { lease: 0 };
        for (api, operation, response, expected) in [
            (Api::V1, acquire, (400, "key-exists", ""), CONDITION_FAILED),
            (Api::V1, acquire, (400, "invalid-request", ""), 400),
            (Api::V1, Operation::Release, (400, "test-failed", ""), CONDITION_FAILED),
            (Api::V2, acquire, (412, "", ""), CONDITION_FAILED),
            (Api::V3, acquire, (200, "", r#"{"header":{}}"#), CONDITION_FAILED),
            (Api::V3, acquire, (200, "", r#"{"header":{},"succeeded":true}"#), 200),
            (Api::V3, Operation::Get(42), (200, "", r#"{"header":{}}"#), 404),
            (Api::V3, Operation::Put(42, None), (200, "", r#"{"header":{}}"#), 200),
        ] {
            let (status, code, body) = response;
            let common = common_status(operation, api, status, code, body.as_bytes());
            assert_eq!(common, expected, "{response:?}");
        }
        assert_eq!(lease(br#"{"header":{},"ID":"1234","TTL":"50"}"#), 1234);
    }
}
