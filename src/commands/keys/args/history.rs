//! The arguments of `etcd history` and `etcd diff`.

use std::error::Error;

use clap::Args;
use etcd_base::util::key_pattern::KeyPattern;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::scope::Scope;
use etcd_log::UserName;
use etcd_machine::operations::KeySelection;

use super::{run, style};
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::PrefixArg;
use crate::flags::secrets_arg::SecretsArg;
use crate::flags::stale_arg::StaleArg;
use crate::flags::values::parse_limit;
use crate::flags::when::{WhenParser, revision};
use crate::keys::{self, Reading};
use crate::log::{DiffQuery, HistoryQuery, remote};
use crate::shared::{warn_of_clock_gap, warn_of_unknown_key};

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Key to show [default: all keys]
    #[arg(value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    how: PrefixArg,
    /// Show the keys that match: * is any text in
    /// one part, ** any parts. Can be repeated
    #[arg(long = "match", value_name = "PATTERN", conflicts_with = "prefix", verbatim_doc_comment)]
    patterns: Vec<KeyPattern>,
    /// Start at this point in time: an index,
    /// yesterday, "2026-12-26 02:00", or -1h30m
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment)]
    from: Option<PointInTime>,
    /// Start at this revision of etcd v3
    #[arg(long, value_name = "N", conflicts_with = "from")]
    rev: Option<u64>,
    /// End at this point in time
    #[arg(long, alias = "until", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    to: Option<PointInTime>,
    /// Print only the changes of this user
    #[arg(long, value_name = "USER")]
    by: Option<UserName>,
    /// Print the newest change first
    #[arg(long)]
    reverse: bool,
    /// Print at most this many changes
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    limit: Option<usize>,
    /// Add the revision, and the field manager of
    /// Kubernetes as a hint of who has written
    #[arg(long, verbatim_doc_comment)]
    detail: bool,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    secrets: SecretsArg,
    #[command(flatten)]
    stale: StaleArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// Key or directory to compare [default: all keys]
    #[arg(value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    how: PrefixArg,
    /// Compare with the state after this index, or
    /// at yesterday, "2026-12-26 02:00", or -1h30m
    #[arg(long, alias = "since", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    #[arg(verbatim_doc_comment, required_unless_present = "rev")]
    from: Option<PointInTime>,
    /// Take this revision of etcd v3 as the first
    #[arg(long, value_name = "N", conflicts_with = "from")]
    rev: Option<u64>,
    /// Second point in time [default: now]
    #[arg(long, alias = "until", value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser)]
    to: Option<PointInTime>,
    /// Print lines of JSON, as the API does
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    secrets: SecretsArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

impl HistoryArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self {
            key,
            how,
            mut patterns,
            detail,
            from,
            rev,
            to,
            by,
            reverse,
            limit,
            json,
            secrets,
            stale,
            cluster,
        } = self;
        let name = how.name(key.as_deref())?;
        if !patterns.is_empty() && !name.key().is_top() {
            patterns.extend(KeyPattern::of_subtree(name.key())?);
        }
        let matching = KeySelection { subtrees: Vec::new(), patterns, skipped: Vec::new() };
        let (recursive, from, style) = (true, from.or(revision(rev)), secrets.apply(style()));
        stale.run(cluster.machines()?, |client| {
            run(async |out| {
                warn_of_clock_gap(client, &[from, to]).await;
                let scope = if matching.patterns.is_empty() {
                    keys::scope_to_read(client, &name, Reading::Changes(from)).await?
                } else {
                    Scope::Subtree(matching.scope())
                };
                let query = HistoryQuery {
                    scope,
                    recursive,
                    patterns: matching.patterns.clone(),
                    detail: detail || json,
                    from,
                    to,
                    by,
                    reverse,
                    limit,
                    json,
                    style,
                };
                keys::history(client, &query, out).await
            })
        })
    }
}

impl DiffArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, how, from, rev, to, json, secrets, cluster } = self;
        // Revision 0 is the newest.
        let from = from.or(revision(rev)).unwrap_or(PointInTime::Ago(0));
        let (name, mut client) = (how.name(key.as_deref())?, cluster.machines()?);
        run(async |out| {
            warn_of_clock_gap(&mut client, &[Some(from), to]).await;
            let scope =
                keys::scope_to_read(&mut client, &name, Reading::Changes(Some(from))).await?;
            let query = DiffQuery { from, to, scope, json, style: secrets.apply(style()) };
            if !remote::diff(&mut client, &query, out).await?
                && let Scope::Subtree(key) = &query.scope
                && keys::never_existed(&mut client, key).await?
            {
                warn_of_unknown_key(key);
            }
            Ok(())
        })
    }
}
