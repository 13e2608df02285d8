//! Writes keys into a cluster, several at a time.
//!
//! ```text
//! steps ─▶ a=1 b=2 c=3 │ a=4 d=5     a key that occurs again waits for its earlier value
//!           │   │   │
//!           ▼   ▼   ▼
//!         clients, each with a connection of its own
//! ```
//!
//! The cluster writes what arrives together with one sync. An interrupted write is repeated with
//! the same `Idempotency-Key`, by the client. An exact key that the v1 API refuses is written with a
//! call of etcd v3.

use std::time::Duration;

use etcd_follow::{Client, Method, Request, Response, StatusCode};
use futures_util::future::join_all;
use tokio::sync::mpsc::Receiver;

use super::check::Write;
use super::entry::{InputPosition, SkipReason};
use super::report::Report;
use super::{ImportError, MAX_VALUE_BYTES};
use crate::keys::{KeyError, gateway};

/// The number of writes at a time.
const CLIENTS: usize = 16;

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
    clients: Vec<Client>,
    if_absent: bool,
}

impl Writer {
    pub(super) fn new(client: &Client, if_absent: bool) -> Self {
        let clients = vec![client.clone(); CLIENTS];
        Self { clients, if_absent }
    }

    /// Writes and reports all steps, in their order.
    pub(super) async fn run(
        &mut self,
        mut steps: Receiver<ImportWrite>,
        report: &mut Report,
    ) -> Result<(), ImportError> {
        let mut waiting = Vec::with_capacity(CLIENTS);
        while steps.recv_many(&mut waiting, CLIENTS).await > 0 {
            for together in waiting.chunk_by(|_, next| !next.replaces_earlier()) {
                let writes = together.iter().zip(&mut self.clients);
                let writes = writes.map(|(step, client)| write(client, step, self.if_absent));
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
    client: &mut Client,
    step: &ImportWrite,
    if_absent: bool,
) -> Result<Result<(), SkipReason>, ImportError> {
    let write = match &step.checked {
        Ok((write, _)) => write,
        Err(reason) => return Ok(Err(reason.clone())),
    };
    let request = Request::for_key(Method::PUT, "/v1/keys", &write.key)
        .query("raw", true)
        .query_some("ttl", write.ttl)
        .query_some("prevExist", if_absent.then_some(false));
    // A key that is no path may be too long for a URL.
    let mut is_for_gateway =
        write.value.len() > MAX_VALUE_BYTES || !write.key.is_path() || write.key.is_root();
    loop {
        let response = if is_for_gateway {
            let put = gateway::put(client, (&write.key, &write.value), write.ttl, if_absent);
            match put.await.map_err(KeyError::from)? {
                Ok(true) => return Ok(Ok(())),
                Ok(false) => return Ok(Err(SkipReason::Exists)),
                Err(response) if response.status.is_server_error() => response,
                // A full disk or quota has the same status.
                Err(response) if response.message().ends_with("too many requests") => {
                    tokio::time::sleep(pause(&response)).await;
                    continue;
                }
                Err(response) if response.message().ends_with("database space exceeded") => {
                    return Ok(Err(SkipReason::NoSpace(response.message())));
                }
                Err(response) => return Ok(Err(SkipReason::Refused(response.message()))),
            }
        } else {
            client.send(request.clone().body(write.value.clone())).await.map_err(KeyError::from)?
        };
        if response.is_ok() {
            return Ok(Ok(()));
        }
        match response.code() {
            "key-exists" => return Ok(Err(SkipReason::Exists)),
            // In etcd v3, a key may have a value and other keys below it.
            "not-a-file" | "not-a-directory" if write.is_exact && !is_for_gateway => {
                is_for_gateway = true;
            }
            "too-many-requests" => tokio::time::sleep(pause(&response)).await,
            "invalid-request" | "not-a-file" | "not-a-directory" | "not-permitted" | "reserved"
            | "too-large" => {
                return Ok(Err(SkipReason::Refused(response.message())));
            }
            // Smaller entries may still fit, and those outside the prefix of the quota.
            "quota-exceeded" => return Ok(Err(SkipReason::NoSpace(response.message()))),
            _ if response.status == StatusCode::SERVICE_UNAVAILABLE => {
                let why = format!(
                    "{} cannot respond: {}; try again later",
                    response.url,
                    response.message()
                );
                return Err(KeyError::Unavailable(why).into());
            }
            _ => {
                let (place, message) = (step.place.to_string(), response.message());
                return Err(ImportError::Stopped { place, message });
            }
        }
    }
}

/// Returns how long a machine with a limited rate asks to wait.
fn pause(response: &Response) -> Duration {
    response.retry_after().unwrap_or_default().clamp(Duration::from_secs(1), Duration::from_mins(1))
}
