//! Opens the log at the start, and logs what was recovered.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Instant;

use bytesize::ByteSize;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types::retain_text;
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{Index, LogError, Notice, Recovered, Retain, Wal, WalOptions};
use etcd_machine::join::warn_of_missing_list;
use etcd_machine::operations::Node;
use etcd_machine::upkeep::free_without_log;
use etcd_storage::directory::data_dir::{DataDir, Identity};

use super::error::{ServeError, end_process};
use super::options::Options;

/// Opens the log, and logs truncated or unreadable parts.
pub(crate) fn open_log(
    data_dir: &DataDir,
    identity: &Identity,
    options: &Options,
    must_exist: bool,
    metrics: &Metrics,
) -> Result<(Wal, Recovered), ServeError> {
    let or_sooner = if options.retain.is_none() { ", or sooner on a small disk" } else { "" };
    tracing::info!(
        "retention: {}{or_sooner}",
        retention(options.retain.unwrap_or(Retain::DEFAULT))
    );
    let on_fatal = Arc::new(|error| end_process(&error));
    let metrics = metrics.clone();
    let options = WalOptions {
        must_exist,
        segment_bytes: options.segment_bytes,
        // The upkeep deletes history, since that depends on the checkpoints.
        retain: Retain::Forever,
        on_notice: Arc::new(|notice| log_notice(&notice)),
        on_commit: Arc::new(move |took| metrics.committed(took)),
        ..WalOptions::new(data_dir.wal(), data_dir.archive(), identity.node, on_fatal)
    };
    let (wal, recovered) = loop {
        match Wal::open_despite_damage(&options) {
            Err(LogError::Io(error))
                if matches!(
                    error.source.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                ) && free_without_log(data_dir) => {}
            opened => break opened?,
        }
    };
    if let Some(path) = &recovered.unreadable_high_water {
        tracing::warn!(
            "cannot read {}: the loss of the last write would go unnoticed",
            path.display()
        );
    }
    if let Some(torn) = &recovered.torn {
        tracing::warn!(
            "discarded {torn}; the last good command is {}",
            wal.reader().last_command()
        );
    }
    Ok((wal, recovered))
}

/// Describes how much history a machine keeps.
fn retention(retain: Retain) -> String {
    match retain {
        Retain::Forever => "all history is kept".to_owned(),
        Retain::Bytes(bytes) => {
            let size = ByteSize(bytes).display();
            // In the unit that the operator is likely to have used.
            let size =
                if bytes % 1000 == 0 && bytes % (1 << 20) != 0 { size.si() } else { size.iec() };
            format!("history beyond a size of {size} is deleted")
        }
        Retain::Age(_) => format!("history older than {} is deleted", retain_text(retain)),
    }
}

/// What was recovered at the start, to be logged when the machine is ready.
pub(crate) struct Recovery {
    pub recovered: Recovered,
    /// The last command in the checkpoint.
    pub from: Index,
    pub started: Instant,
    /// Whether the machine has joined a cluster that another one created.
    pub joined: bool,
    /// Whether the machine was started with `-C`.
    pub(crate) has_list: bool,
}

impl Recovery {
    /// Logs what was recovered.
    pub(crate) fn report(&self, archived: (usize, u64), node: &Node) {
        let Self { recovered, from, started, joined, has_list } = self;
        node.log_first_conditions();
        if let Some(release) = node.compatible_release() {
            tracing::info!(
                "staying compatible with release {release}; remove --compatible-with to finalize the upgrade"
            );
        }
        let now = node.current();
        let (index, keys) = (now.state.position().index, now.state.tree().len());
        let took = started.elapsed().as_millis();
        if recovered.node.is_none() {
            let others = now.state.machines().iter().count().saturating_sub(1);
            let others = counted(others, "other machine");
            let what = if *joined {
                format!("joined a cluster with {others} at index {index}")
            } else if now.state.machines().iter().count() > 1 {
                format!("founded a new cluster with {others}")
            } else {
                "founded a new cluster".to_owned()
            };
            tracing::info!("{what}; ready in {took} ms");
            return;
        }
        if !has_list {
            warn_of_missing_list(&now.state);
        }
        let (bytes, segments) = (recovered.bytes, recovered.segments);
        let (files, _) = archived;
        let checkpoint =
            if from.0 == 0 { "no checkpoint".to_owned() } else { format!("checkpoint {from}") };
        let (segments, files) = (counted(segments, "segment"), counted(files, "sealed file"));
        tracing::info!(
            "recovered up to index {index} ({keys} keys and directories) from {bytes} bytes of log: {checkpoint}, {files}, {segments}; ready in {took} ms"
        );
    }
}

fn counted(count: usize, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

/// Logs a notice of the log.
fn log_notice(notice: &Notice) {
    match notice {
        Notice::Stalled { took, count } => {
            let took = took.as_millis();
            tracing::warn!(
                "slow disk: a commit has taken {took} ms so far ({count} slow commits since the start)"
            );
        }
        Notice::Sealed { path, bytes, last } => {
            tracing::debug!(
                "sealed the log up to command {last}: {}, {bytes} bytes",
                path.display()
            );
        }
        Notice::Dropped { files, last } => {
            let files = counted(*files, "sealed file");
            tracing::info!("dropped history up to command {last}: {files}");
        }
        Notice::Damaged(error) => {
            tracing::error!(
                "old history is damaged, the current state is not: {}",
                ErrorChain(error)
            );
        }
        Notice::NoRoomToSeal(error) => {
            tracing::warn!("cannot seal the log, not enough disk space: {}", ErrorChain(error));
        }
        notice => tracing::info!("log: {notice:?}"),
    }
}
