//! Compares the methods and messages with the protobuf descriptors of etcd 3.7.
//!
//! `tests/clients/reference/samples` walks the descriptors, and makes a message for each field and each
//! value of an enumeration. The type that our handler uses must decode it, encode the same bytes, and give
//! the same JSON. A wrong number, type, repetition or name changes one of them.
//!
//! Not detected: a field that only our message has. Some types serve several methods.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use etcd_base::metrics::MethodKind;
use etcd_base::v3_messages::message;
use etcd_machine::operations::Client;
use prost::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::form::in_snake_case;
use super::methods::{METHODS, codecs};
use super::{Reply, StreamSettings};
use crate::api::transport::grpc::Failure;
use crate::api::transport::grpc_request::Requests;
use crate::api::transport::message_stream::ResponseSender;

/// What etcd has and this store leaves out on purpose, with the fields within it.
const LEFT_OUT: &[&str] = &[
    "/etcdserverpb.Maintenance/Downgrade",
    // There is one check, for the whole machine, and a machine that responds is serving.
    "/grpc.health.v1.Health/List",
    "/grpc.health.v1.Health/Watch",
    "/grpc.health.v1.Health/Check request.service",
    "/grpc.health.v1.Health/Check response.status=NOT_SERVING",
    "/grpc.health.v1.Health/Check response.status=SERVICE_UNKNOWN",
    // etcd does not send these either.
    "/etcdserverpb.Maintenance/Defragment response.header",
    "/etcdserverpb.Maintenance/MoveLeader response.header",
    "/etcdserverpb.Maintenance/Snapshot response.header",
];

/// A method as etcd describes it.
#[derive(Deserialize)]
struct Method {
    /// Whether the requests, and the responses, are a stream.
    streams: [bool; 2],
    requests: BTreeMap<String, Sample>,
    responses: BTreeMap<String, Sample>,
}

/// A message in both forms.
#[derive(PartialEq, Deserialize)]
struct Sample {
    #[serde(with = "message::bytes")]
    protobuf: Vec<u8>,
    json: Value,
}

/// Decodes protobuf as the request or the response of a handler, and encodes it again.
pub(super) struct Codecs {
    request: fn(&[u8]) -> Option<Sample>,
    response: fn(&[u8]) -> Option<Sample>,
}

impl Codecs {
    pub(super) fn of_unary<Q, A, R>(
        _handler: impl FnOnce(&'static Client, Q, Duration) -> R,
    ) -> Self
    where
        Q: Message + Default + Serialize,
        A: Message + Default + Serialize,
        R: Future<Output = Result<Reply<A>, Failure>>,
    {
        Self { request: round_trip::<Q>, response: round_trip::<A> }
    }

    pub(super) fn of_stream<Q, A, R>(
        _handler: impl FnOnce(Client, Requests<Q>, ResponseSender<A>) -> R,
    ) -> Self
    where
        Q: Message + Default + Serialize,
        A: Message + Default + Serialize,
    {
        Self { request: round_trip::<Q>, response: round_trip::<A> }
    }
}

fn round_trip<M: Message + Default + Serialize>(protobuf: &[u8]) -> Option<Sample> {
    let decoded = M::decode(protobuf).ok()?;
    Some(Sample { protobuf: decoded.encode_to_vec(), json: serde_json::to_value(decoded).ok()? })
}

/// Runs a program, which must succeed, and returns its output.
fn output_of(program: &Path) -> String {
    let done = Command::new(program).output().unwrap();
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{}: {}: {errors}", program.display(), done.status);
    String::from_utf8(done.stdout).unwrap()
}

#[test]
#[ignore = "tools: builds etcd 3.7"]
fn methods_and_messages_are_those_of_etcd() {
    let build = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .join("tests/clients/reference/build.sh");
    let samples = Path::new(output_of(&build).trim_end()).join("samples");
    let mut theirs: BTreeMap<String, Method> = serde_json::from_str(&output_of(&samples)).unwrap();
    let settings =
        StreamSettings { notify_interval: Duration::ZERO, requires_leader: false, timeout: None };
    let mut different = BTreeSet::new();
    for ((path, kind, _), codecs) in METHODS.iter().zip(codecs(settings)) {
        let method = theirs.remove(*path).unwrap_or_else(|| panic!("{path} has no descriptor"));
        let streams = match kind {
            MethodKind::Unary | MethodKind::Waiting => [false, false],
            MethodKind::ServerStream => [false, true],
            MethodKind::Bidirectional => [true, true],
        };
        assert_eq!(streams, method.streams, "{path}");
        for (field, mut sample) in method.requests {
            // The gateway does this with every request.
            sample.json = in_snake_case(sample.json);
            if (codecs.request)(&sample.protobuf) != Some(sample) {
                different.insert(format!("{path} request{field}"));
            }
        }
        for (field, sample) in method.responses {
            if (codecs.response)(&sample.protobuf) != Some(sample) {
                different.insert(format!("{path} response{field}"));
            }
        }
    }
    different.extend(theirs.into_keys());
    for left_out in LEFT_OUT {
        assert!(different.remove(*left_out), "{left_out} is not left out");
        different.retain(|field| !field.starts_with(&format!("{left_out}.")));
    }
    assert!(different.is_empty(), "missing, or not as in etcd: {different:#?}");
}
