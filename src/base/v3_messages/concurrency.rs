//! The messages about locks and elections.

use super::keys::{KeyValue, ResponseHeader};
use super::message::{self, messages};

messages! {
    #[serde(deny_unknown_fields)]
    LockRequest {
        "1" name: bytes,
        "2" lease: int64,
    }

    LockResponse {
        "1" header: ResponseHeader,
        "2" key: bytes,
    }

    #[serde(deny_unknown_fields)]
    UnlockRequest {
        "1" key: bytes,
    }

    #[serde(deny_unknown_fields)]
    CampaignRequest {
        "1" name: bytes,
        "2" lease: int64,
        "3" value: bytes,
    }

    CampaignResponse {
        "1" header: ResponseHeader,
        "2" leader: LeaderKey,
    }

    /// The proof of a leadership: a key, and the revision that created it.
    #[serde(deny_unknown_fields)]
    LeaderKey {
        "1" name: bytes,
        "2" key: bytes,
        "3" rev: int64,
        "4" lease: int64,
    }

    /// Also the request of `Resign`, which has no value.
    #[serde(deny_unknown_fields)]
    ProclaimRequest {
        "1" leader: LeaderKey,
        "2" value: bytes,
    }

    LeaderRequest {
        "1" name: bytes,
    }

    LeaderResponse {
        "1" header: ResponseHeader,
        "2" kv: KeyValue,
    }
}
