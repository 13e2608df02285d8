//! The service `Auth`: users, their passwords and their roles.

use std::time::Duration;

use etcd_base::v3_messages::{
    Empty, GrantRoleRequest, HeaderResponse, PasswordRequest, RevokeRoleRequest, RolesResponse,
    UserAddRequest, UserRequest, UsersResponse,
};
use etcd_cluster::authentication::PASSWORD_BYTES;
use etcd_log::{Command, SecretHash, UserChange, UserName};
use etcd_machine::operations::{Accounts, Client};
use etcd_projections::{Account, Refusal};

use super::Reply;
use super::auth::{self, INVALID_NAME, ROOT_IS_NEEDED, name_of};
use super::kv::header;
use super::roles::ROLE_NOT_FOUND;
use crate::api::transport::grpc::Code::{FailedPrecondition, InvalidArgument};
use crate::api::transport::grpc::Failure;

const EMPTY_NAME: Failure = Failure(InvalidArgument, "etcdserver: user name is empty");
const USER_EXISTS: Failure = Failure(FailedPrecondition, "etcdserver: user name already exists");
const USER_NOT_FOUND: Failure = Failure(FailedPrecondition, "etcdserver: user name not found");
const ROLE_NOT_GRANTED: Failure =
    Failure(FailedPrecondition, "etcdserver: role is not granted to the user");
const INVALID_PASSWORD: Failure =
    Failure(InvalidArgument, "etcdserver: a password must have 1 to 1024 bytes, and not be hashed");
/// In etcd, it is a name like any other.
const GUEST: Failure = Failure(
    InvalidArgument,
    "etcdserver: the permissions of the user guest apply to all clients without credentials: choose another name, or run etcd user add guest",
);

/// Creates a user.
pub(super) async fn add(
    client: &Client,
    request: UserAddRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let name: UserName = match request.name.as_str() {
        "" => return Err(EMPTY_NAME),
        UserName::GUEST => return Err(GUEST),
        name => name_of(client, name, INVALID_NAME, timeout).await?,
    };
    // The permission is checked first, since hashing is expensive.
    client
        .precheck(&Command::User { name, change: UserChange::Add { password: None } }, timeout)
        .await?;
    let is_empty = request.password.is_empty() && request.hashed_password.is_empty();
    let password = if is_empty || request.options.is_some_and(|options| options.no_password) {
        None
    } else {
        Some(hashed(client, &request.name, request.password, &request.hashed_password).await?)
    };
    change(client, &request.name, UserChange::Add { password }, timeout).await
}

/// Replaces the password of a user, which ends its sessions.
pub(super) async fn change_password(
    client: &Client,
    request: PasswordRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let name = name_of(client, &request.name, USER_NOT_FOUND, timeout).await?;
    let any = UserChange::Password(SecretHash::locked());
    client.precheck(&Command::User { name, change: any }, timeout).await?;
    let password =
        hashed(client, &request.name, request.password, &request.hashed_password).await?;
    change(client, &request.name, UserChange::Password(password), timeout).await
}

/// Deletes a user.
pub(super) async fn delete(
    client: &Client,
    request: UserRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    change(client, &request.name, UserChange::Remove, timeout).await
}

/// Grants a role to a user.
pub(super) async fn grant_role(
    client: &Client,
    request: GrantRoleRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let role = name_of(client, &request.role, ROLE_NOT_FOUND, timeout).await?;
    change(client, &request.user, UserChange::Grant(role), timeout).await
}

/// Revokes a role from a user.
pub(super) async fn revoke_role(
    client: &Client,
    request: RevokeRoleRequest,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    if [&request.name, &request.role] == [UserName::ROOT; 2]
        && client.accounts(Accounts::All, timeout).await?.is_enabled()
    {
        return Err(ROOT_IS_NEEDED);
    }
    let role = name_of(client, &request.role, ROLE_NOT_GRANTED, timeout).await?;
    change(client, &request.name, UserChange::Revoke(role), timeout).await
}

/// Returns the roles of a user.
pub(super) async fn get(
    client: &Client,
    request: UserRequest,
    timeout: Duration,
) -> Result<Reply<RolesResponse>, Failure> {
    let access = client.accounts(Accounts::User(&request.name), timeout).await?;
    let user = access.user(&request.name).ok_or(USER_NOT_FOUND)?;
    let roles = user.roles.iter().map(|role| role.to_string().into()).collect();
    Ok(RolesResponse { header: header(client, client.revision()), roles }.into())
}

/// Returns the names of all users.
pub(super) async fn list(
    client: &Client,
    _request: Empty,
    timeout: Duration,
) -> Result<Reply<UsersResponse>, Failure> {
    let access = client.accounts(Accounts::All, timeout).await?;
    let users = access.users().map(|(name, _)| name.to_string().into()).collect();
    Ok(UsersResponse { header: header(client, client.revision()), users }.into())
}

/// Hashes a password. A hash of etcd, made with bcrypt, cannot be used instead.
async fn hashed(
    client: &Client,
    user: &str,
    password: String,
    hash_of_etcd: &str,
) -> Result<SecretHash, Failure> {
    if !(1..=PASSWORD_BYTES).contains(&password.len()) || !hash_of_etcd.is_empty() {
        return Err(INVALID_PASSWORD);
    }
    Ok(client.hash_password(user, password).await?)
}

async fn change(
    client: &Client,
    name: &str,
    change: UserChange,
    timeout: Duration,
) -> Result<Reply<HeaderResponse>, Failure> {
    let name: UserName = name_of(client, name, USER_NOT_FOUND, timeout).await?;
    let (user, revokes) =
        (Account::User(name.clone()).key(), matches!(change, UserChange::Revoke(_)));
    let explain = |why: &Refusal| match why {
        Refusal::KeyExists(_) => Some(USER_EXISTS),
        Refusal::AccountNotFound(key) if *key == user => Some(USER_NOT_FOUND),
        Refusal::AccountNotFound(_) if revokes => Some(ROLE_NOT_GRANTED),
        Refusal::AccountNotFound(_) => Some(ROLE_NOT_FOUND),
        Refusal::RootNeeded => Some(ROOT_IS_NEEDED),
        _ => None,
    };
    auth::change(client, Command::User { name, change }, timeout, &explain).await
}
