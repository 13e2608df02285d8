//! Detection of machines that use another version of the peer protocol.
//!
//! ```text
//! request ─▶ │ other version ─▶ an empty refusal, whose header names the local version
//! ```

use std::io;

use super::frame::{Envelope, FrameKind, Link, VERSION, write_empty};

/// The remedy where machines use different versions.
pub const SAME_PROTOCOL: &str =
    "stop all machines, and start all of them with the same version of etcd";

/// Responds to a frame of another version with an empty refusal, whose header names the version
/// here.
pub(super) async fn refuse(stream: &mut (impl Link + ?Sized)) -> io::Result<()> {
    write_empty(stream, VERSION, FrameKind::PeerRefusal, Envelope::default()).await
}
