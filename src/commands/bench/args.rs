//! The arguments of `etcd bench`.

use std::error::Error;
use std::io::{self, IsTerminal as _};
use std::num::NonZero;
use std::thread::available_parallelism;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, Subcommand, ValueEnum, value_parser};
use etcd_log::KeyPath;

use super::{Api, Format, Look, Plan, Workload};
use crate::bench;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::values::{parse_key, parse_limit, parse_size, parse_timeout};
use crate::keys::args::{run, style};

/// Examples, and how to read the results.
pub(crate) const HELP: &str = "\
Measure reads as fast as possible, and writes at a fixed rate:
  etcd bench get
  etcd bench put --rate 1000 --duration 1m

Measure etcd 3 in the same way:
  etcd bench put --api v3 -u 127.0.0.1:2379

A run writes keys below /bench, and overwrites those with the same names. They
stay, unless --clean is given. Ctrl-C ends it early, with its results.

With --rate, a latency counts from the time at which the request was due, even
if it had to wait for the response to an earlier one.

Exit status: 5 if another client holds the lock, 6 if no machine responds.";

/// What the workloads write.
const KEYS: &str = "\
This writes the keys /bench/00000000, /bench/00000001 and so on, and overwrites
existing ones. They stay, unless --clean is given.

Exit status: 6 if no machine responds.";

/// What the workload `lock` writes.
const LOCK: &str = "\
This writes and deletes the key /bench/lock.

Exit status: 5 if another client holds the lock, 6 if no machine responds.";

/// The largest value that a machine accepts.
const MAX_VALUE_BYTES: u64 = 1 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure writes of random keys
    #[command(after_help = KEYS)]
    Put {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Measure reads of random keys, which are written first
    #[command(after_help = KEYS)]
    Get {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        keys: KeyArgs,
        #[command(flatten)]
        reading: ReadArgs,
    },
    /// Measure reads and writes together
    #[command(after_help = KEYS)]
    Mixed {
        /// Share of reads, in percent
        #[arg(long, value_name = "PERCENT", default_value_t = 90)]
        #[arg(value_parser = value_parser!(u64).range(0..=100))]
        reads: u64,
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        keys: KeyArgs,
        #[command(flatten)]
        reading: ReadArgs,
    },
    /// Measure the time from a write until each watch has its event
    #[command(after_help = KEYS)]
    Watch {
        /// Number of further connections that write;
        /// the others watch
        #[arg(long, value_name = "N", default_value = "1", value_parser = parse_limit)]
        #[arg(verbatim_doc_comment)]
        writers: usize,
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Measure lock acquisition under contention
    #[command(after_help = LOCK)]
    Lock {
        #[command(flatten)]
        load: LoadArgs,
    },
}

/// The API, as the command line names it.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ApiArg {
    /// This program
    V1,
    /// etcd 2, or etcd 3 with --enable-v2
    V2,
    /// The JSON gateway of etcd 3
    V3,
}

#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    /// Number of connections, spread over all addresses
    /// of -u
    #[arg(long, value_name = "N", default_value = "64", value_parser = parse_limit)]
    #[arg(verbatim_doc_comment)]
    connections: usize,
    /// How long to measure: 10, 10s or 5m
    #[arg(long, value_name = "TIME", default_value = "10s")]
    #[arg(value_parser = parse_timeout)]
    duration: Duration,
    /// Requests per second of all connections, except
    /// for writing keys first and deleting them
    /// [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000_000))]
    #[arg(verbatim_doc_comment)]
    rate: Option<u32>,
    /// Number of threads [default: half of the cores]
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    threads: Option<usize>,
    /// API of the machines: v1, or v2 and v3 of other
    /// versions of etcd
    #[arg(long, value_name = "API", default_value = "v1", hide_possible_values = true)]
    #[arg(verbatim_doc_comment)]
    api: ApiArg,
    /// Write keys below this one. Existing keys with the
    /// same names are overwritten
    #[arg(long, value_name = "KEY", default_value = "/bench", value_parser = parse_key)]
    #[arg(verbatim_doc_comment)]
    prefix: KeyPath,
    /// Delete the keys afterwards, also those that
    /// existed before
    #[arg(long, verbatim_doc_comment)]
    clean: bool,
    /// Print the results as one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// Size of each value, up to 1MiB
    #[arg(long, value_name = "SIZE", default_value = "256", value_parser = parse_value_size)]
    value_size: u64,
}

#[derive(Debug, Args)]
pub(crate) struct ReadArgs {
    /// Let each machine respond from its own state,
    /// which may be older
    #[arg(long, verbatim_doc_comment)]
    stale: bool,
    /// Read the keys of an earlier run instead of
    /// writing them first
    #[arg(long, verbatim_doc_comment)]
    no_fill: bool,
}

impl BenchCommand {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let linearizable = ReadArgs { stale: false, no_fill: false };
        let (workload, load, keys, reading) = match self {
            Self::Put { load, keys } => (Workload::Put, load, keys, linearizable),
            Self::Get { load, keys, reading } => (Workload::Get, load, keys, reading),
            Self::Mixed { reads, load, keys, reading } => {
                (Workload::Mixed { reads }, load, keys, reading)
            }
            Self::Watch { writers, load, keys } => {
                (Workload::Watch { writers }, load, keys, linearizable)
            }
            Self::Lock { load } => {
                (Workload::Lock, load, KeyArgs { keys: 0, value_size: 0 }, linearizable)
            }
        };
        load.run(workload, &keys, &reading)
    }
}

impl LoadArgs {
    fn run(
        self,
        workload: Workload,
        keys: &KeyArgs,
        reading: &ReadArgs,
    ) -> Result<(), Box<dyn Error>> {
        let mut client = self.cluster.machines()?;
        let api = match self.api {
            ApiArg::V1 => Api::V1,
            ApiArg::V2 => Api::V2,
            ApiArg::V3 => Api::V3,
        };
        if let Some(value) = client.credentials().filter(|_| api == Api::V3) {
            // etcd 3 expects only the token.
            let Some(token) = value.as_bytes().strip_prefix(b"Bearer ") else {
                let why = "for etcd 3, use --token-file with a token of /v3/auth/authenticate\n";
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, why).into());
            };
            let token = token.try_into()?;
            client = client.authorization(token);
        }
        let cores = available_parallelism().map_or(1, NonZero::get);
        let plan = Plan {
            workload,
            api,
            client,
            connections: self.connections,
            threads: self.threads.unwrap_or(cores / 2),
            duration: self.duration,
            rate: self.rate,
            prefix: self.prefix,
            keys: keys.keys,
            value_bytes: usize::try_from(keys.value_size)?,
            is_stale: reading.stale,
            has_keys: reading.no_fill,
            cleans: self.clean,
            id: getrandom::u32().map_err(|error| error.to_string())?,
        };
        let look = Look { colour: style().colour, blocks: io::stdout().is_terminal() };
        let format = if self.json { Format::Json } else { Format::Text(look) };
        run(async |out| bench::run(plan, format, out).await)
    }
}

fn parse_value_size(text: &str) -> Result<u64, String> {
    let size = parse_size(text).ok().filter(|size| *size <= MAX_VALUE_BYTES);
    size.ok_or_else(|| "expected a size like 64KiB, up to 1MiB".to_owned())
}
