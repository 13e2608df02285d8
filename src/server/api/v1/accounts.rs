//! `/v1/auth`: users, roles and tokens, and whether authentication is enabled.
//!
//! | request | fields | effect |
//! |---|---|---|
//! | `GET /v1/auth/whoami` | | returns the user of the request, and what it may read |
//! | `PUT /v1/auth` | `enabled=` | enables or disables authentication |
//! | `POST /v1/auth/users/U` | `password=`, optional | adds a user |
//! | `PUT /v1/auth/users/U` | `password=` | changes the password |
//! | `PUT /v1/auth/users/U/roles/R` | | grants a role to the user |
//! | `POST /v1/auth/roles/R` | | adds a role |
//! | `PUT /v1/auth/roles/R/grants` | `right=`; `key=`, `exact=`, `range=` or `all=true` | grants a permission to the role |
//! | `POST /v1/auth/tokens` | `user=`, or `newcomer=true`; `ttl=` | adds a token, and returns it once |
//! | `POST /v1/auth/authority` | | rotates the certificate authority |
//!
//! `DELETE` removes users, roles, grants and tokens. Names in a path are percent-encoded. Accounts are
//! stored in keys below `/_etcd/auth`, and a change is answered like any other change of a key.

use std::str::FromStr;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{
    Command, Grant, KeyPath, KeyRange, RoleChange, RoleName, SecretHash, TokenChange, TokenId,
    TokenOf, UserChange, UserName,
};
use etcd_machine::operations::{Client, RotateError};
use hyper::Method;
use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::json;
use super::problem::Problem;
use super::request::{Fields, REQUEST_TIMEOUT};
use super::write::changed;
use crate::api::transport::error_code::ErrorCode;
use crate::api::transport::response::Response;

/// Routes requests below `/v1/auth`; `path` is the rest of the path.
pub(super) async fn route(
    client: &Client,
    path: &str,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let parts = path.split('/').filter(|part| !part.is_empty());
    let parts: Vec<_> = parts.map(|part| percent_decode_str(part).decode_utf8_lossy()).collect();
    let parts: Vec<&str> = parts.iter().map(|part| &**part).collect();
    let method = request.method().clone();
    let is_set = matches!(method, Method::PUT | Method::POST);
    match parts[..] {
        [] if is_set => auth(client, request).await,
        ["whoami"] if matches!(method, Method::GET | Method::HEAD) => whoami(client),
        ["users", user] => match method {
            Method::POST => add_user(client, name(user)?, request).await,
            Method::PUT => set_password(client, name(user)?, request).await,
            Method::DELETE => change_user(client, name(user)?, UserChange::Remove, request).await,
            _ => Err(Problem::method("POST, PUT, DELETE")),
        },
        ["users", user, "roles", role] => {
            let change = match method {
                Method::PUT | Method::POST => UserChange::Grant(name(role)?),
                Method::DELETE => UserChange::Revoke(name(role)?),
                _ => return Err(Problem::method("PUT, POST, DELETE")),
            };
            change_user(client, name(user)?, change, request).await
        }
        ["roles", role] => {
            let change = match method {
                Method::PUT | Method::POST => RoleChange::Add,
                Method::DELETE => RoleChange::Remove,
                _ => return Err(Problem::method("PUT, POST, DELETE")),
            };
            let fields = fields(request, &[]).await?;
            propose(client, Command::Role { name: name(role)?, change }, &fields).await
        }
        ["roles", role, "grants"] => match method {
            Method::PUT | Method::POST => grant(client, name(role)?, request).await,
            Method::DELETE => revoke(client, name(role)?, request).await,
            _ => Err(Problem::method("PUT, POST, DELETE")),
        },
        ["tokens"] if method == Method::POST => add_token(client, request).await,
        ["tokens", id] if method == Method::DELETE => {
            let fields = fields(request, &[]).await?;
            let id = id.parse::<TokenId>().map_err(|_| Problem::unknown_name())?;
            propose(client, Command::Token { id, change: TokenChange::Remove }, &fields).await
        }
        ["authority"] if method == Method::POST => {
            fields(request, &[]).await?;
            rotate(client).await
        }
        [] => Err(Problem::method("PUT, POST")),
        ["authority" | "tokens"] => Err(Problem::method("POST")),
        ["whoami"] => Err(Problem::method("GET, HEAD")),
        ["tokens", _] => Err(Problem::method("DELETE")),
        _ => Err(Problem::unknown_path()),
    }
}

/// Parses the name of a user or a role.
fn name<N: FromStr>(text: &str) -> Result<N, Problem> {
    text.parse().map_err(|_| {
        Problem::invalid(format!(
            "name must have 1 to {} characters of UTF-8 and no control character",
            UserName::MAX_CHARS
        ))
    })
}

/// Parses a request with these fields and a timeout. A password in the query is refused, because
/// proxies and servers log it.
async fn fields(request: &mut ApiRequest, known: &[&str]) -> Result<Fields, Problem> {
    if Fields::of_query(request).password()?.is_some() {
        return Err(Problem::invalid("password must be in the body"));
    }
    let fields = Fields::of_request(request).await?;
    fields.allow_only(&[known, &["timeout"]].concat())?;
    Ok(fields)
}

fn whoami(client: &Client) -> Result<Response, Problem> {
    #[derive(Serialize)]
    struct Line<'a> {
        enabled: bool,
        user: Option<&'a str>,
        root: bool,
        writes: bool,
        readable: Vec<&'a str>,
    }
    let account = client.own_account()?;
    Ok(Response::json(to_vec(&Line {
        enabled: account.user.is_some(),
        user: account.user.as_ref().map(UserName::as_str),
        root: account.is_root,
        writes: account.may_write,
        readable: account.readable.iter().map(KeyPath::as_str).collect(),
    })))
}

async fn auth(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let fields = fields(request, &["enabled"]).await?;
    let enabled = fields.enabled()?.ok_or(Problem::invalid("auth: enabled required"))?;
    propose(client, Command::Auth { enabled }, &fields).await
}

async fn add_user(
    client: &Client,
    name: UserName,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = fields(request, &["password"]).await?;
    let add = |password| Command::User { name: name.clone(), change: UserChange::Add { password } };
    // Check the permission first: hashing is expensive.
    client.precheck(&add(None), timeout(&fields)?).await?;
    let password = match fields.password()? {
        Some(password) => Some(client.hash_password(name.as_str(), password.to_string()).await?),
        None => None,
    };
    propose(client, add(password), &fields).await
}

async fn set_password(
    client: &Client,
    name: UserName,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = fields(request, &["password"]).await?;
    let change = |hash| Command::User { name: name.clone(), change: UserChange::Password(hash) };
    client.precheck(&change(SecretHash::locked()), timeout(&fields)?).await?;
    let password = fields.password()?.ok_or(Problem::invalid("user: password required"))?;
    propose(
        client,
        change(client.hash_password(name.as_str(), password.to_string()).await?),
        &fields,
    )
    .await
}

async fn change_user(
    client: &Client,
    name: UserName,
    change: UserChange,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = fields(request, &[]).await?;
    propose(client, Command::User { name, change }, &fields).await
}

async fn grant(
    client: &Client,
    name: RoleName,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = fields(request, &["right", "key", "exact", "all", "range"]).await?;
    let right = fields.right()?.ok_or(Problem::invalid("grant: right required"))?;
    let change = RoleChange::Grant(Grant { right, ranges: ranges(&fields)? });
    propose(client, Command::Role { name, change }, &fields).await
}

async fn revoke(
    client: &Client,
    name: RoleName,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let fields = fields(request, &["key", "exact", "all", "range"]).await?;
    let change = RoleChange::Revoke(ranges(&fields)?);
    propose(client, Command::Role { name, change }, &fields).await
}

/// Returns the ranges that a request names: the subtree of a key, all keys, or an explicit range.
fn ranges(fields: &Fields) -> Result<Vec<KeyRange>, Problem> {
    let is_exact = fields.has("exact") || fields.flag("all")?;
    let exact = is_exact.then(|| fields.subtree_or_all(KeyPath::root(), "grant")).transpose()?;
    match (fields.key("key")?, exact, fields.range()?) {
        (None, Some(key), None) if key.is_top() => Ok(vec![KeyRange::all()]),
        (Some(key), None, None) | (None, Some(key), None) => Ok(KeyRange::subtree(&key)),
        (None, None, Some(range)) => Ok(vec![range]),
        (None, None, None) => Err(Problem::invalid("grant: key required")),
        (Some(_), None, Some(_)) => Err(Problem::invalid("key and range cannot be combined")),
        (_, Some(_), _) => {
            Err(Problem::invalid("exact or all cannot be combined with key or range"))
        }
    }
}

/// Adds a token, and returns it. Only its hash is stored, so it cannot be returned again.
async fn add_token(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    let fields = fields(request, &["user", "newcomer", "ttl"]).await?;
    let of = match (fields.text("user")?, fields.flag("newcomer")?) {
        (Some(user), false) => TokenOf::User(name(&user)?),
        (None, true) => TokenOf::Newcomer,
        (None, false) => return Err(Problem::invalid("token: user required")),
        (Some(_), true) => return Err(Problem::invalid("user and newcomer cannot be combined")),
    };
    let (token, receipt) = client.add_token(of, fields.ttl()?, timeout(&fields)?).await?;
    Ok(Response::json(json::token(&token, &*super::write::first_event(&receipt.commit)?)))
}

/// Rotates the certificate authority of all machines.
async fn rotate(client: &Client) -> Result<Response, Problem> {
    match client.rotate_authority().await {
        Ok(machines) => Ok(Response::json(to_vec(&machines))),
        Err(RotateError::NotOwner) => Err(Problem::owner_only()),
        Err(error) => Err(Problem::new(ErrorCode::Conflict, ErrorChain(&error).to_string())),
    }
}

pub(super) async fn propose(
    client: &Client,
    command: Command,
    fields: &Fields,
) -> Result<Response, Problem> {
    let receipt = client.propose(command, timeout(fields)?).await?;
    Ok(changed(&*super::write::first_event(&receipt.commit)?))
}

fn timeout(fields: &Fields) -> Result<Duration, Problem> {
    Ok(fields.timeout()?.unwrap_or(REQUEST_TIMEOUT))
}
