//! The flags of etcd for timing, limits, compaction and logging. A flag of this program wins over them.

use std::time::Duration;

use clap::{Args, ValueEnum};
use etcd_base::util::go_syntax;
use etcd_cluster::consensus::Timing;
use etcd_machine::operations::AutoCompaction;
use etcd_server::process::Options;
use tracing::level_filters::LevelFilter;

use crate::flags::values::parse_wait;

/// The defaults of etcd and the shortest heartbeat interval here, in milliseconds.
const HEARTBEAT: u64 = 100;
const ELECTION: u64 = 1000;
const MIN_HEARTBEAT: u64 = 20;

#[derive(Debug, Args)]
pub(crate) struct TuningArgs {
    /// As --heartbeat
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    heartbeat_interval: Option<u64>,

    /// As --election, from this time to twice as much
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=50_000))]
    election_timeout: Option<u64>,

    /// Limit the size of all current keys and values
    #[arg(long, value_name = "BYTES")]
    quota_backend_bytes: Option<i64>,

    /// Compact all but so many hours or revisions, or this time
    #[arg(long, value_name = "TIME|N")]
    auto_compaction_retention: Option<String>,

    /// The meaning of that number [default: periodic]
    #[arg(long, value_name = "periodic|revision", hide_possible_values = true, ignore_case = true)]
    auto_compaction_mode: Option<CompactionMode>,

    /// Raise the size of requests from 1.5 up to 50 MiB
    #[arg(long, value_name = "BYTES")]
    max_request_bytes: Option<usize>,

    /// Raise the operations of a txn from 128 up to 100000
    #[arg(long, value_name = "N")]
    max_txn_ops: Option<usize>,

    /// Log from this level on: debug, info, warn or error
    #[arg(long, value_name = "LEVEL", hide_possible_values = true, ignore_case = true)]
    log_level: Option<Level>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum CompactionMode {
    Periodic,
    Revision,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Level {
    Debug,
    Info,
    #[value(alias = "warning")]
    Warn,
    #[value(aliases = ["dpanic", "panic", "fatal"])]
    Error,
}

impl TuningArgs {
    /// Returns the timing of elections, if a flag sets it or the defaults are those of etcd.
    pub(crate) fn timing(&self, has_defaults: bool) -> Option<Timing> {
        self.heartbeat_interval.or(self.election_timeout).or(has_defaults.then_some(0))?;
        let heartbeat = self.heartbeat_interval.unwrap_or(HEARTBEAT).max(MIN_HEARTBEAT);
        let election = self.election_timeout.unwrap_or(ELECTION).max(3 * heartbeat);
        let [heartbeat, election] = [heartbeat, election].map(Duration::from_millis);
        Some(Timing { heartbeat, election: (election, 2 * election), seed: None })
    }

    pub(crate) fn log_level(&self) -> LevelFilter {
        match self.log_level {
            Some(Level::Debug) => LevelFilter::DEBUG,
            Some(Level::Info) | None => LevelFilter::INFO,
            Some(Level::Warn) => LevelFilter::WARN,
            Some(Level::Error) => LevelFilter::ERROR,
        }
    }

    pub(super) fn apply(&self, options: &mut Options, errors: &mut Vec<String>) {
        // In etcd, 0 stands for the default, and a negative size for no quota.
        let quota = self.quota_backend_bytes.and_then(|bytes| u64::try_from(bytes).ok());
        options.quota = quota.filter(|bytes| *bytes > 0 && options.data_limit.is_none());
        options.of_etcd.auto_compaction = self.auto_compaction(errors);
        let limits = &mut options.of_etcd.request_limits;
        limits.bytes = self.max_request_bytes.unwrap_or(limits.bytes);
        limits.operations = self.max_txn_ops.unwrap_or(limits.operations);
    }

    fn auto_compaction(&self, errors: &mut Vec<String>) -> Option<AutoCompaction> {
        let text = self.auto_compaction_retention.as_ref()?;
        let is_count = self.auto_compaction_mode == Some(CompactionMode::Revision);
        let policy = match (
            text.parse::<u64>(),
            go_syntax::duration(text).or_else(|| parse_wait(text).ok()),
        ) {
            (Ok(count), _) if is_count => AutoCompaction::Count(count),
            (Ok(hours), _) => AutoCompaction::Age(Duration::from_secs(hours.saturating_mul(3600))),
            (_, Some(age)) if !is_count => AutoCompaction::Age(age),
            (_, Some(age)) => {
                let count = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
                tracing::warn!(
                    "--auto-compaction-retention {text} keeps {count} revisions, as in etcd; for a time, set --auto-compaction-mode periodic"
                );
                AutoCompaction::Count(count)
            }
            _ => {
                let text = "--auto-compaction-retention: expected a number, or a duration like 5m";
                errors.push(text.to_owned());
                return None;
            }
        };
        let is_off =
            matches!(policy, AutoCompaction::Count(0) | AutoCompaction::Age(Duration::ZERO));
        (!is_off).then_some(policy)
    }
}
