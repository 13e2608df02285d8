//! Conversations: one request and its response, either of which may be streamed in pieces.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_log::NodeId;

use super::encoding;
use super::error::CallError;
use super::frame::{self, Envelope, Frame, FrameError, FrameKind};
use super::network::Stream;
use super::refusal::PeerRefusal;
use super::response::Response;

/// One request on one connection, with its response.
pub struct Conversation {
    pub(super) stream: Box<dyn Stream>,
    pub(super) envelope: Envelope,
    pub(super) to: Arc<str>,
    /// How long a step may make no progress: sending a piece, or waiting for one.
    pub(super) timeout: Duration,
}

impl Conversation {
    /// Sends a piece of the request.
    ///
    /// # Errors
    ///
    /// If the connection breaks.
    pub async fn send_piece(&mut self, piece: &[u8]) -> Result<(), CallError> {
        self.send(FrameKind::Piece, piece).await
    }

    /// Ends the request.
    ///
    /// # Errors
    ///
    /// If the connection breaks.
    pub async fn end(&mut self) -> Result<(), CallError> {
        self.send(FrameKind::End, &[]).await
    }

    /// Waits for the next piece of the response, or for its end.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or the request is refused.
    pub async fn next(&mut self) -> Result<ResponsePart, CallError> {
        let Frame { kind, envelope, body } = self.receive().await?;
        let is_from_another = self.envelope.to != NodeId::NONE && envelope.from != self.envelope.to;
        let instead = || self.invalid(&format!("machine {} responded instead", envelope.from));
        match kind {
            FrameKind::PeerRefusal => {
                let (refusal, _) = encoding::decode(&body).map_err(|what| self.invalid(&what))?;
                // Another machine at this address may state its own identity, but not refuse on
                // behalf of the machine that was asked.
                let is_identity =
                    matches!(refusal, PeerRefusal::OtherMachine(_) | PeerRefusal::OtherCluster(_));
                if is_from_another && !is_identity {
                    return Err(instead());
                }
                Err(CallError::Refused { to: Arc::clone(&self.to), refusal })
            }
            _ if is_from_another => Err(instead()),
            FrameKind::Piece => Ok(ResponsePart::Piece(body)),
            FrameKind::Response => {
                self.envelope.to = envelope.from;
                encoding::decode_response(&body)
                    .map(ResponsePart::Response)
                    .map_err(|what| self.invalid(&what))
            }
            FrameKind::Request | FrameKind::End => {
                Err(self.invalid("received a request instead of a response"))
            }
        }
    }

    /// Waits for a response that is not streamed.
    ///
    /// # Errors
    ///
    /// As [`Self::next`], and if the response is streamed.
    pub async fn response(&mut self) -> Result<Response, CallError> {
        match self.next().await? {
            ResponsePart::Response(response) => Ok(response),
            ResponsePart::Piece(_) => Err(self.unexpected_stream()),
        }
    }

    /// Returns the error for a streamed response where a single one is expected.
    pub(super) fn unexpected_stream(&self) -> CallError {
        self.invalid("expected a response in one part")
    }

    /// Returns the error for a response that makes no progress.
    pub fn timed_out(&self) -> CallError {
        let source = io::Error::from(io::ErrorKind::TimedOut).into();
        CallError::Lost { to: Arc::clone(&self.to), source }
    }

    /// Returns the error for a response of the wrong type.
    pub fn unexpected(&self, response: &Response) -> CallError {
        self.invalid(&format!("unexpected response: {response:?}"))
    }

    pub(super) async fn send(&mut self, kind: FrameKind, body: &[u8]) -> Result<(), CallError> {
        frame::write_within(self.timeout, &mut self.stream, kind, self.envelope, body)
            .await
            .map_err(|source| CallError::NotSent { to: Arc::clone(&self.to), source })
    }

    async fn receive(&mut self) -> Result<Frame, CallError> {
        let lost = |source: FrameError| CallError::Lost { to: Arc::clone(&self.to), source };
        frame::read_within(self.timeout, &mut self.stream).await.map_err(lost)
    }

    fn invalid(&self, what: &str) -> CallError {
        let source = io::Error::new(io::ErrorKind::InvalidData, what);
        CallError::Lost { to: Arc::clone(&self.to), source: source.into() }
    }
}

impl fmt::Debug for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversation").field("to", &self.to).finish_non_exhaustive()
    }
}

/// A received part of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponsePart {
    /// A piece; more follow.
    Piece(Bytes),
    /// The response, or the end of a streamed one.
    Response(Response),
}

#[cfg(test)]
mod tests;
