//! The write of a key: proposes its command, and responds with the result. A request with a known
//! idempotency key gets the result of the first one, and its position.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Command, KeyPath, NodeId, RequestId};
use etcd_machine::operations::Client;
use etcd_projections::{
    Commit, Position, RecordedResult, Refusal, RequestRecord, TreeChange, TreeEvent,
};

use super::json;
use super::problem::Problem;
use crate::api::transport::response::Response;

const FOR_DIRECTORY: &str =
    "To delete a directory, add dir=true if it is empty, or else recursive=true";

const FOR_CONTENTS: &str = "To delete a directory with all keys below it, add recursive=true";

/// A parsed write.
pub(super) struct Write {
    pub(super) command: Command,
    /// The idempotency key.
    pub(super) id: Option<RequestId>,
    pub(super) timeout: Duration,
}

/// The result of a write.
pub(super) struct Written {
    /// The first event or the refresh, or why there is none.
    pub(super) result: Result<Arc<TreeEvent>, Refusal>,
    /// The position after the command that had this result; `None` if that is not known.
    position: Option<Position>,
    /// The record of the earlier request that had this result, if this one is repeated.
    first: Option<Arc<RequestRecord>>,
}

impl Write {
    /// Proposes the command, and responds with its result.
    pub(super) async fn execute(self, client: &Client) -> Result<Response, Problem> {
        if let Command::DeleteTree { key } = &self.command {
            let key = key.clone();
            return Box::pin(self.delete_tree(client, key)).await;
        }
        let deletes = matches!(self.command, Command::Delete { .. } | Command::DeleteDir { .. });
        Ok(self.propose(client).await?.respond(|refusal| match refusal {
            Refusal::NotAFile(_) if deletes => Problem::from(refusal).with_hint(FOR_DIRECTORY),
            Refusal::NotEmpty(_) if deletes => Problem::from(refusal).with_hint(FOR_CONTENTS),
            refusal => refusal.into(),
        }))
    }

    /// Proposes the command, which is applied only once if it has an idempotency key.
    pub(super) async fn propose(self, client: &Client) -> Result<Written, Problem> {
        let command = match self.id {
            Some(id) => client.once(id, self.command),
            None => self.command,
        };
        let commit = client.propose(command, self.timeout).await?.commit;
        let position = client.position_of_result(&commit).await;
        match first_event(&commit) {
            Err(Refusal::Repeated(first)) => {
                let result = Box::pin(first_result(client, &first, self.timeout)).await?;
                Ok(Written { result, position, first: Some(first) })
            }
            result => Ok(Written { result, position, first: None }),
        }
    }

    /// Deletes a key, or a directory with everything below it, and responds with the number of
    /// keys.
    async fn delete_tree(self, client: &Client, key: KeyPath) -> Result<Response, Problem> {
        // The number of deleted keys is recorded with the request id.
        let random = || NodeId::random().to_string().parse().expect("it is hexadecimal");
        let id = self.id.clone().unwrap_or_else(random);
        let written = Self { id: Some(id.clone()), ..self }.propose(client).await?;
        let first = written.first.as_ref();
        let count = first.map(|first| first.changed).or_else(|| client.changed_by(&id));
        // A key can have a value and keys below it.
        let is_one_key = |event: &TreeEvent| {
            event.key == key
                && matches!(event.change, TreeChange::Delete { .. })
                && count.is_none_or(|count| count <= 1)
        };
        Ok(match &written.result {
            Ok(event) if !is_one_key(event) => {
                written.describe(Response::json(json::deleted_tree(&key, count, event.index)))
            }
            Ok(_) | Err(_) => written.respond(Problem::from),
        })
    }
}

impl Written {
    /// Returns the response. `problem` describes a refusal.
    pub(super) fn respond(self, problem: impl FnOnce(Refusal) -> Problem) -> Response {
        self.describe(match &self.result {
            Ok(event) => changed(event),
            Err(refusal) => problem(refusal.clone()).into_response(),
        })
    }

    /// Adds the position of the command, and whether the request is repeated.
    fn describe(&self, mut response: Response) -> Response {
        if let Some(position) = self.position {
            response = response.decided_at(position);
        }
        match &self.first {
            Some(first) => response.with_index(first.index).replayed(),
            None => response,
        }
    }
}

/// Returns what the v1 API shows of the commit of one of its commands: the first change, or the refresh.
pub(super) fn first_event(commit: &Commit) -> Result<Arc<TreeEvent>, Refusal> {
    commit.result.as_ref().map_err(Refusal::clone)?;
    commit.events().next().cloned().ok_or(Refusal::NothingToDo)
}

/// Returns the result of the first request with the same idempotency key.
async fn first_result(
    client: &Client,
    first: &Arc<RequestRecord>,
    timeout: Duration,
) -> Result<Result<Arc<TreeEvent>, Refusal>, Problem> {
    Ok(match &first.result {
        RecordedResult::Succeeded(event) => Ok(Arc::clone(event)),
        RecordedResult::Refused(refusal) => Err(refusal.clone()),
        RecordedResult::Evicted => {
            let event = client.event_again(first, timeout).await;
            let event = event.map_err(|error| Problem::past("request", error))?;
            event.ok_or_else(|| Refusal::Repeated(Arc::clone(first)))
        }
    })
}

/// Returns the response for an event.
pub(super) fn changed(event: &TreeEvent) -> Response {
    let TreeEvent { index, number, time, .. } = *event;
    Response::json(json::event(event)).decided_at(Position { index, event: number, time })
}
