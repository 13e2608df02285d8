//! The arguments of `etcd erase` and `etcd retain`.

use std::error::Error;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use etcd_base::util::point_in_time::{PointInTime, span_of};
use etcd_log::KeyPath;

use super::{Erasing, Selection};
use crate::erase;
use crate::flags::cluster_arg::ClusterArg;
use crate::flags::key_arg::ExactArg;
use crate::flags::when::WhenParser;
use crate::keys::KeyError;
use crate::shared::output::wait;
use crate::shared::warn_of_clock_gap;

#[derive(Debug, Args)]
#[command(after_help = "\
Erased values cannot be brought back. Current values stay, so change or delete
a leaked one first:
  etcd erase /db/password
  etcd erase /registry/secrets/ --prefix --before 2026-03-01 --dry-run

Exit status: 4 if KEY is a directory, or has a history only with --exact.

Unless -u, -d or ETCD_CLI_* name a store, the command goes to the machine in
./default.etcd as root, or else to 127.0.0.1:4001.")]
pub(crate) struct EraseArgs {
    /// Key whose earlier values are erased
    #[arg(value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    key: String,
    /// Erase in all keys that begin with KEY, as it is written
    #[arg(long)]
    prefix: bool,
    /// Keep the values that the keys had at this point in
    /// time, and later ones
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser, verbatim_doc_comment)]
    before: Option<PointInTime>,
    /// Show what would be erased, and erase nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    exact: ExactArg,
    #[command(flatten)]
    cluster: ClusterArg,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A value is erased once it was replaced or deleted AGE ago, and that change is
compacted. So a client or --auto-compaction-retention must compact. A setting
holds no history back: --retain may delete it earlier. Without arguments, the
command lists the settings:
  etcd retain /registry/leases/ 1h
  etcd retain /registry/secrets/ 0
  etcd retain /registry/leases/ forever

Unless -u, -d or ETCD_CLI_* name a store, the command goes to the machine in
./default.etcd as root, or else to 127.0.0.1:4001.")]
pub(crate) struct RetainArgs {
    /// Beginning of the keys, as it is written
    #[arg(value_name = "PREFIX", value_parser = parse_prefix, requires = "age")]
    prefix: Option<KeyPath>,
    /// Age at which earlier values are erased: 0, 90m, 7d or forever
    #[arg(value_name = "AGE", value_parser = parse_age)]
    age: Option<Age>,
    #[command(flatten)]
    cluster: ClusterArg,
}

/// An age in seconds; `None` for no limit.
#[derive(Clone, Copy, Debug)]
struct Age(Option<u64>);

fn parse_prefix(text: &str) -> Result<KeyPath, String> {
    KeyPath::from_escaped(text)
        .filter(|key| !key.is_top())
        .ok_or_else(|| "expected the beginning of a key".to_owned())
}

fn parse_age(text: &str) -> Result<Age, String> {
    match text.trim() {
        "0" => Ok(Age(Some(0))),
        text if text.eq_ignore_ascii_case("forever") => Ok(Age(None)),
        text => span_of(text)
            .map(|nanos| Age(Some(nanos.div_ceil(1_000_000_000))))
            .ok_or_else(|| "expected 0, forever, or a duration like 90m, 8h or 30d".to_owned()),
    }
}

impl EraseArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self { key, prefix: is_prefix, before, dry_run, exact, cluster } = self;
        let name = (!is_prefix).then(|| exact.name(Some(&key))).transpose()?;
        let ends_in_slash = key.ends_with('/');
        let selection = if is_prefix {
            Selection::Prefix
        } else if exact.exact {
            Selection::Exact
        } else {
            Selection::Path
        };
        let key = match &name {
            Some(name) => name.key().clone(),
            None => parse_prefix(&key)?,
        };
        // The values below it may be left only in checkpoints and backups, where no search finds them.
        if selection == Selection::Path && ends_in_slash {
            return Err(KeyError::ErasesDirectory(key).into());
        }
        let mut client = cluster.endpoint_or_socket()?;
        let mut literal = None;
        let erasing = Erasing { key, selection, before };
        wait(async |out| {
            warn_of_clock_gap(&mut client, &[before]).await;
            if let Some(name) = &name {
                literal = erase::mistaken_key(&mut client, name).await?;
            }
            if literal.is_some() {
                Ok(())
            } else if dry_run {
                erasing.dry_run(&mut client, out).await
            } else {
                erasing.run(&mut client, out).await
            }
        })?;
        literal.map_or(Ok(()), |literal| {
            Err(KeyError::NotErased { path: erasing.key, literal }.into())
        })
    }
}

impl RetainArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let (setting, mut client) = (self.prefix.zip(self.age), self.cluster.endpoint_or_socket()?);
        wait(async |out| match &setting {
            Some((prefix, Age(seconds))) => erase::retain(&mut client, prefix, *seconds, out).await,
            None => erase::list_retention(&mut client, out).await,
        })
    }
}
