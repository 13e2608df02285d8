//! What programs of version 0.5.4 and earlier use, on top of commits. Its public items are deprecated.
//!
//! The state still depends on it: checkpoints store requests in its form, and the tree, the ring and the
//! records of requests cache what deprecated methods lend out.
#![expect(deprecated, reason = "this module defines the deprecated items")]

pub(crate) mod functions;
pub(crate) mod items;
mod methods;
pub(crate) mod outcome;
pub(crate) mod rejection;
pub(crate) mod replay;
pub(crate) mod text;

use std::sync::{Arc, OnceLock};

use etcd_log::{EventNumber, KeyPath};

use crate::model::event::TreeEvent;
use crate::model::text_event::Event;

pub use methods::BatchRevisions;
pub(crate) use methods::LastBatch;

/// The form in which checkpoints store the record of a request.
pub(crate) type StoredRequest = rejection::FirstAnswer;

/// The form in which a deprecated method lends out the record of a request, made when it is first used.
pub(crate) type LentRecord = OnceLock<Arc<rejection::FirstAnswer>>;

/// The nodes that deprecated methods of a tree have lent out.
pub(crate) type LentNodes = text::Lent<KeyPath, text::TreeNode>;

/// The events that deprecated methods of a ring have lent out.
pub(crate) type LentEvents = text::Lent<EventNumber, Arc<Event>>;

fn to_text(event: &TreeEvent) -> Arc<Event> {
    Arc::new(event.into())
}

fn from_text(event: &Event) -> Arc<TreeEvent> {
    Arc::new(event.into())
}
