//! `etcd revert --write-to`: a mirror plans the revert, and this command writes it to the mirror's source.
//!
//! ```text
//! connect ─▶ plan ─▶ is it the source? ─▶ one transaction ─▶ wait for the mirror
//!                                           └─ too large ─▶ parts, if permitted
//! ```
//!
//! The plan is kept in a file without a name. So its size does not matter, and the mirror does not wait for etcd.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write};
use std::time::Duration;

use etcd_follow::{Client, Lines};
use etcd_log::{ClusterId, KeyPath, LogTime, Revision, Value};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::error::KeyError;
use super::lookup::wait_until_reached;
use super::revert::{
    LeftAlone, Mode, count_permanent, keys, send, show_preview, warn_of_empty_selection,
    warn_of_permanent_keys,
};
use super::write::Report;
use crate::etcd_client::{CallError, Connection, Endpoint, GuardedWrite, TxnError, Written, code};
use crate::node::{PointInTime, RevertQuery, SourceState, SourceWrite, Undone};
use crate::tools::log::{DiffQuery, write_json_lines};
use crate::util::error_chain::ErrorChain;
use crate::util::printable::Printable;
use crate::util::scope::Scope;

/// The bytes of the writes that are in memory. etcd advises against requests of more than 10 MiB.
const BATCH_BYTES: usize = 10 << 20;

/// The keys and the bytes of a part, until etcd refuses one. They are within its default limits.
const PART: (usize, usize) = (128, 1 << 20);

/// How long the member may take to apply the planned revision, and the pause between two requests.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the mirror may take to record the result.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(10);

/// Where and how a revert is written.
#[derive(Debug)]
pub struct WriteTo {
    /// The etcd, and the credentials for it.
    pub connection: Connection,
    /// Whether it may take several transactions.
    pub in_parts: bool,
}

impl WriteTo {
    /// Checks the destination, and prints what a revert would change there.
    ///
    /// # Errors
    ///
    /// If the mirror cannot plan it, or the destination is not its source.
    pub async fn preview(
        &self,
        client: &mut Client,
        query: &RevertQuery,
        shown: &DiffQuery,
        out: &mut dyn Write,
    ) -> Result<(), KeyError> {
        let Planned { lines, permanent, .. } = self.plan(client, query).await?;
        show_preview((lines, permanent), query, shown, out).await
    }

    /// Undoes changes in the source of a mirror.
    ///
    /// # Errors
    ///
    /// As [`Self::preview`], or if not all keys are reverted. The error says how many are.
    pub async fn revert(
        &self,
        client: &mut Client,
        query: &RevertQuery,
        (report, out): (Report, &mut dyn Write),
    ) -> Result<(), KeyError> {
        let Planned { endpoint, source, lines, permanent } = self.plan(client, query).await?;
        let mut spool = Spool::of(lines, source.diverged).await?;
        if source.diverged && spool.total == 0 {
            let why = "the mirror has recorded no change to undo; to get lost writes back, use etcd snapshot --at, or etcd get --at";
            return Err(KeyError::Refused(why.to_owned()));
        }
        let (total, again) = (spool.total, how_to_repeat(&query.undone, source.time));
        let (changed, transactions, revision) = (0, 0, 0);
        let mut writer = Writer {
            endpoint,
            total,
            again,
            is_diverged: source.diverged,
            changed,
            transactions,
            revision,
        };
        let result = writer.write(&mut spool, self.in_parts).await;
        let Writer { changed, transactions, revision, .. } = writer;
        if changed > 0 {
            warn_of_permanent_keys(permanent);
            if !source.diverged {
                wait_for_mirror(client, query, Revision(revision)).await;
            }
        }
        result?;
        let mut left = 0;
        while let Some(line) = spool.next_line()? {
            left += 1;
            if report == Report::Json {
                write_json_lines(out, line.trim_ascii_end())?;
            } else {
                writeln!(out, "{}", serde_json::from_slice::<LeftAlone>(&line)?)?;
            }
        }
        let revision = if changed > 0 { revision } else { source.revision.0 };
        if report == Report::Json {
            let line = json!({
                "action": "RESTORE", "changed": changed, "revision": revision,
                "transactions": transactions, "permanent": permanent,
            });
            writeln!(out, "{line}")?;
        } else if report == Report::Text {
            writeln!(out, "reverted {}, revision {revision}", keys(changed))?;
        }
        out.flush()?;
        if left > 0 {
            return Err(KeyError::Conflicts { left, reverted: changed });
        }
        if total == 0 {
            warn_of_empty_selection(query);
        }
        Ok(())
    }

    /// Connects, requests the plan, and checks that it is one for this etcd.
    async fn plan(&self, client: &mut Client, query: &RevertQuery) -> Result<Planned, KeyError> {
        let (endpoint, cluster, before) = self.connect().await?;
        let response = send(client, query, Mode::ForSource).await?;
        let (permanent, mut lines) = (count_permanent(&response), response.into_lines());
        let source: SourceState = serde_json::from_slice(&lines.next().await?.unwrap_or_default())?;
        let refusal = |why: String| {
            KeyError::Refused(format!("{} is not the source of the mirror: {why}", endpoint.url))
        };
        if cluster != source.cluster {
            return Err(refusal(format!("it is of cluster {cluster}, not {}", source.cluster)));
        }
        // Clusters with the same peer URLs and token have the same id.
        let (planned, mut found, begun) = (source.revision.0, before, Instant::now());
        while !source.diverged && found < planned && begun.elapsed() < MEMBER_TIMEOUT {
            sleep(POLL_INTERVAL).await;
            let header = endpoint.local_header().await;
            found = header.map_err(|error| failure(&endpoint.url, &error, ""))?.revision;
        }
        if source.diverged {
            tracing::warn!(
                "the mirror has diverged: it undoes only changes that it has recorded, in keys that still have their last recorded value"
            );
        } else if before > planned || found < planned {
            return Err(refusal(format!("it has revision {found}, not {planned}")));
        }
        Ok(Planned { endpoint, source, lines, permanent })
    }

    /// Returns the first member that responds, with its cluster and its revision.
    async fn connect(&self) -> Result<(Endpoint, ClusterId, u64), KeyError> {
        let tls = self.connection.read_tls().map_err(KeyError::Tls)?;
        let mut failures = Vec::new();
        for url in self.connection.complete_urls() {
            let attempt = async {
                let login = self.connection.login.as_ref();
                let endpoint = Endpoint::connect(&url, tls.as_ref(), login).await?;
                let header = endpoint.local_header().await?;
                Ok::<_, CallError>((endpoint, ClusterId(header.cluster), header.revision))
            };
            match Box::pin(attempt).await.map_err(|error| failure(&url, &error, "")) {
                Err(KeyError::Unavailable(why)) => failures.push(why),
                result => return result,
            }
        }
        Err(KeyError::Unavailable(failures.join("; ")))
    }
}

/// A plan whose changes are still to be read, and the etcd that it is for.
struct Planned {
    endpoint: Endpoint,
    source: SourceState,
    lines: Lines,
    /// The number of keys that lose their lease.
    permanent: usize,
}

/// A change in a plan.
#[derive(Deserialize)]
struct ChangeLine {
    #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
    key: KeyPath,
    from: Option<Value>,
    to: Option<Value>,
    #[serde(flatten)]
    write: SourceWrite,
}

/// The lines of a plan: its changes, and then its conflicts.
struct Spool {
    file: BufReader<File>,
    /// The number of changes, and of those that are not read yet.
    total: usize,
    unread: usize,
    compares_values: bool,
}

impl Spool {
    async fn of(mut lines: Lines, compares_values: bool) -> Result<Self, KeyError> {
        let mut file = BufWriter::new(tempfile::tempfile().map_err(KeyError::Spool)?);
        let mut total = 0;
        while let Some(line) = lines.next().await? {
            total += usize::from(serde_json::from_slice::<LeftAlone>(&line).is_err());
            file.write_all(&[line.trim_ascii_end(), b"\n"].concat()).map_err(KeyError::Spool)?;
        }
        let file = file.into_inner().map_err(io::IntoInnerError::into_error);
        let mut file = BufReader::new(file.map_err(KeyError::Spool)?);
        file.rewind().map_err(KeyError::Spool)?;
        Ok(Self { file, total, unread: total, compares_values })
    }

    fn next_line(&mut self) -> Result<Option<Vec<u8>>, KeyError> {
        let mut line = Vec::new();
        let length = self.file.read_until(b'\n', &mut line).map_err(KeyError::Spool)?;
        Ok((length > 0).then_some(line))
    }

    /// Returns the next changes; none after the last.
    fn next_batch(&mut self) -> Result<Vec<GuardedWrite>, KeyError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while self.unread > 0 && bytes < BATCH_BYTES {
            let ChangeLine { key, from, to, write } =
                serde_json::from_slice(&self.next_line()?.unwrap_or_default())?;
            let write = GuardedWrite {
                key: key.as_bytes().to_vec(),
                modified: write.mod_revision.0,
                expected: from.filter(|_| self.compares_values).map(|it| it.as_bytes().to_vec()),
                value: to.map(|it| it.as_bytes().to_vec()),
                lease: write.lease.map(|id| id.0).zip(write.ttl),
            };
            (self.unread, bytes) = (self.unread - 1, bytes + write.size());
            batch.push(write);
        }
        Ok(batch)
    }
}

/// Writes a plan, and knows how far it has got.
struct Writer {
    endpoint: Endpoint,
    /// The number of keys in the plan.
    total: usize,
    /// The advice that ends an error.
    again: String,
    /// Whether the mirror has stopped, so that another plan would have the same guards.
    is_diverged: bool,
    changed: usize,
    transactions: usize,
    /// The revision of the last transaction.
    revision: u64,
}

impl Writer {
    async fn write(&mut self, spool: &mut Spool, in_parts: bool) -> Result<(), KeyError> {
        let mut batch = spool.next_batch()?;
        if spool.unread == 0 {
            match self.endpoint.write(&batch).await {
                Err(TxnError::TooManyOperations | TxnError::TooLarge) if batch.len() > 1 => {}
                result => return self.record(result, &batch),
            }
        }
        if !in_parts {
            return Err(KeyError::Refused(format!(
                "{} exceed the limits of one transaction, so nothing was written; add --in-parts",
                keys(self.total)
            )));
        }
        tracing::warn!("writing {} in parts; if this stops, {}", keys(self.total), self.again);
        let mut limits = PART;
        while !batch.is_empty() {
            let mut rest = &batch[..];
            while !rest.is_empty() {
                let (part, bytes) = first_part(rest, limits);
                match self.endpoint.write_flat(part).await {
                    Err(TxnError::TooManyOperations) if part.len() > 1 => limits.0 = part.len() / 2,
                    Err(TxnError::TooLarge) if part.len() > 1 => limits.1 = bytes / 2,
                    result => {
                        self.record(result, part)?;
                        rest = &rest[part.len()..];
                    }
                }
            }
            batch = spool.next_batch().inspect_err(|_| {
                tracing::error!(
                    "reverted {} of {}; {}",
                    self.changed,
                    keys(self.total),
                    self.again
                );
            })?;
        }
        Ok(())
    }

    /// Counts what the transaction of these writes has done. An error says how far the revert has got.
    fn record(
        &mut self,
        result: Result<Written, TxnError>,
        writes: &[GuardedWrite],
    ) -> Result<(), KeyError> {
        let error = match result {
            Ok(Written { keys: count, revision, conflict }) => {
                if count > 0 {
                    (self.changed, self.revision) = (self.changed + count, revision);
                    self.transactions += 1;
                }
                let Some(key) = conflict else { return Ok(()) };
                TxnError::Conflict(key)
            }
            Err(error) => error,
        };
        let (url, again) = (&self.endpoint.url, &self.again);
        let done = format!("; reverted {} of {}", self.changed, keys(self.total));
        let name = |key: &[u8]| Printable(KeyPath::from_bytes(key).unwrap_or_else(KeyPath::top));
        Err(match error {
            TxnError::Conflict(key) if self.is_diverged => KeyError::Condition(format!(
                "{} has changed at {url}{done}; the mirror has stopped, so leave that key out, and get its value with etcd get --at",
                name(&key)
            )),
            TxnError::Conflict(key) => KeyError::Condition(format!(
                "{} has changed at {url}{done}; check that key, and {again}, which may overwrite it",
                name(&key)
            )),
            TxnError::TooManyOperations | TxnError::TooLarge => KeyError::Refused(format!(
                "{} alone exceeds the limits of a transaction at {url}{done}",
                name(&writes[0].key)
            )),
            TxnError::Failed(error) => failure(url, &error, &done),
            TxnError::Unknown(error) => KeyError::Unavailable(format!(
                "the outcome of a transaction at {url} is unknown: {}{done}, and perhaps {} more; {again}",
                Printable(error),
                writes.len()
            )),
        })
    }
}

/// Returns the first writes within the limits, at least one, and their bytes.
fn first_part(
    writes: &[GuardedWrite],
    (max_keys, max_bytes): (usize, usize),
) -> (&[GuardedWrite], usize) {
    let (mut count, mut bytes) = (0, 0);
    for write in writes.iter().take(max_keys) {
        if count > 0 && bytes + write.size() > max_bytes {
            break;
        }
        (count, bytes) = (count + 1, bytes + write.size());
    }
    (&writes[..count], bytes)
}

/// Returns the error of a call that has written nothing. `done` says what earlier ones have.
fn failure(url: &str, error: &CallError, done: &str) -> KeyError {
    let text = format!("cannot write to {url}: {}{done}", Printable(ErrorChain(error)));
    match error {
        CallError::Transport(_) | CallError::Refused(code::UNAVAILABLE, _) => {
            KeyError::Unavailable(text)
        }
        CallError::Refused(..) if error.is_denied() => KeyError::Refused(format!(
            "{text}; name a user who may read and write the keys with --write-user or --write-cert-file"
        )),
        CallError::Refused(..) => KeyError::Refused(text),
    }
}

/// Returns the advice for another run. It names the times that relative ones stood for at `now`.
fn how_to_repeat(undone: &Undone, now: LogTime) -> String {
    let flags = if matches!(undone, Undone::After(_)) { ["--at", ""] } else { ["--from", "--to"] };
    let fixed = flags.into_iter().zip(undone.points()).filter_map(|(flag, point)| {
        let time = point.filter(|it| matches!(it, PointInTime::Ago(_)))?.time(now)?;
        Some(format!("{flag} {time}"))
    });
    let fixed = itertools::join(fixed, " ");
    let with = if fixed.is_empty() { "" } else { " with " };
    format!("run the command again{with}{fixed}")
}

/// Waits until the mirror has a revision, so that the next read there shows the result.
async fn wait_for_mirror(client: &mut Client, query: &RevertQuery, revision: Revision) {
    let Some(scope) = query.keys.roots().pop().map(Scope::Subtree) else { return };
    let reached = wait_until_reached(client, &scope, PointInTime::Revision(revision));
    if timeout(MIRROR_TIMEOUT, Box::pin(reached)).await.is_err() {
        tracing::warn!("the mirror does not have revision {} yet", revision.0);
    }
}
