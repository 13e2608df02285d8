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

use memchr::memmem;
use percent_encoding::utf8_percent_encode;

use super::mark::MARK_BYTES;
use super::plan::{Api, Plan, Workload};
use super::random::Random;
use super::template::{Template, TextEncoding};
use crate::tools::client::{UNIX, address_of};
use crate::util::path_encoding::ENCODED;

/// How long a lock lives if the client that holds it fails, in seconds.
pub(super) const LOCK_TTL: u64 = 10;

/// The name of the lock in the directory.
pub(super) const LOCK: &str = "lock";

/// The status of a condition that does not hold. The other APIs have others for it.
pub(super) const CONDITION_FAILED: u16 = 412;

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Writes a key.
    Put,
    /// Reads a key.
    Get,
    /// Deletes a key.
    Delete,
    /// Deletes the directory if it is empty. Not for etcd 3, which has no directories.
    RemoveDirectory,
    /// Creates the lock if it does not exist.
    Acquire {
        /// The lease of etcd 3.
        lease: u64,
    },
    /// Deletes the lock if this client holds it.
    Release,
    /// Creates the lease with which locks expire. Only for etcd 3.
    Grant {
        /// How long it lives, in seconds.
        seconds: u64,
    },
    /// Receives the events of all keys.
    Watch,
}

/// Encodes a request of a client for a machine.
pub(super) fn encode(operation: Operation, plan: &Plan, client: usize, machine: &str) -> Template {
    let owner = format!("bench-{:x}-{client}", plan.id);
    let (method, path, body) = match plan.api {
        Api::V1 => form("/v1/keys", operation, plan, &owner),
        Api::V2 => form("/v2/keys", operation, plan, &owner),
        Api::V3 => json(operation, plan, &owner),
    };
    let address = address_of(machine);
    let host = if address.starts_with(UNIX) { "localhost" } else { address };
    let mut request = Template::default();
    request.text(method).text(" ").append(path).text(" HTTP/1.1\r\nHost: ").text(host);
    if let Some(shown) = &plan.machines.trust.authorization {
        let shown = shown.value().as_bytes();
        // etcd 3 expects only the token.
        let token = shown.strip_prefix(b"Bearer ").filter(|_| plan.api == Api::V3);
        request.text("\r\nAuthorization: ").text(token.unwrap_or(shown));
    }
    if !body.bytes().is_empty() {
        let format = if plan.api == Api::V3 { "json" } else { "x-www-form-urlencoded" };
        let length = body.bytes().len();
        request.text(format!("\r\nContent-Type: application/{format}\r\nContent-Length: {length}"));
    }
    request.text("\r\n\r\n").append(body);
    request
}

/// Returns the method, the path and the form of a request of v1 or v2.
fn form(
    keys: &str,
    operation: Operation,
    plan: &Plan,
    owner: &str,
) -> (&'static str, Template, Template) {
    let directory = utf8_percent_encode(plan.directory(), ENCODED);
    let directory = format!("{keys}{directory}/");
    let (mut path, mut form) = (Template::default(), Template::default());
    let method = match operation {
        Operation::Put => {
            path.key(&directory, TextEncoding::Plain);
            value(form.text("value="), plan, TextEncoding::Plain);
            "PUT"
        }
        Operation::Get => {
            path.key(&directory, TextEncoding::Plain).text(match (plan.api, plan.is_stale) {
                (Api::V1, true) => "?stale=true",
                (Api::V2, false) => "?quorum=true",
                _ => "",
            });
            "GET"
        }
        Operation::Delete => {
            path.key(&directory, TextEncoding::Plain);
            "DELETE"
        }
        Operation::RemoveDirectory => {
            path.text(directory).text("?dir=true");
            "DELETE"
        }
        Operation::Acquire { .. } => {
            path.text(directory).text(LOCK);
            form.text(format!("value={owner}&ttl={LOCK_TTL}&prevExist=false"));
            "PUT"
        }
        Operation::Release => {
            path.text(directory).text(LOCK).text("?prevValue=").text(owner);
            "DELETE"
        }
        Operation::Watch if plan.api == Api::V1 => {
            path.text(directory.replacen("keys", "watch", 1)).text("?stream=true");
            "GET"
        }
        Operation::Watch => {
            path.text(directory).text("?wait=true&recursive=true&stream=true");
            "GET"
        }
        Operation::Grant { .. } => unreachable!("only etcd 3 has leases"),
    };
    (method, path, form)
}

/// Returns the method, the path and the JSON of a request of v3.
fn json(operation: Operation, plan: &Plan, owner: &str) -> (&'static str, Template, Template) {
    let directory = format!("{}/", plan.directory());
    let lock = format!("{directory}{LOCK}");
    let (mut path, mut json) = (Template::default(), Template::default());
    path.text(match operation {
        Operation::Put => {
            json.text(r#"{"key":""#).key(&directory, TextEncoding::Base64).text(r#"","value":""#);
            value(&mut json, plan, TextEncoding::Base64).text(r#""}"#);
            "/v3/kv/put"
        }
        Operation::Get => {
            json.text(r#"{"key":""#).key(&directory, TextEncoding::Base64);
            json.text(if plan.is_stale { r#"","serializable":true}"# } else { r#""}"# });
            "/v3/kv/range"
        }
        Operation::Delete => {
            json.text(r#"{"key":""#).key(&directory, TextEncoding::Base64).text(r#""}"#);
            "/v3/kv/deleterange"
        }
        Operation::RemoveDirectory => unreachable!("etcd 3 has no directories"),
        Operation::Acquire { lease } => {
            json.text(r#"{"compare":[{"target":"CREATE","createRevision":"0","key":""#);
            json.base64(&lock).text(r#""}],"success":[{"requestPut":{"key":""#).base64(&lock);
            json.text(r#"","value":""#).base64(owner);
            json.text(format!(r#"","lease":"{lease}"}}}}]}}"#));
            "/v3/kv/txn"
        }
        Operation::Release => {
            json.text(r#"{"compare":[{"target":"VALUE","value":""#).base64(owner);
            json.text(r#"","key":""#).base64(&lock);
            json.text(r#""}],"success":[{"requestDeleteRange":{"key":""#).base64(&lock);
            json.text(r#""}}]}"#);
            "/v3/kv/txn"
        }
        Operation::Grant { seconds } => {
            json.text(format!(r#"{{"TTL":"{seconds}"}}"#));
            "/v3/lease/grant"
        }
        Operation::Watch => {
            // The range ends before the next character after the slash.
            let end = format!("{}0", plan.directory());
            json.text(r#"{"create_request":{"key":""#).base64(&directory);
            json.text(r#"","range_end":""#).base64(end).text(r#""}}"#);
            "/v3/watch"
        }
    });
    ("POST", path, json)
}

/// Appends a value. Its beginning can be replaced by a mark, or by other characters for each request.
fn value<'a>(to: &'a mut Template, plan: &Plan, encoding: TextEncoding) -> &'a mut Template {
    // Only a mark has to be complete.
    let is_marked = matches!(plan.workload, Workload::Watch { .. });
    let start = if is_marked { MARK_BYTES } else { plan.value_bytes.min(MARK_BYTES) };
    to.mark(&[b'0'; MARK_BYTES][..start], encoding);
    // Successive characters differ, so that the value does not compress better than most text.
    let mut random = Random::new(0);
    let rest = plan.value_bytes.saturating_sub(start);
    let text: Vec<_> = (0..rest).map(|_| random.character()).collect();
    match encoding {
        TextEncoding::Plain => to.text(text),
        TextEncoding::Base64 => to.base64(text),
    }
}

/// Returns the status of an answer as v2 would have it: 404 if a key does not exist, and
/// [`CONDITION_FAILED`].
pub(super) fn status(operation: Operation, api: Api, status: u16, body: &[u8]) -> u16 {
    let has = |text: &str| memmem::find(body, text.as_bytes()).is_some();
    match (api, operation, status) {
        (Api::V1, Operation::Acquire { .. }, 400) if has("Key Already Exists") => CONDITION_FAILED,
        (Api::V1, Operation::Release, 400) if body.starts_with(b"Test ") => CONDITION_FAILED,
        (Api::V3, Operation::Acquire { .. } | Operation::Release, 200)
            if !has(r#""succeeded":true"#) =>
        {
            CONDITION_FAILED
        }
        (Api::V3, Operation::Get, 200) if !has(r#""kvs":"#) => 404,
        _ => status,
    }
}

/// Returns the lease that etcd 3 has created; 0 for other answers.
pub(super) fn lease(body: &[u8]) -> u64 {
    const ID: &[u8] = br#""ID":""#;
    let digits = memmem::find(body, ID).map(|at| &body[at + ID.len()..]).unwrap_or_default();
    let digits = digits.split(|byte| *byte == b'"').next().unwrap_or_default();
    std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use etcd_log::KeyPath;

    use super::*;
    use crate::tools::log::Remote;
    use crate::tools::trust::{Authorization, Trust};

    fn plan(api: Api) -> Plan {
        let authorization = Authorization::token("t0ken");
        let trust = Trust { tls: None, authorization };
        Plan {
            workload: Workload::Put,
            api,
            machines: Remote { urls: vec!["http://node1:4001/".to_owned()], trust },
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
        let plan = plan(api);
        let mut template = encode(operation, &plan, 7, &plan.machines.urls[0]);
        template.set_key(42);
        let text = String::from_utf8(template.bytes().to_vec()).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains("\r\nHost: node1:4001"), "{head}");
        let shown = if api == Api::V3 { "t0ken" } else { "Bearer t0ken" };
        assert!(head.contains(&format!("\r\nAuthorization: {shown}")), "{head}");
        let length = format!("\r\nContent-Length: {}", body.len());
        assert!(body.is_empty() || head.ends_with(&length), "{head}");
        let (line, _) = head.split_once(" HTTP/1.1\r\n").unwrap();
        (line.to_owned(), body.to_owned())
    }

    #[test]
    fn forms_are_those_of_the_api() {
        for (operation, api, line, body) in [
            (Operation::Get, Api::V1, "GET /v1/keys/a%20b/00000042", ""),
            (Operation::Get, Api::V2, "GET /v2/keys/a%20b/00000042?quorum=true", ""),
            (Operation::Delete, Api::V2, "DELETE /v2/keys/a%20b/00000042", ""),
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
        let (line, body) = encoded(Operation::Put, Api::V1);
        assert_eq!(
            (line.as_str(), body.len()),
            ("PUT /v1/keys/a%20b/00000042", "value=abcd".len())
        );
    }

    #[test]
    fn json_of_each_operation_is_valid() {
        for (operation, path) in [
            (Operation::Put, "kv/put"),
            (Operation::Get, "kv/range"),
            (Operation::Delete, "kv/deleterange"),
            (Operation::Acquire { lease: 17 }, "kv/txn"),
            (Operation::Release, "kv/txn"),
            (Operation::Grant { seconds: 5 }, "lease/grant"),
            (Operation::Watch, "watch"),
        ] {
            let (line, body) = encoded(operation, Api::V3);
            assert_eq!(line, format!("POST /v3/{path}"));
            let json: serde_json::Value = serde_json::from_str(&body).unwrap();
            if let Some(key) = json.get("key") {
                // /a b/00000042
                assert_eq!(key, "L2EgYi8wMDAwMDA0Mg==");
            }
        }
    }

    #[test]
    fn conditions_have_the_same_status_in_each_api() {
        let acquire = Operation::Acquire { lease: 0 };
        for (api, operation, answer, expected) in [
            (Api::V1, acquire, (400, "Key Already Exists: /bench/lock\n"), CONDITION_FAILED),
            (Api::V1, acquire, (400, "Unknown Field: x\n"), 400),
            (Api::V1, Operation::Release, (400, "Test a==b fails\n"), CONDITION_FAILED),
            (Api::V2, acquire, (412, ""), CONDITION_FAILED),
            (Api::V3, acquire, (200, r#"{"header":{}}"#), CONDITION_FAILED),
            (Api::V3, acquire, (200, r#"{"header":{},"succeeded":true}"#), 200),
            (Api::V3, Operation::Get, (200, r#"{"header":{}}"#), 404),
            (Api::V3, Operation::Put, (200, r#"{"header":{}}"#), 200),
        ] {
            let (code, body) = answer;
            assert_eq!(status(operation, api, code, body.as_bytes()), expected, "{body}");
        }
        assert_eq!(lease(br#"{"header":{},"ID":"1234","TTL":"50"}"#), 1234);
    }
}
