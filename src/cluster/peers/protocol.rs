//! Detection of machines that use another version of the peer protocol.
//!
//! ```text
//! request ─▶ │ other version            ─▶ an empty refusal, whose header names the local version
//! request ─▶ │ closed without response ──▶ a version 1 request ─▶ the version of the response
//! ```
//!
//! Version 1 closes a connection on which it sees a later version, but responds to requests of its
//! own version. So a client that finds a connection closed asks again in version 1.

use std::io;

use tokio::io::AsyncReadExt as _;

use super::frame::{
    Envelope, FrameError, FrameKind, HEADER, Link, VERSION, read_header, write_empty,
};

/// The remedy where machines use different versions.
pub const SAME_PROTOCOL: &str =
    "stop all machines, and start all of them with the same version of etcd";

/// The version that closes the connection instead of refusing another version.
const SILENT: u8 = 1;

/// Responds to a frame of another version with an empty refusal, whose header names the version
/// here.
pub(super) async fn refuse(stream: &mut (impl Link + ?Sized)) -> io::Result<()> {
    write_empty(stream, VERSION, FrameKind::PeerRefusal, Envelope::default()).await
}

/// Returns the version mismatch if the other machine uses version 1. The stream must be new.
pub(super) async fn ask(stream: &mut (impl Link + ?Sized)) -> Option<FrameError> {
    write_empty(stream, SILENT, FrameKind::Request, Envelope::default()).await.ok()?;
    let mut header = [0; HEADER];
    stream.read_exact(&mut header).await.ok()?;
    read_header(&header).err().filter(|error| matches!(error, FrameError::Version { .. }))
}
