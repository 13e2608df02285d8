//! The commands of etcd 3 that run a proxy. This program has none, and names what to use instead.

use std::ffi::OsString;

/// The command line asks for a proxy.
#[derive(Debug, thiserror::Error)]
#[error(
    "this program has no {0} command; run that of etcd 3 in front of this store, or give the clients all endpoints"
)]
pub(crate) struct NoProxy(&'static str);

/// Refuses a command line of `etcd gateway` or `etcd grpc-proxy`.
///
/// # Errors
///
/// If it is one.
pub(crate) fn refuse_proxy(line: &[OsString]) -> Result<(), NoProxy> {
    let is_named = |name: &&str| line.get(1).is_some_and(|word| word == name);
    ["gateway", "grpc-proxy"].into_iter().find(is_named).map_or(Ok(()), |name| Err(NoProxy(name)))
}
