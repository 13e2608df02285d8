//! The arguments of `etcd import`.

use std::error::Error;
use std::io;
use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use etcd_base::util::task;
use etcd_log::KeyPath;

use super::{Format, Import, ImportError, import};
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::values::parse_key;
use crate::shared::output::is_closed_pipe;

/// The formats of exports, as the command line names them.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatArg {
    /// Lines with a key, a tab and a value, taken literally
    Lines,
    /// Two columns with the quotes of a spreadsheet
    Tsv,
    /// Lines of JSON of etcd list -r --json
    Etcd,
    /// JSON of consul kv export
    Consul,
    /// JSON of etcd 2: /v2/keys/?recursive=true
    Etcd2,
    /// JSON of etcdctl get -w json
    Etcd3,
}

impl From<FormatArg> for Format {
    fn from(format: FormatArg) -> Self {
        match format {
            FormatArg::Lines => Self::Lines,
            FormatArg::Tsv => Self::Tsv,
            FormatArg::Etcd => Self::Etcd,
            FormatArg::Consul => Self::Consul,
            FormatArg::Etcd2 => Self::Etcd2,
            FormatArg::Etcd3 => Self::Etcd3,
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
Import the keys of etcd 3, Consul and etcd 2:
  etcdctl snapshot save keys.db && etcd import keys.db --exact
  etcdctl get --prefix '' -w json | etcd import - --exact
  consul kv export | etcd import - --prefix /consul
  curl -L 'http://HOST:2379/v2/keys/?recursive=true' | etcd import -

Copy the keys of another cluster:
  etcd list -r --json -u HOST:4001 | etcd import -

Import lines that consist of a key, a tab and a value:
  etcd import keys.tsv

With --format tsv, quotes around a cell are removed. With --format lines, the
value is everything after the first tab.

An export that cannot be read to its end changes nothing. Entries that cannot
be imported are listed on standard error. An import can be repeated.

Exit status: 0 if all keys were imported, 8 if some were not, 6 if no machine
can be reached, 2 for invalid arguments, 1 for other errors.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct ImportArgs {
    /// Export to read; - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// lines, tsv, etcd, consul, etcd2 or etcd3;
    /// by default, the format is recognized
    #[arg(long, value_name = "FORMAT", verbatim_doc_comment, hide_possible_values = true)]
    format: Option<FormatArg>,
    /// Import the keys below this one
    #[arg(long, value_name = "KEY", default_value = "/", value_parser = parse_key)]
    prefix: KeyPath,
    /// Take keys as they are written, without a
    /// slash before them
    #[arg(long, verbatim_doc_comment)]
    exact: bool,
    /// Accept an empty input, and an export whose
    /// values are all empty
    #[arg(long, verbatim_doc_comment)]
    allow_empty: bool,
    /// Keep the values of keys that exist
    #[arg(long)]
    if_absent: bool,
    /// Lifetime of keys with a lease of etcd 3;
    /// without it, they are not imported
    #[arg(long, value_name = "SECONDS", verbatim_doc_comment)]
    lease_ttl: Option<NonZeroU64>,
    /// Check the export without a cluster, and
    /// list what would not be imported
    #[arg(long, verbatim_doc_comment)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl ImportArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self {
            file,
            format,
            prefix,
            exact,
            allow_empty,
            if_absent,
            lease_ttl,
            dry_run,
            cluster,
        } = self;
        let cluster = if dry_run { None } else { Some(cluster.machines()?) };
        let format = format.map(Into::into);
        let arguments = Import { file, format, prefix, if_absent, exact, allow_empty, lease_ttl };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        match task::block_on(&runtime, import(arguments, cluster.as_ref(), &mut io::stdout())) {
            Err(ImportError::Output(error)) if is_closed_pipe(&error) => Ok(()),
            done => Ok(done?),
        }
    }
}
