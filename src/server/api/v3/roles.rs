//! The service `Auth`: roles, and their permissions on ranges of keys.
//!
//! The role `root` permits everything, and can be granted without being created. As in etcd, it is listed once
//! it is created. Creating it again and granting permissions to it succeed without effect.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_base::v3_messages::{
    Empty, GrantRequest, HeaderResponse, RangePermission, RevokeRequest, RoleAddRequest,
    RoleRequest, RoleResponse, RolesResponse,
};
use etcd_log::{Command, Grant, KeyRange, Right, RoleChange, UserChange, UserName};
use etcd_machine::operations::{Accounts, Client};
use etcd_projections::Refusal;

use super::Reply;
use super::auth::{self, INVALID_NAME, ROOT_IS_NEEDED};
use super::kv::{header, header_only};
use super::range::range_of;
use crate::api::transport::grpc::Code::{FailedPrecondition, InvalidArgument};
use crate::api::transport::grpc::Failure;

const ROOT: &str = UserName::ROOT;

pub(super) const ROLE_NOT_FOUND: Failure =
    Failure(FailedPrecondition, "etcdserver: role name not found");
const EMPTY_NAME: Failure = Failure(InvalidArgument, "etcdserver: role name is empty");
const ROLE_EXISTS: Failure = Failure(FailedPrecondition, "etcdserver: role name already exists");
const NO_PERMISSION: Failure = Failure(InvalidArgument, "etcdserver: permission not given");
const EMPTY_RANGE: Failure =
    Failure(InvalidArgument, "etcdserver: the range of the permission is empty");
const NOT_GRANTED: Failure =
    Failure(FailedPrecondition, "etcdserver: permission is not granted to the role");

/// Creates a role.
pub(super) async fn add(
    client: &Client,
    request: RoleAddRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    if request.name.is_empty() {
        return Err(EMPTY_NAME);
    }
    if request.name != ROOT {
        return change(client, &request.name, RoleChange::Add, timeout).await;
    }
    let is_listed = client.accounts(Accounts::All, timeout).await?.role(ROOT).is_some();
    if is_listed {
        return Ok(header_only(client, client.revision()));
    }
    change(client, ROOT, RoleChange::Declare, timeout).await
}

/// Deletes a role, and revokes it from all users.
pub(super) async fn delete(
    client: &Client,
    request: RoleRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    if request.role != ROOT {
        return change(client, &request.role, RoleChange::Remove, timeout).await;
    }
    let access = client.accounts(Accounts::All, timeout).await?;
    if access.is_enabled() {
        return Err(ROOT_IS_NEEDED);
    }
    if access.role(ROOT).is_some() {
        return change(client, ROOT, RoleChange::Remove, timeout).await;
    }
    let mut revision = client.revision();
    for (name, user) in access.users() {
        if let Some(root) = user.roles.iter().find(|role| role.as_str() == ROOT) {
            let revoke =
                Command::User { name: name.clone(), change: UserChange::Revoke(root.clone()) };
            let commit = client.propose(revoke, timeout).await?.commit;
            if let Err(Refusal::Denied(denied)) = commit.result.clone() {
                return Err(denied.into());
            }
            revision = commit.revision;
        }
    }
    Ok(header_only(client, revision))
}

/// Grants a permission on a range. It replaces an earlier one on the same range.
pub(super) async fn grant(
    client: &Client,
    request: GrantRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let permission = request.perm.ok_or(NO_PERMISSION)?;
    let right = permission.right().ok_or(NO_PERMISSION)?;
    let ranges = vec![range_of(&permission.key, &permission.range_end).ok_or(EMPTY_RANGE)?];
    if request.name == ROOT {
        client.accounts(Accounts::All, timeout).await?;
        return Ok(header_only(client, client.revision()));
    }
    change(client, &request.name, RoleChange::Grant(Grant { right, ranges }), timeout).await
}

/// Revokes the permission on a range.
pub(super) async fn revoke(
    client: &Client,
    request: RevokeRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    // The log has the same refusal for a missing role and for a missing permission.
    let access = client.accounts(Accounts::All, timeout).await?;
    if request.role == ROOT || access.role(&request.role).is_none() {
        return Err(if request.role == ROOT { ROOT_IS_NEEDED } else { ROLE_NOT_FOUND });
    }
    let range = range_of(&request.key, &request.range_end).ok_or(NOT_GRANTED)?;
    let revoked = change(client, &request.role, RoleChange::Revoke(vec![range]), timeout).await;
    revoked.map_err(|failure| if failure == ROLE_NOT_FOUND { NOT_GRANTED } else { failure })
}

/// Returns the permissions of a role.
pub(super) async fn get(
    client: &Client,
    request: RoleRequest,
    timeout: Duration,
) -> Result<Reply<RoleResponse>, Failure> {
    let access = client.accounts(Accounts::Role(&request.role), timeout).await?;
    let perm = match access.role(&request.role) {
        _ if request.role == ROOT => vec![RangePermission::new(&KeyRange::all(), Right::ReadWrite)],
        Some(role) => {
            role.0.iter().map(|(range, right)| RangePermission::new(range, *right)).collect()
        }
        None => return Err(ROLE_NOT_FOUND),
    };
    Ok(RoleResponse { header: header(client, client.revision()), perm }.into())
}

/// Returns the names of all roles.
pub(super) async fn list(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<RolesResponse>, Failure> {
    let access = client.accounts(Accounts::All, timeout).await?;
    let roles: BTreeSet<_> = access.roles().collect();
    let roles = roles.into_iter().map(|role| role.to_string().into()).collect();
    Ok(RolesResponse { header: header(client, client.revision()), roles }.into())
}

async fn change(
    client: &Client,
    name: &str,
    change: RoleChange,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let invalid = if change == RoleChange::Add { INVALID_NAME } else { ROLE_NOT_FOUND };
    let name = auth::name_of(client, name, invalid, timeout).await?;
    let explain = |why: &Refusal| match why {
        Refusal::KeyExists(_) => Some(ROLE_EXISTS),
        Refusal::AccountNotFound(_) => Some(ROLE_NOT_FOUND),
        Refusal::RootNeeded => Some(ROOT_IS_NEEDED),
        _ => None,
    };
    auth::change(client, Command::Role { name, change }, timeout, &explain).await
}
