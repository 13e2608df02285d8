//! `etcd quota`: limits on the size of subtrees in a running cluster.

pub(crate) mod args;

use std::io::Write;
use std::num::NonZeroU64;

use bytesize::ByteSize;
use etcd_base::util::path_encoding::ENCODED;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request};
use etcd_log::KeyPath;
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;

use super::accounts::{AccountError, ask_for, parse_lines};
use crate::shared::key_name::warn_of_star;
use crate::shared::table;

/// A quota in a listing of the API.
#[derive(Debug, Deserialize)]
struct QuotaLine {
    prefix: KeyPath,
    bytes: u64,
    used: u64,
}

impl QuotaLine {
    /// Returns the part of the quota that is used, in millionths.
    fn used_millionths(&self) -> u128 {
        u128::from(self.used) * 1_000_000 / u128::from(self.bytes.max(1))
    }
}

/// Sets the quota of a subtree; `None` removes it.
///
/// # Errors
///
/// If the request fails or is rejected.
pub(crate) async fn set(
    client: &mut Client,
    prefix: &KeyPath,
    bytes: Option<NonZeroU64>,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let method = if bytes.is_some() { Method::PUT } else { Method::DELETE };
    let path = format!("/v1/quotas{}", utf8_percent_encode(prefix.as_str(), ENCODED));
    ask_for(client, Request::new(method, path).form_some("bytes", bytes)).await?;
    if bytes.is_some() {
        warn_of_star(prefix);
    }
    let prefix = Printable(prefix);
    let max = bytes.map_or("no limit".to_owned(), |bytes| ByteSize(bytes.get()).to_string());
    Ok(writeln!(out, "quota of {prefix}: {max}")?)
}

/// Prints all quotas and their use.
///
/// # Errors
///
/// If the request fails or the output cannot be written.
pub(crate) async fn list(client: &mut Client, out: &mut impl Write) -> Result<(), AccountError> {
    let lines = read(client, "/v1/quotas/").await?;
    let rows = lines.into_iter().map(|QuotaLine { prefix, bytes, used }| {
        [prefix.to_string(), ByteSize(bytes).to_string(), ByteSize(used).to_string()]
    });
    Ok(table::write(out, ["KEY", "QUOTA", "USED"], rows)?)
}

/// Describes the fullest quota of a prefix; `None` if there is none, or the user may not list them.
pub(super) async fn describe_fullest(client: &mut Client) -> Option<String> {
    let mut quotas = read(client, "/v1/quotas/?stale=true").await.ok()?;
    quotas.retain(|quota| !quota.prefix.is_root());

    let QuotaLine { prefix, bytes, used } = quotas.iter().max_by_key(|it| it.used_millionths())?;
    let text = format!("{prefix}: {} of {} used", ByteSize(*used), ByteSize(*bytes));
    Some(match quotas.len() {
        1 => text,
        count => format!("{text}, the fullest of {count}"),
    })
}

async fn read(client: &mut Client, path: &str) -> Result<Vec<QuotaLine>, AccountError> {
    parse_lines(&ask_for(client, Request::new(Method::GET, path)).await?)
}
