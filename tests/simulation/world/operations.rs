//! The operations of the clients of a world, and their responses.

use std::collections::BTreeSet;

use etcd_projections::TreeChange;

use super::World;
use crate::client::KEYS;
use crate::linearizability::order::{self, IndexedResponse};
use crate::linearizability::{self, Call, Operation, Response};

impl World {
    /// Advances the logical clock that orders the operations.
    pub(crate) fn tick(&self) -> u64 {
        let mut inner = self.lock();
        inner.clock += 1;
        inner.clock
    }

    /// A value that was never written before.
    pub(crate) fn unique(&self) -> String {
        let mut inner = self.lock();
        inner.values += 1;
        format!("v{}", inner.values)
    }

    /// A value that the key may have.
    pub(crate) fn last_value(&self, key: &str) -> String {
        self.lock().last_values.get(key).cloned().unwrap_or_else(|| "none".to_owned())
    }

    pub(crate) fn begin(&self, key: &str, call: &Call, called: u64) {
        let (key, call) = (key.to_owned(), call.clone());
        let unknown = Response::Unknown;
        let operation = Operation { key, call, response: unknown, called, responded: u64::MAX };
        self.lock().pending.insert(called, operation);
    }

    /// Records a response. Without one, the operation certainly had no effect.
    pub(crate) fn end(&self, called: u64, operation: Option<Operation>) {
        if operation.as_ref().is_some_and(|it| it.response == Response::Unknown) {
            self.note_unknown_outcome();
        }
        let mut inner = self.lock();
        inner.pending.remove(&called);
        let Some(operation) = operation else { return };
        if let (
            Call::Set(value) | Call::Create(value) | Call::TestAndSet { value, .. },
            Response::Done(_),
        ) = (&operation.call, &operation.response)
        {
            inner.last_values.insert(operation.key.clone(), value.clone());
        }
        inner.history.push(operation);
    }

    pub(crate) fn note_unknown_outcome(&self) {
        if self.config.is_calm {
            self.violation(format_args!("an outcome is unknown, although nothing has failed"));
        }
    }

    /// Records what was shown at an index.
    pub(crate) fn record_response(&self, response: IndexedResponse) {
        self.lock().responses.push(response);
    }

    /// The newest index that any client has seen.
    pub(crate) fn newest_shown(&self) -> u64 {
        self.lock().newest_shown()
    }

    /// Checks that no write is repeated, and that the responses to clients are consistent.
    pub(crate) fn check_history(&self) -> Result<(), String> {
        let mut written = BTreeSet::new();
        for event in self.lock().events.values().filter(|it| KEYS.contains(&it.key.as_str())) {
            if let TreeChange::Set { value, .. } = &event.change
                && !written.insert(value.to_string())
            {
                return Err(format!("a write has taken effect twice: {event:?}"));
            }
        }
        let history = self.history();
        linearizability::check(&history)?;
        order::check(&self.lock().responses, &history)
    }

    /// All operations, including those without a response.
    pub(crate) fn history(&self) -> Vec<Operation> {
        let inner = self.lock();
        inner.history.iter().chain(inner.pending.values()).cloned().collect()
    }
}
