//! `etcd quota`: limits on the size of subtrees in a running cluster.

use std::io::Write;
use std::num::NonZeroU64;

use bytesize::ByteSize;
use etcd_log::KeyPath;
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::accounts::{AccountError, ask_for};
use super::port::Endpoint;
use super::table;
use crate::util::printable::Printable;

/// A quota in a listing of the API.
#[derive(Debug, Deserialize)]
struct QuotaLine {
    prefix: KeyPath,
    bytes: u64,
    used: u64,
}

/// Sets the quota of a subtree; `None` removes it.
///
/// # Errors
///
/// If the request fails or is rejected.
pub async fn set(
    at: &Endpoint,
    prefix: &KeyPath,
    bytes: Option<NonZeroU64>,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let (method, form) = match bytes {
        Some(bytes) => (Method::PUT, format!("bytes={bytes}")),
        None => (Method::DELETE, String::new()),
    };
    let path = format!("/v1/quotas{}", utf8_percent_encode(prefix.as_str(), NON_ALPHANUMERIC));
    ask_for(at, method, &path.replace("%2F", "/"), &form).await?;
    let prefix = Printable(prefix);
    let most = bytes.map_or("no limit".to_owned(), |bytes| ByteSize(bytes.get()).to_string());
    Ok(writeln!(out, "quota of {prefix}: {most}")?)
}

/// Prints all quotas and their use.
///
/// # Errors
///
/// If the request fails or the output cannot be written.
pub async fn list(at: &Endpoint, out: &mut impl Write) -> Result<(), AccountError> {
    let answer = ask_for(at, Method::GET, "/v1/quotas/", "").await?;
    let lines = answer.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let lines = lines.map(serde_json::from_slice).collect::<Result<Vec<QuotaLine>, _>>()?;
    let rows = lines.into_iter().map(|QuotaLine { prefix, bytes, used }| {
        [prefix.to_string(), ByteSize(bytes).to_string(), ByteSize(used).to_string()]
    });
    Ok(table::write(out, ["KEY", "QUOTA", "USED"], rows)?)
}
