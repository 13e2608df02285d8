//! A body of any length, read as lines or as the elements of a JSON array.
//!
//! The server is not trusted: no more than one part of limited length is buffered.

use std::fmt;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use etcd_log::ClusterId;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::de::IgnoredAny;

use crate::connection::{Connection, within};
use crate::error::{ClientError, Fault};
use crate::request::MAX_RESPONSE_BYTES;

/// The part of a body that is still on its connection.
#[derive(Debug)]
pub(crate) struct Unread {
    pub(crate) body: Incoming,
    /// The timeout for each part of it.
    pub(crate) timeout: Duration,
    pub(crate) _connection: Connection,
}

/// A body that is read in parts. Cancelling a call loses no data.
pub struct Lines {
    url: String,
    cluster: ClusterId,
    /// The received data that was not returned yet.
    buffer: BytesMut,
    /// `None` after the end of the body.
    unread: Option<Unread>,
    /// The length of the beginning of `buffer` that contains no complete part.
    searched: usize,
    max_bytes: usize,
}

impl Lines {
    /// The maximum length of a line or an element. An event has a key of at most 4 MiB and two values
    /// of at most 50 MiB. JSON makes the key up to six times as long, and such a value half as long again.
    pub const MAX_BYTES: usize = MAX_RESPONSE_BYTES;

    pub(crate) fn new(
        url: String,
        cluster: ClusterId,
        read: Bytes,
        unread: Option<Unread>,
    ) -> Self {
        Self { url, cluster, buffer: read.into(), unread, searched: 0, max_bytes: Self::MAX_BYTES }
    }

    /// Sets the timeout for the next data, instead of that of the request.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { unread: self.unread.map(|unread| Unread { timeout, ..unread }), ..self }
    }

    /// Sets the maximum length of a line, instead of [`Self::MAX_BYTES`].
    pub fn max_bytes(self, max_bytes: usize) -> Self {
        Self { max_bytes, ..self }
    }

    /// Returns the id of the machine's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the URL of the machine.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the next line without its newline; `None` at the end.
    ///
    /// # Errors
    ///
    /// If the connection is lost or silent, or the line is too long.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        match self.next_of_stream().await {
            Ok(line) => Ok(Some(line)),
            Err(Fault::Ended) => Ok(Some(self.take(self.buffer.len())).filter(|it| !it.is_empty())),
            Err(fault) => Err(self.error(fault)),
        }
    }

    /// Returns the next line of a body that should not end. An incomplete line is never returned.
    ///
    /// # Errors
    ///
    /// As [`Lines::next`], and [`Fault::Ended`] at the end.
    pub async fn next_of_stream(&mut self) -> Result<Bytes, Fault> {
        loop {
            if let Some(at) = memchr::memchr(b'\n', &self.buffer[self.searched..]) {
                let line = self.take(self.searched + at);
                self.buffer.advance(1);
                return Ok(line);
            }
            self.searched = self.buffer.len();
            self.receive().await?;
        }
    }

    /// Returns whether the body is a JSON array, such as the listing of a directory. If so,
    /// [`Lines::next_element`] reads it.
    ///
    /// # Errors
    ///
    /// If the connection is lost or silent.
    pub async fn is_array(&mut self) -> Result<bool, ClientError> {
        while self.buffer.is_empty() && self.unread.is_some() {
            self.receive().await.map_err(|fault| self.error(fault))?;
        }
        Ok(self.buffer.starts_with(b"["))
    }

    /// Returns the JSON of the next element of an array of objects; `None` at its end.
    ///
    /// # Errors
    ///
    /// As [`Lines::next`], and if the array is incomplete or invalid.
    pub async fn next_element(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let is_between = |byte: &&u8| matches!(byte, b'[' | b',') || byte.is_ascii_whitespace();
            self.buffer.advance(self.buffer.iter().take_while(is_between).count());
            if self.buffer.starts_with(b"]") {
                return Ok(None);
            }
            // Parsing again only after the length has doubled keeps the effort linear.
            let is_due = self.buffer.len() > (2 * self.searched).min(self.max_bytes);
            if is_due || self.unread.is_none() {
                let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter();
                if let Some(Ok(IgnoredAny)) = values.next() {
                    let length = values.byte_offset();
                    return Ok(Some(self.take(length)));
                }
                self.searched = self.buffer.len();
            }
            self.receive().await.map_err(|fault| self.error(fault))?;
        }
    }

    /// Waits for more data, or for the end of the body. Fails after the end.
    async fn receive(&mut self) -> Result<(), Fault> {
        if self.buffer.len() > self.max_bytes {
            return Err(Fault::TooLong { max_bytes: self.max_bytes });
        }
        let Unread { body, timeout, .. } = self.unread.as_mut().ok_or(Fault::Ended)?;
        match within(*timeout, async { Ok(body.frame().await.transpose()?) }).await? {
            Some(frame) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
            None => self.unread = None,
        }
        Ok(())
    }

    fn take(&mut self, length: usize) -> Bytes {
        self.searched = 0;
        self.buffer.split_to(length).freeze()
    }

    fn error(&self, source: Fault) -> ClientError {
        ClientError::Body { url: self.url.clone(), source }
    }
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lines").field("url", &self.url).finish_non_exhaustive()
    }
}
