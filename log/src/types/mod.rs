//! The types of the log's content, which all other modules use.

mod access;
mod addressed;
mod alarm;
mod batch;
mod binary;
mod class;
mod command;
mod command_size;
mod entry;
mod erase;
mod format;
mod json_text;
mod key_path;
mod key_range;
mod later_word;
mod lease;
mod member;
mod mirror;
mod name;
mod numbers;
mod packed;
mod redacted;
mod request;
mod restore;
mod revert;
mod skip;
mod staged;
mod take_over;
mod txn;
mod value;

pub use access::{
    AuthenticatedCommand, Grant, InvalidRight, Right, RoleChange, SecretHash, TokenChange, TokenOf,
    UserChange,
};
pub use addressed::AddressedCommand;
pub use alarm::{Alarm, AlarmKind};
pub use batch::{Batch, Check};
pub use binary::{SetBytes, SetIf};
pub use class::{CommandClass, Sender, Subject};
pub use command::{Command, Machine, TestAndSet, Ttl};
pub use entry::{Entry, IndexedBatch, LogId, Membership, Payload, Vote};
pub use erase::{Anchor, Erase, EraseBound};
pub use format::LogFormat;
pub(crate) use json_text::from_json;
pub use key_path::{InvalidKey, KeyPath, escape_key, unescape_key};
pub use key_range::{InvalidRange, KeyRange};
pub use later_word::{LaterWord, WRITTEN_LATER};
pub use lease::{LeaseChange, LeaseShift, PutLease};
pub use member::{MemberChange, MemberRole};
pub use mirror::{GapCause, MirrorSource, MirrorStep, MirroredChange};
pub use name::{InvalidName, RoleName, UserName};
pub use numbers::{
    ClusterId, Digest, EventNumber, Index, LeaseId, LogTime, NodeId, RaftIndex, RequestHash,
    Revision, Term, TokenId,
};
pub use packed::{UnpackError, is_packed, pack, unpack};
pub use redacted::{Tested, TestedChange};
pub use request::{IdempotentCommand, InvalidRequestId, RequestId};
pub use restore::{Restore, RestoreChange};
pub use revert::{Revert, RevertGuard};
pub use skip::SkipLengths;
pub use staged::{Stage, StagedRestore};
pub use take_over::{TakeOver, TakenChange};
pub use txn::{Comparison, Condition, Target, Txn, TxnStep};
pub use value::{Erased, Value, decode_value, encode_value};
