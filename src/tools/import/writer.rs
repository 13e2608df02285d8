//! Writes keys into a cluster, several at a time.
//!
//! ```text
//! steps ─▶ a=1 b=2 c=3 │ a=4 d=5     a key that occurs again waits for its earlier value
//!           │   │   │
//!           ▼   ▼   ▼
//!         sessions, each with a connection of its own
//! ```
//!
//! The cluster writes what arrives together with one sync. An interrupted write is repeated with
//! the same `Idempotency-Key`, by the session. An exact key that the v1 API refuses is written with a
//! call of etcd v3.

use std::time::Duration;

use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use tokio::sync::mpsc::Receiver;

use super::check::Write;
use super::entry::{InputPosition, SkipReason};
use super::report::Report;
use super::{ImportError, MAX_VALUE_BYTES};
use crate::tools::keys::gateway::{self, Put};
use crate::tools::keys::{KeyError, Reply, Session, path_of};
use crate::tools::log::Remote;

/// The number of writes at a time.
const SESSIONS: usize = 16;

/// An entry of the export, and how to write it.
#[derive(Debug)]
pub(super) struct ImportWrite {
    pub(super) place: InputPosition,
    /// The key in the export.
    pub(super) key: Vec<u8>,
    /// The write, and whether it replaces an earlier one of the same key.
    pub(super) checked: Result<(Write, bool), SkipReason>,
}

impl ImportWrite {
    fn replaces_earlier(&self) -> bool {
        matches!(self.checked, Ok((_, true)))
    }
}

/// Connections to a cluster.
#[derive(Debug)]
pub(super) struct Writer {
    sessions: Vec<Session>,
    if_absent: bool,
}

impl Writer {
    pub(super) fn new(cluster: &Remote, if_absent: bool) -> Self {
        let sessions = (0..SESSIONS).map(|_| Session::new(cluster.clone())).collect();
        Self { sessions, if_absent }
    }

    /// Writes and reports all steps, in their order.
    pub(super) async fn run(
        &mut self,
        mut steps: Receiver<ImportWrite>,
        report: &mut Report,
    ) -> Result<(), ImportError> {
        let mut waiting = Vec::with_capacity(SESSIONS);
        while steps.recv_many(&mut waiting, SESSIONS).await > 0 {
            for together in waiting.chunk_by(|_, next| !next.replaces_earlier()) {
                let writes = together.iter().zip(&mut self.sessions);
                let writes = writes.map(|(step, session)| write(session, step, self.if_absent));
                let mut stopped = Ok(());
                for (step, written) in together.iter().zip(join_all(writes).await) {
                    match written {
                        Ok(result) => report.add(step, result),
                        Err(error) => stopped = stopped.and(Err(error)),
                    }
                }
                stopped?;
            }
            waiting.clear();
        }
        Ok(())
    }
}

/// Writes a key. The inner error is the reason why only this one cannot be written.
async fn write(
    session: &mut Session,
    step: &ImportWrite,
    if_absent: bool,
) -> Result<Result<(), SkipReason>, ImportError> {
    let write = match &step.checked {
        Ok((write, _)) => write,
        Err(reason) => return Ok(Err(reason.clone())),
    };
    let ttl = write.ttl.map(|ttl| ttl.to_string());
    let fields = [
        ("raw", Some("true")),
        ("ttl", ttl.as_deref()),
        ("prevExist", if_absent.then_some("false")),
    ];
    let path = path_of("/v1/keys", &write.key, &fields);
    let mut is_for_gateway = write.value.len() > MAX_VALUE_BYTES;
    loop {
        let reply = if is_for_gateway {
            let put = gateway::put(session, (&write.key, &write.value), write.ttl, if_absent);
            match put.await.map_err(KeyError::from)? {
                Put::Written => return Ok(Ok(())),
                Put::Exists => return Ok(Err(SkipReason::Exists)),
                Put::Refused(reply) if reply.status.is_server_error() => reply,
                // A full disk or quota has the same status.
                Put::Refused(reply) if reply.text().ends_with("too many requests") => {
                    tokio::time::sleep(pause(&reply)).await;
                    continue;
                }
                Put::Refused(reply) => return Ok(Err(SkipReason::Refused(reply.text()))),
            }
        } else {
            session.send(Method::PUT, &path, write.value.clone()).await.map_err(KeyError::from)?
        };
        if reply.is_ok() {
            return Ok(Ok(()));
        }
        match reply.code() {
            "key-exists" => return Ok(Err(SkipReason::Exists)),
            // A machine of an earlier version does not know `exact=` in a write.
            "not-a-file" | "not-a-directory" | "invalid-request"
                if write.is_exact && !is_for_gateway =>
            {
                is_for_gateway = true;
            }
            "too-many-requests" => tokio::time::sleep(pause(&reply)).await,
            "invalid-request" | "not-a-file" | "not-a-directory" | "not-permitted" | "reserved"
            | "too-large" | "quota-exceeded" => return Ok(Err(SkipReason::Refused(reply.text()))),
            _ if reply.status == StatusCode::SERVICE_UNAVAILABLE => {
                let why = format!("{} cannot answer: {}; try again later", reply.url, reply.text());
                return Err(KeyError::Unreachable(why).into());
            }
            _ => {
                let (place, message) = (step.place.to_string(), reply.text());
                return Err(ImportError::Stopped { place, message });
            }
        }
    }
}

/// Returns how long a machine with a limited rate asks to wait.
fn pause(reply: &Reply) -> Duration {
    Duration::from_secs(reply.header("retry-after").parse().unwrap_or(1).clamp(1, 60))
}
