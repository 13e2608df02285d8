//! The errors of a request to another machine.

use std::io;
use std::sync::Arc;

use etcd_log::ClusterId;

use super::frame::FrameError;
use super::network::is_other_protocol;
use super::refusal::{PeerRefusal, ProposalError};

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The request was not sent, or not completely: it has had no effect.
    #[error("cannot reach {to}")]
    NotSent {
        /// The machine it was meant for.
        to: Arc<str>,
        /// The cause.
        source: io::Error,
    },
    /// The request may have been received, but no response arrived.
    #[error("no response from {to}")]
    Lost {
        /// The machine it was sent to.
        to: Arc<str>,
        /// The cause.
        source: FrameError,
    },
    /// The machine received the request and refused it.
    #[error("{to} refused the request: {refusal}")]
    Refused {
        /// The machine that refused it.
        to: Arc<str>,
        /// Its reason.
        refusal: PeerRefusal,
    },
}

impl CallError {
    /// Returns whether the request certainly had no effect, so that a retry is safe.
    pub(crate) fn is_without_effect(&self) -> bool {
        match self {
            Self::NotSent { .. } => true,
            Self::Refused { refusal, .. } => {
                !matches!(refusal, PeerRefusal::Proposal(ProposalError::Unknown))
            }
            Self::Lost { .. } => false,
        }
    }

    /// Returns whether the other machine belongs to another cluster, or to a group without this machine.
    pub(super) fn is_from_stranger(&self) -> bool {
        match self {
            // A new machine has no cluster yet.
            Self::Refused { refusal: PeerRefusal::OtherCluster(id), .. } => *id != ClusterId(0),
            Self::Refused { refusal, .. } => {
                matches!(refusal, PeerRefusal::UnknownMachine | PeerRefusal::OtherMachine(_))
            }
            Self::NotSent { .. } | Self::Lost { .. } => false,
        }
    }

    /// Returns how the connection broke after the request was sent, if it did.
    fn lost_by(&self) -> Option<io::ErrorKind> {
        let Self::Lost { source: FrameError::Io(source), .. } = self else { return None };
        Some(source.kind())
    }

    /// Returns whether the machine uses another version of the peer protocol.
    pub fn is_version_mismatch(&self) -> bool {
        matches!(self, Self::Lost { source: FrameError::Version { .. }, .. })
    }

    /// Returns whether an HTTP server has responded instead of a machine.
    pub fn speaks_http(&self) -> bool {
        matches!(self, Self::Lost { source: FrameError::Magic(magic), .. } if magic == b"HTTP")
    }

    /// Returns whether the port has TLS, but for HTTP: it is a client port, or a peer port of etcd.
    pub fn offers_only_http(&self) -> bool {
        matches!(self, Self::NotSent { source, .. } if is_other_protocol(source))
    }

    /// Returns whether the request was sent, and timed out.
    pub(crate) fn is_timeout(&self) -> bool {
        self.lost_by() == Some(io::ErrorKind::TimedOut)
    }

    /// Returns whether any step has timed out: connecting, sending, or the wait for the response.
    pub(crate) fn has_stalled(&self) -> bool {
        self.is_timeout()
            || matches!(self, Self::NotSent { source, .. } if source.kind() == io::ErrorKind::TimedOut)
    }
}
