//! What programs of version 0.5.4 and earlier use, on top of commits. All of it is deprecated, and the
//! fold does not depend on it.
#![expect(deprecated, reason = "this module defines the deprecated items")]

pub(crate) mod functions;
mod methods;
pub(crate) mod outcome;
pub(crate) mod rejection;
pub(crate) mod replay;

use std::sync::{Arc, OnceLock};

pub use methods::BatchRevisions;
pub(crate) use methods::LastBatch;

/// The form in which checkpoints store the record of a request.
pub(crate) type StoredRequest = rejection::FirstAnswer;

/// The form in which a deprecated method lends out the record of a request, made when it is first used.
pub(crate) type LentRecord = OnceLock<Arc<rejection::FirstAnswer>>;
