//! The protocol between the machines of a cluster.
//!
//! ```text
//! caller ─▶ Peers: address, idle connection ─▶ frame ─▶ server ─▶ Handler
//!        ◀──────────── one response, or a stream of pieces ────────┘
//! ```
//!
//! A connection carries one request at a time and its response, so a large checkpoint never delays
//! entries that are sent on another connection. A connection whose request timed out is closed, not
//! reused.
//!
//! Every frame names the cluster, the sender and the receiver. Frames from machines that are not
//! members are refused before their body is parsed. Each frame has a timeout once it has begun,
//! and each member has connection slots of its own (`connection_slots`).

mod address_book;
mod client;
mod connection_slots;
mod conversation;
mod details;
mod encoding;
mod error;
mod frame;
mod hints;
mod mirror;
mod network;
mod outline;
mod progress;
mod protocol;
mod refusal;
mod request;
mod response;
mod server;
mod signals;
mod standing;
#[cfg(any(test, feature = "test-kits"))]
pub mod testing;
mod transfer;
mod unsupported;

pub use client::Peers;
pub(crate) use client::is_from_expected;
pub use connection_slots::{ConnectionSlot, ConnectionSlots};
pub use conversation::{Conversation, ResponsePart};
pub use details::{Details, ErasureStatus, history_lost_with};
pub use encoding::decode_vote;
pub(crate) use encoding::encode_vote;
pub use encoding::{decode_entries, encode_entries, split_entries};
pub use error::CallError;
pub use frame::{FrameError, MAX_BYTES, VERSION as PROTOCOL_VERSION};
pub use mirror::{GapStatus, LastComparison, MirrorState, MirrorStatus, Recording};
pub(crate) use network::transfer_time;
pub use network::{Connect, Connecting, Sockets, Stream};
pub use outline::Outline;
pub use progress::ProgressTimeout;
pub use protocol::SAME_PROTOCOL;
pub use refusal::{MemberRefusal, PeerRefusal, ProposalError};
pub use request::{HistoryPart, HistoryRequest, MemberAction, Request, Secret};
pub(crate) use response::{Acknowledgement, LogPosition, Status};
pub use response::{Appended, LeaderHint, Response};
pub use server::{Handler, Incoming, serve, serve_at};
pub use standing::{Landmark, Standing};
