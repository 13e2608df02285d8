//! A connection to a machine, which sends one request at a time.

use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, Sleep, sleep};

use super::answer::{AnswerHead, AnswerReader, MalformedAnswer, Piece};
use super::counters::{Fault, FaultKind};
use crate::tools::client::{self, Cause, Stream};
use crate::tools::trust::Trust;
use crate::util::printable::Printable;

/// The time limit for an answer. It is longer than that of a machine, whose own error arrives then.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The part of a body that is kept. It contains all that the answer to a condition has.
const BODY_BYTES: usize = 512;

/// The longest reason of a failure, in characters. It fits on a line.
const REASON_LENGTH: usize = 100;

/// A connection.
pub(super) struct Connection {
    http: Http,
    limit: TimeLimit,
    /// The beginning of the last body.
    body: Vec<u8>,
    /// Whether the machine closes the connection.
    closes: bool,
}

/// The bytes that are sent and received.
struct Http {
    stream: Box<dyn Stream>,
    reader: AnswerReader,
}

impl Connection {
    /// Connects to a machine.
    pub(super) async fn open(url: &str, trust: &Trust) -> Result<Self, Cause> {
        let stream = client::open(url, trust).await?;
        let http = Http { stream, reader: AnswerReader::new() };
        Ok(Self { http, limit: TimeLimit::new(), body: Vec::new(), closes: false })
    }

    /// Sends a request, and returns the status of its answer.
    pub(super) async fn exchange(&mut self, request: &[u8]) -> Result<u16, Fault> {
        let Self { http, limit, body, closes } = self;
        let answered = limit.apply(async {
            let head = http.send(request).await?;
            body.clear();
            while let Some(piece) = http.piece().await? {
                let rest = BODY_BYTES - body.len();
                body.extend_from_slice(&piece[..piece.len().min(rest)]);
            }
            *closes = head.closes;
            Ok(head.status)
        });
        answered.await?
    }

    /// Sends a request whose answer does not end, and returns its status. [`Self::piece`] returns
    /// the body.
    pub(super) async fn begin(&mut self, request: &[u8]) -> Result<u16, Fault> {
        let head = self.limit.apply(self.http.send(request)).await??;
        Ok(head.status)
    }

    /// Waits for the next part of a body; `None` at its end.
    pub(super) async fn piece(&mut self) -> Result<Option<&[u8]>, Fault> {
        self.http.piece().await
    }

    /// Like [`Self::piece`], for a part that has to arrive soon.
    pub(super) async fn first_piece(&mut self) -> Result<Option<&[u8]>, Fault> {
        self.limit.apply(self.http.piece()).await?
    }

    /// Returns the beginning of the last body.
    pub(super) fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns whether another request can be sent.
    pub(super) fn is_open(&self) -> bool {
        !self.closes
    }
}

/// Returns the failure that an answer with this status is.
pub(super) fn refusal(status: u16, body: &[u8]) -> Fault {
    let text = String::from_utf8_lossy(body);
    let line = text.lines().next().unwrap_or_default();
    let why = Printable(line).to_string().chars().take(REASON_LENGTH).collect();
    Fault { kind: FaultKind::Status(status), why }
}

impl Http {
    /// Sends a request and waits for the head of its answer.
    async fn send(&mut self, request: &[u8]) -> Result<AnswerHead, Fault> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        loop {
            self.receive().await?;
            if let Some(head) = self.reader.head()? {
                return Ok(head);
            }
        }
    }

    async fn piece(&mut self) -> Result<Option<&[u8]>, Fault> {
        loop {
            match self.reader.piece()? {
                Piece::Data(piece) => return Ok(Some(self.reader.data(piece))),
                Piece::Incomplete => self.receive().await?,
                Piece::End => return Ok(None),
            }
        }
    }

    async fn receive(&mut self) -> Result<(), Fault> {
        match self.stream.read(self.reader.space()?).await? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            bytes => {
                self.reader.received(bytes);
                Ok(())
            }
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self { kind: FaultKind::Lost, why: error.to_string() }
    }
}

impl From<MalformedAnswer> for Fault {
    fn from(MalformedAnswer(why): MalformedAnswer) -> Self {
        Self { kind: FaultKind::Malformed, why }
    }
}

/// The time limit for answers. Its timer is only moved when it fires, since nearly all answers
/// arrive long before.
struct TimeLimit(Pin<Box<Sleep>>);

impl TimeLimit {
    fn new() -> Self {
        Self(Box::pin(sleep(ANSWER_LIMIT)))
    }

    async fn apply<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Fault> {
        let until = Instant::now() + ANSWER_LIMIT;
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                () = &mut self.0 => {}
            }
            if Instant::now() >= until {
                let why = format!("within {} s", ANSWER_LIMIT.as_secs());
                return Err(Fault { kind: FaultKind::Timeout, why });
            }
            self.0.as_mut().reset(until);
        }
    }
}
