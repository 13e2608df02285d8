//! The service `Auth`, first part: enabling authentication, and sessions. `users` and `roles` have the
//! rest. The accounts are those of the v1 API.

use std::str::FromStr;
use std::time::Duration;

use etcd_base::v3_messages::{
    AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty, HeaderResponse,
};
use etcd_cluster::authentication::{LoginError, PASSWORD_BYTES};
use etcd_log::{Command, SecretHash, UserChange, UserName};
use etcd_machine::operations::{Accounts, Client, Freshness};
use etcd_projections::Refusal;

use super::Reply;
use super::kv::{header, header_only};
use crate::api::transport::grpc::Code::{FailedPrecondition, InvalidArgument};
use crate::api::transport::grpc::Failure;

pub(super) const ROOT_IS_NEEDED: Failure =
    Failure(InvalidArgument, "etcdserver: invalid auth management");
pub(super) const INVALID_NAME: Failure = Failure(
    InvalidArgument,
    "etcdserver: a name must have 1 to 256 characters, and no control character",
);
const NO_ROOT: Failure = Failure(FailedPrecondition, "etcdserver: root user does not exist");
const NO_ROOT_ROLE: Failure =
    Failure(FailedPrecondition, "etcdserver: root user does not have root role");
const NOT_ENABLED: Failure =
    Failure(FailedPrecondition, "etcdserver: authentication is not enabled");
const WRONG_PASSWORD: Failure =
    Failure(InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");

/// Parses the name of an account to change. As in etcd, only `root` learns that it is `invalid`.
pub(super) async fn name_of<N: FromStr>(
    client: &Client,
    name: &str,
    invalid: Failure,
    timeout: Duration,
) -> Result<N, Failure> {
    if let Ok(name) = name.parse() {
        return Ok(name);
    }
    client.require_root(Freshness::Linearizable, timeout).await?;
    Err(invalid)
}

/// Proposes a change of an account. `explain` returns etcd's error for the rejections of this change.
pub(super) async fn change(
    client: &Client,
    command: Command,
    timeout: Duration,
    explain: &(dyn Fn(&Refusal) -> Option<Failure> + Sync),
) -> Result<Reply<HeaderResponse>, Failure> {
    let commit = client.propose(command, timeout).await?.commit;
    match &commit.result {
        Ok(_) => Ok(header_only(client, commit.revision)),
        Err(refusal) => Err(explain(refusal).unwrap_or_else(|| refusal.clone().into())),
    }
}

/// Enables authentication.
pub(super) async fn enable(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let access = client.accounts(Accounts::All, timeout).await?;
    // The user needs no role here, but clients rely on this error to grant it.
    if !access.is_enabled() && !access.user(UserName::ROOT).ok_or(NO_ROOT)?.has(UserName::ROOT) {
        return Err(NO_ROOT_ROLE);
    }
    let explain = |why: &Refusal| (*why == Refusal::RootNeeded).then_some(NO_ROOT);
    if access.user(UserName::ROOT).is_some_and(|root| root.password.is_none()) {
        // It authenticates with a certificate. The log needs a hash, if only one that nothing matches.
        let (name, lock) = (UserName::root(), UserChange::Password(SecretHash::locked()));
        change(client, Command::User { name, change: lock }, timeout, &explain).await?;
    }
    change(client, Command::Auth { enabled: true }, timeout, &explain).await
}

/// Disables authentication.
pub(super) async fn disable(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    change(client, Command::Auth { enabled: false }, timeout, &|_| None).await
}

/// Returns whether authentication is enabled.
pub(super) async fn status(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<AuthStatusResponse>, Failure> {
    let (enabled, changed) = client.auth_status(timeout).await?;
    let header = header(client, client.revision());
    Ok(AuthStatusResponse { header, enabled, auth_revision: changed.0.max(1) }.into())
}

/// Returns a session token for a password.
pub(super) async fn authenticate(
    client: &Client,
    request: AuthenticateRequest,
    timeout: Duration,
) -> Result<Reply<AuthenticateResponse>, Failure> {
    // This also waits for passwords that were changed through other machines.
    if !client.auth_status(timeout).await?.0 {
        return Err(NOT_ENABLED);
    }
    let user = request.name.parse().ok().filter(|_| request.password.len() <= PASSWORD_BYTES);
    let token = match client.begin_session(&user.ok_or(WRONG_PASSWORD)?, &request.password).await {
        Err(LoginError::Wrong) => return Err(WRONG_PASSWORD),
        token => token?.ok_or(NOT_ENABLED)?,
    };
    Ok(AuthenticateResponse { header: header(client, client.revision()), token }.into())
}
