//! The messages about keys, watches and leases.

use serde::{Deserialize, Serialize};
use serde_json::Map;

use super::message::{self, Oneof, enumerations, messages};

messages! {
    /// What every response begins with. Responses within a transaction have only the revision.
    #[derive(Copy)]
    ResponseHeader {
        "1" cluster_id: uint64,
        "2" member_id: uint64,
        "3" revision: int64,
        "4" raft_term: uint64,
    }

    /// Any request or response without fields.
    Empty {}

    /// Any response that has only a header.
    HeaderResponse {
        "1" header: ResponseHeader,
    }

    KeyValue {
        "1" key: bytes,
        "2" create_revision: int64,
        "3" mod_revision: int64,
        "4" version: int64,
        "5" value: shared bytes,
        "6" lease: int64,
    }

    RangeRequest {
        "1" key: bytes,
        "2" range_end: bytes,
        "3" limit: int64,
        "4" revision: int64,
        "5" sort_order: enumeration "SortOrder",
        "6" sort_target: enumeration "SortTarget",
        "7" serializable: bool,
        "8" keys_only: bool,
        "9" count_only: bool,
        "10" min_mod_revision: int64,
        "11" max_mod_revision: int64,
        "12" min_create_revision: int64,
        "13" max_create_revision: int64,
    }

    RangeResponse {
        "1" header: ResponseHeader,
        "2" kvs: repeated KeyValue,
        "3" more: bool,
        "4" count: int64,
    }

    /// Only the last one has the header, the count, and whether there are more keys.
    RangeStreamResponse {
        "1" range_response: RangeResponse,
    }

    #[serde(deny_unknown_fields)]
    PutRequest {
        "1" key: bytes,
        "2" value: shared bytes,
        "3" lease: int64,
        "4" prev_kv: bool,
        "5" ignore_value: bool,
        "6" ignore_lease: bool,
    }

    PutResponse {
        "1" header: ResponseHeader,
        "2" prev_kv: KeyValue,
    }

    #[serde(deny_unknown_fields)]
    DeleteRangeRequest {
        "1" key: bytes,
        "2" range_end: bytes,
        "3" prev_kv: bool,
    }

    DeleteRangeResponse {
        "1" header: ResponseHeader,
        "2" deleted: int64,
        "3" prev_kvs: repeated KeyValue,
    }

    ResponseOp {
        "1, 2, 3, 4" response: oneof "Response" Response,
    }

    Compare {
        "1" result: enumeration "CompareResult",
        "2" target: enumeration "CompareTarget",
        "3" key: bytes,
        "4, 5, 6, 7, 8" target_union: oneof "TargetUnion" TargetUnion,
        "64" range_end: bytes,
    }

    #[serde(deny_unknown_fields)]
    TxnRequest {
        "1" compare: repeated Compare,
        "2" success: repeated RequestOp,
        "3" failure: repeated RequestOp,
    }

    TxnResponse {
        "1" header: ResponseHeader,
        "2" succeeded: bool,
        "3" responses: repeated ResponseOp,
    }

    /// `physical` waits until the space is free. Compaction frees none here.
    #[serde(deny_unknown_fields)]
    CompactionRequest {
        "1" revision: int64,
        "2" physical: bool,
    }

    WatchRequest {
        "1, 2, 3" request_union: oneof "WatchRequestUnion" WatchRequestUnion,
    }

    WatchCreateRequest {
        "1" key: bytes,
        "2" range_end: bytes,
        "3" start_revision: int64,
        "4" progress_notify: bool,
        "5" filters: repeated enumeration "FilterType",
        "6" prev_kv: bool,
        "7" watch_id: int64,
        "8" fragment: bool,
    }

    WatchCancelRequest {
        "1" watch_id: int64,
    }

    WatchProgressRequest {}

    WatchResponse {
        "1" header: ResponseHeader,
        "2" watch_id: int64,
        "3" created: bool,
        "4" canceled: bool,
        "5" compact_revision: int64,
        "6" cancel_reason: string,
        "7" fragment: bool,
        "11" events: repeated Event,
    }

    Event {
        "1" kind as "type": enumeration "EventType",
        "2" kv: KeyValue,
        "3" prev_kv: KeyValue,
    }

    #[serde(deny_unknown_fields)]
    LeaseGrantRequest {
        "1" ttl as "TTL": int64,
        "2" id as "ID": int64,
    }

    LeaseGrantResponse {
        "1" header: ResponseHeader,
        "2" id as "ID": int64,
        "3" ttl as "TTL": int64,
        "4" error: string,
    }

    #[serde(deny_unknown_fields)]
    LeaseRevokeRequest {
        "1" id as "ID": int64,
    }

    LeaseKeepAliveRequest {
        "1" id as "ID": int64,
    }

    LeaseKeepAliveResponse {
        "1" header: ResponseHeader,
        "2" id as "ID": int64,
        "3" ttl as "TTL": int64,
    }

    LeaseTimeToLiveRequest {
        "1" id as "ID": int64,
        "2" keys: bool,
    }

    LeaseTimeToLiveResponse {
        "1" header: ResponseHeader,
        "2" id as "ID": int64,
        "3" ttl as "TTL": int64,
        "4" granted_ttl as "grantedTTL": int64,
        "5" keys: repeated bytes,
    }

    LeaseLeasesResponse {
        "1" header: ResponseHeader,
        "2" leases: repeated LeaseStatus,
    }

    LeaseStatus {
        "1" id as "ID": int64,
    }
}

enumerations! {
    SortOrder { None = 0 "NONE", Ascend = 1 "ASCEND", Descend = 2 "DESCEND", }
    SortTarget {
        Key = 0 "KEY",
        Version = 1 "VERSION",
        Create = 2 "CREATE",
        Mod = 3 "MOD",
        Value = 4 "VALUE",
    }
    CompareResult { Equal = 0 "EQUAL", Greater = 1 "GREATER", Less = 2 "LESS", NotEqual = 3 "NOT_EQUAL", }
    CompareTarget {
        Version = 0 "VERSION",
        Create = 1 "CREATE",
        Mod = 2 "MOD",
        Value = 3 "VALUE",
        Lease = 4 "LEASE",
    }
    FilterType { NoPut = 0 "NOPUT", NoDelete = 1 "NODELETE", }
    EventType { Put = 0 "PUT", Delete = 1 "DELETE", }
}

#[derive(Clone, PartialEq, prost::Message, Serialize)]
pub struct RequestOp {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4")]
    #[serde(flatten)]
    pub request: Option<Request>,
}

/// With `flatten`, serde would keep a copy of a nested transaction for each level.
impl<'de> Deserialize<'de> for RequestOp {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Map::deserialize(deserializer)?;
        // As in etcd, a transaction that has such an operation is refused with "key not found".
        if !Request::NAMES.iter().any(|name| fields.contains_key(*name)) {
            return Ok(Self { request: None });
        }
        message::oneof_in(fields).map(|request| Self { request })
    }
}

#[derive(Clone, PartialEq, prost::Oneof, Serialize, Deserialize)]
pub enum Request {
    #[prost(message, tag = "1")]
    #[serde(rename = "request_range")]
    Range(RangeRequest),
    #[prost(message, tag = "2")]
    #[serde(rename = "request_put")]
    Put(PutRequest),
    #[prost(message, tag = "3")]
    #[serde(rename = "request_delete_range")]
    DeleteRange(DeleteRangeRequest),
    #[prost(message, tag = "4")]
    #[serde(rename = "request_txn")]
    Txn(TxnRequest),
}

#[derive(Clone, PartialEq, prost::Oneof, Serialize, Deserialize)]
pub enum Response {
    #[prost(message, tag = "1")]
    #[serde(rename = "response_range")]
    Range(RangeResponse),
    #[prost(message, tag = "2")]
    #[serde(rename = "response_put")]
    Put(PutResponse),
    #[prost(message, tag = "3")]
    #[serde(rename = "response_delete_range")]
    DeleteRange(DeleteRangeResponse),
    #[prost(message, tag = "4")]
    #[serde(rename = "response_txn")]
    Txn(TxnResponse),
}

#[derive(Clone, PartialEq, prost::Oneof, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetUnion {
    #[prost(int64, tag = "4")]
    #[serde(with = "message::number")]
    Version(i64),
    #[prost(int64, tag = "5")]
    #[serde(with = "message::number")]
    CreateRevision(i64),
    #[prost(int64, tag = "6")]
    #[serde(with = "message::number")]
    ModRevision(i64),
    #[prost(bytes, tag = "7")]
    #[serde(with = "message::bytes")]
    Value(Vec<u8>),
    #[prost(int64, tag = "8")]
    #[serde(with = "message::number")]
    Lease(i64),
}

#[derive(Clone, PartialEq, prost::Oneof, Serialize, Deserialize)]
pub enum WatchRequestUnion {
    #[prost(message, tag = "1")]
    #[serde(rename = "create_request")]
    Create(WatchCreateRequest),
    #[prost(message, tag = "2")]
    #[serde(rename = "cancel_request")]
    Cancel(WatchCancelRequest),
    #[prost(message, tag = "3")]
    #[serde(rename = "progress_request")]
    Progress(WatchProgressRequest),
}

impl From<Request> for RequestOp {
    fn from(request: Request) -> Self {
        Self { request: Some(request) }
    }
}

impl From<WatchCreateRequest> for WatchRequest {
    fn from(create: WatchCreateRequest) -> Self {
        Self { request_union: Some(WatchRequestUnion::Create(create)) }
    }
}

impl Oneof for Request {
    const NAMES: &[&str] = &["request_range", "request_put", "request_delete_range", "request_txn"];
    const DENIES_UNKNOWN_FIELDS: bool = true;
}

impl Oneof for Response {
    const NAMES: &[&str] =
        &["response_range", "response_put", "response_delete_range", "response_txn"];
    const DENIES_UNKNOWN_FIELDS: bool = false;
}

impl Oneof for TargetUnion {
    const NAMES: &[&str] = &["version", "create_revision", "mod_revision", "value", "lease"];
    const DENIES_UNKNOWN_FIELDS: bool = true;
}

impl Oneof for WatchRequestUnion {
    const NAMES: &[&str] = &["create_request", "cancel_request", "progress_request"];
    const DENIES_UNKNOWN_FIELDS: bool = false;
}
