//! The messages about members and their maintenance.

use super::keys::ResponseHeader;
use super::message::{self, enumerations, messages};

messages! {
    MemberListRequest {
        "1" linearizable: bool,
    }

    /// Also of `MemberRemove`, `MemberUpdate` and `MemberPromote`.
    MemberListResponse {
        "1" header: ResponseHeader,
        "2" members: repeated Member,
    }

    Member {
        "1" id as "ID": uint64,
        "2" name: string,
        "3" peer_urls as "peerURLs": repeated string,
        "4" client_urls as "clientURLs": repeated string,
        "5" is_learner as "isLearner": bool,
    }

    #[serde(deny_unknown_fields)]
    MemberAddRequest {
        "1" peer_urls as "peerURLs": repeated string,
        "2" is_learner as "isLearner": bool,
    }

    MemberAddResponse {
        "1" header: ResponseHeader,
        "2" member: Member,
        "3" members: repeated Member,
    }

    #[serde(deny_unknown_fields)]
    MemberUpdateRequest {
        "1" id as "ID": uint64,
        "2" peer_urls as "peerURLs": repeated string,
    }

    #[serde(deny_unknown_fields)]
    MemberPromoteRequest {
        "1" id as "ID": uint64,
    }

    #[serde(deny_unknown_fields)]
    MemberRemoveRequest {
        "1" id as "ID": uint64,
    }

    StatusResponse {
        "1" header: ResponseHeader,
        "2" version: string,
        "3" db_size as "dbSize": int64,
        "4" leader: uint64,
        "5" raft_index as "raftIndex": uint64,
        "6" raft_term as "raftTerm": uint64,
        "7" raft_applied_index as "raftAppliedIndex": uint64,
        "8" errors: repeated string,
        "9" db_size_in_use as "dbSizeInUse": int64,
        "10" is_learner as "isLearner": bool,
        "11" storage_version as "storageVersion": string,
        "12" db_size_quota as "dbSizeQuota": int64,
        "13" downgrade_info as "downgradeInfo": DowngradeInfo,
    }

    DowngradeInfo {
        "1" enabled: bool,
        "2" target_version as "targetVersion": string,
    }

    #[serde(deny_unknown_fields)]
    AlarmRequest {
        "1" action: enumeration "AlarmAction",
        "2" member_id as "memberID": uint64,
        "3" alarm: enumeration "AlarmType",
    }

    AlarmResponse {
        "1" header: ResponseHeader,
        "2" alarms: repeated AlarmMember,
    }

    AlarmMember {
        "1" member_id as "memberID": uint64,
        "2" alarm: enumeration "AlarmType",
    }

    /// Of `HashKV`. `Hash` has no fields.
    HashRequest {
        "1" revision: int64,
    }

    /// Of `HashKV`. `Hash` has the first two fields.
    HashResponse {
        "1" header: ResponseHeader,
        "2" hash: uint32,
        "3" compact_revision: int64,
        "4" hash_revision: int64,
    }

    #[serde(deny_unknown_fields)]
    MoveLeaderRequest {
        "1" target_id as "targetID": uint64,
    }

    HealthResponse {
        "1" status: enumeration "ServingStatus",
    }

    SnapshotResponse {
        "2" remaining_bytes: uint64,
        "3" blob: bytes,
        "4" version: string,
    }
}

enumerations! {
    AlarmAction { Get = 0 "GET", Activate = 1 "ACTIVATE", Deactivate = 2 "DEACTIVATE", }
    AlarmType { None = 0 "NONE", NoSpace = 1 "NOSPACE", Corrupt = 2 "CORRUPT", }
    ServingStatus { Unknown = 0 "UNKNOWN", Serving = 1 "SERVING", }
}
