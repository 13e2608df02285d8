//! Fuzz tests of what is read from a call before its user or its permissions are checked.

use etcd_base::memory::Memory;
use etcd_base::util::fuzz::fuzz;
use etcd_base::v3_messages::{
    AuthenticateRequest, GrantRequest, ProclaimRequest, TxnRequest, UserAddRequest, WatchRequest,
    WatchRequestUnion,
};
use etcd_log::json_line;
use hyper::header::{self, HeaderMap, HeaderValue};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::form::{Encoding as _, Json, check};
use super::range::range_of;
use super::txn_size::operations_in_protobuf;
use super::{Metadata, RequestLimits, gateway_method, txn};
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::grpc_request::decode;

const LIMITS: RequestLimits = RequestLimits::DEFAULT;

const WORDS: [&str; 12] =
    ["{", "}", "[", "]", "\"", ",", "null", "-1", "1e99", "AA==", "/", "\"request_txn\":"];

/// Mutates a request in both forms. Each one that can be decoded survives both, and is passed on.
fn fuzz_request<M>(valid: &str, next: impl Fn(&M))
where
    M: Message + Default + DeserializeOwned + Serialize + PartialEq,
{
    let json = Json { connection: ConnectionState::new(Memory::of(0)) };
    let from_json = |bytes: &[u8]| json.decode::<M>(check(bytes.to_vec(), LIMITS).ok()?, 0).ok();
    let protobuf = from_json(valid.as_bytes()).unwrap().encode_to_vec();
    fuzz(&[valid.as_bytes(), &protobuf], &WORDS, |bytes| {
        for request in [decode(bytes.to_vec(), 0).ok(), from_json(bytes)].into_iter().flatten() {
            next(&request);
            assert!(from_json(&json_line::to_vec(&request)).is_none_or(|again| again == request));
            assert!(M::decode(&*request.encode_to_vec()).ok().is_none_or(|again| again == request));
        }
    });
}

#[test]
fn transactions() {
    let valid = r#"{"compare":[{"key":"L2E=","target":"MOD","mod_revision":"7"}],"success":[
        {"request_put":{"key":"L2EvYg==","value":"/w==","lease":7,"prev_kv":true}},
        {"request_txn":{"failure":[{"request_delete_range":{"key":"Yg==","range_end":"AA=="}}]}},
        {"request_range":{"key":"L2Ev","range_end":"L2Ew","revision":3,"sort_order":"DESCEND"}}]}"#;
    fuzz_request(valid, |request: &TxnRequest| {
        assert_eq!(operations_in_protobuf(&request.encode_to_vec()), txn::operations(request));
        // Every machine must be able to read the command from its log.
        if let Ok(command) = txn::convert(request, LIMITS) {
            assert_eq!(serde_json::from_slice(&json_line::to_vec(&command)).ok(), Some(command));
        }
        let _directories: Vec<_> =
            txn::reads(request).iter().map(etcd_log::KeyRange::directory).collect();
    });
}

#[test]
fn watches() {
    let valid = r#"{"create_request":{"key":"L2Ev","range_end":"L2Ew","filters":["NOPUT"]}}"#;
    fuzz_request(valid, |request: &WatchRequest| {
        if let Some(WatchRequestUnion::Create(create)) = &request.request_union
            && let Some(range) = range_of(&create.key, &create.range_end)
            && let Ok(first) = super::kv::key_of(&create.key)
        {
            assert!(range.directory().covers(&first), "{range}");
        }
    });
}

#[test]
fn accounts_and_elections() {
    let user = r#"{"name":"alice","password":"secret","options":{"no_password":true}}"#;
    fuzz_request(user, |_: &AuthenticateRequest| {});
    fuzz_request(user, |_: &UserAddRequest| {});
    fuzz_request(r#"{"perm":{"permType":"WRITE","key":"YQ=="}}"#, |_: &GrantRequest| {});
    fuzz_request(r#"{"leader":{"key":"YQ==","rev":"7"}}"#, |_: &ProclaimRequest| {});
}

#[test]
fn paths_and_headers() {
    fuzz(&["/v3beta/kv/put", "99999999H", "Bearer a~1~f"], &["/", " ", "n", "\u{e4}"], |bytes| {
        let method = str::from_utf8(bytes).ok().and_then(gateway_method).unwrap_or_default();
        let Ok(value) = HeaderValue::from_bytes(bytes) else { return };
        let names = [header::AUTHORIZATION, "grpc-timeout".parse().unwrap()];
        let headers = HeaderMap::from_iter(names.map(|name| (name, value.clone())));
        let metadata = Metadata::of(&headers);
        assert!(metadata.credentials(method).is_none_or(|shown| shown.ends_with(bytes)));
        assert!(
            metadata
                .timeout()
                .unwrap_or_default()
                .is_none_or(|timeout| timeout.as_secs() <= 86_400)
        );
    });
}
