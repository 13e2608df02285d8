//! The arguments of `etcd top`.

use std::error::Error;

use clap::{Args, ValueEnum};
use etcd_base::util::point_in_time::PointInTime;
use etcd_machine::past::{Measure, TopQuery};

use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::PrefixArg;
use crate::flags::stale_arg::StaleArg;
use crate::flags::values::parse_limit;
use crate::flags::when::WhenParser;
use crate::keys::args::run;
use crate::keys::{Reading, scope_to_read};
use crate::shared::warn_of_clock_gap;
use crate::top;

pub(crate) const HELP: &str = "\
Show the last five minutes, the last hour by bytes, and some keys only:
  etcd top
  etcd top --from -1h --sort bytes
  etcd top /registry/pods --depth 1
  etcd top session: --prefix

Only keys that the user may read count. Bytes are those of keys and values. The
stored data is always that of now. A long span is sampled, and a note says so.";

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Key or directory to count [default: all keys]
    #[arg(value_name = "KEY")]
    key: Option<String>,
    /// Count the changes after this point in time: an
    /// index, yesterday, "2026-12-26 02:00", or -1h30m
    /// [default: five minutes before the end]
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment)]
    from: Option<PointInTime>,
    /// End at this point in time [default: now]
    #[arg(long, alias = "until", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    to: Option<PointInTime>,
    /// Order the writers by changes or bytes
    /// [default: changes]
    #[arg(long, value_name = "ORDER", hide_possible_values = true, verbatim_doc_comment)]
    sort: Option<Order>,
    /// Print this many rows of each table
    #[arg(long, value_name = "N", value_parser = parse_limit, default_value = "10")]
    limit: usize,
    /// Group by this many parts after the key, each
    /// ending with / or : [default: one or two]
    #[arg(long, value_name = "N", value_parser = parse_depth, verbatim_doc_comment)]
    depth: Option<usize>,
    /// Print the response of the machine, as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    how: PrefixArg,
    #[command(flatten)]
    stale: StaleArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    Changes,
    Bytes,
}

fn parse_depth(text: &str) -> Result<usize, String> {
    let max = TopQuery::MAX_DEPTH;
    let depth = text.parse().ok().filter(|depth| (1..=max).contains(depth));
    depth.ok_or_else(|| format!("expected a whole number from 1 to {max}"))
}

impl TopArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, from, to, sort, limit, depth, json, how, stale, cluster } = self;
        let name = how.name(key.as_deref())?;
        let sort = match sort {
            None | Some(Order::Changes) => Measure::Count,
            Some(Order::Bytes) => Measure::Bytes,
        };
        stale.run(cluster.machines()?, |client| {
            run(async |out| {
                warn_of_clock_gap(client, &[from, to]).await;
                // Of all keys, the machine leaves out what the user may not read.
                let scope = if name.key().is_top() {
                    name.scope().clone()
                } else {
                    scope_to_read(client, &name, Reading::Changes(from)).await?
                };
                let query = TopQuery { scope, from, to, limit, sort, depth };
                top::show(client, &query, json, out).await
            })
        })
    }
}
