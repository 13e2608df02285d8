//! Requests with an id, and the results that their retries get.

use std::sync::Arc;

use etcd_log::{Command, Index, LogTime, RequestHash, RequestId, UserName, Value};
use serde::{Deserialize, Serialize};

use super::event::TreeEvent;
use super::refusal::Refusal;

/// The identity of a client's request, for detecting retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requested {
    /// The request id.
    pub id: RequestId,
    /// The hash of the request.
    pub hash: RequestHash,
    /// For a restore, the index whose state was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Index>,
    /// The authenticated user; absent while authentication is disabled. Users have separate request
    /// ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<UserName>,
}

impl Requested {
    /// Returns the request of a user's command; `None` if that has no request id.
    pub(crate) fn of(by: Option<&UserName>, command: &Command) -> Option<Self> {
        let Command::As(idempotent) = command else { return None };
        Some(Self {
            id: idempotent.id.clone(),
            hash: idempotent.hash,
            at: idempotent.command.restored(),
            by: by.cloned(),
        })
    }
}

/// The record of a command with a request id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// The request.
    pub request: Arc<Requested>,
    /// The index of the command.
    pub index: Index,
    /// The logged time of the command.
    pub time: LogTime,
    /// Its result.
    pub result: RecordedResult,
    /// The number of keys that it changed.
    pub changed: u32,
}

/// The result of a command, as far as its retries need it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RecordedResult {
    /// It succeeded, with this first event or refresh.
    Succeeded(Arc<TreeEvent>),
    /// It was refused.
    Refused(Refusal),
    /// The result was evicted to save memory. The log still contains the command.
    Evicted,
}

impl RequestRecord {
    /// Removes all that may tell of a value: the result, and the hash of the request.
    pub(crate) fn erase(&mut self) {
        Arc::make_mut(&mut self.request).hash = RequestHash::ERASED;
        self.result = RecordedResult::Evicted;
    }
}

impl RecordedResult {
    /// Returns the total length of its texts, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Succeeded(event) => {
                event.key.as_bytes().len()
                    + event.change.values().map(Value::encoded_len).sum::<usize>()
            }
            Self::Refused(refusal) => refusal.size(),
            Self::Evicted => 0,
        }
    }
}
