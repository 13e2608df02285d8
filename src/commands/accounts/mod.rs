//! `etcd user`, `role`, `token`, `auth`: users and their permissions in a running cluster.

pub(crate) mod args;

use std::io::{self, Write};

use bytes::Bytes;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request, StatusCode};
use etcd_log::{KeyPath, KeyRange, Right, RoleName, UserName};
use etcd_projections::{Account, RoleValue, TokenValue, UserValue, account_of};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::keys::{KeyError, check_write};
use crate::shared::client::{RequestError, ask};
use crate::shared::key_name::{KeyName, warn_of_star};
use crate::shared::table;

/// The reason why a command about accounts fails.
#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    /// The request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The key of a grant or an erasure cannot be used.
    #[error(transparent)]
    Key(KeyError),
    /// The cluster rejected the request.
    #[error("request refused: {0}")]
    Refused(String),
    /// The response is malformed.
    #[error("cannot read the response")]
    Response(#[from] serde_json::Error),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// A change of users, roles, tokens or authentication.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// The HTTP method.
    pub method: Method,
    /// The path after `/v1/auth`.
    pub path: String,
    /// The form fields, as names and values.
    pub fields: Vec<(&'static str, String)>,
    /// The message to print on success.
    pub done: String,
}

impl Change {
    /// Creates a change without fields.
    pub(crate) fn new(method: Method, path: String, done: String) -> Self {
        Self { method, path, fields: Vec::new(), done }
    }

    /// Adds fields.
    #[must_use]
    pub(crate) fn with(mut self, fields: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        self.fields.extend(fields);
        self
    }
}

/// Returns the path of a user, for a [`Change`].
pub(crate) fn user_path(name: &UserName) -> String {
    format!("/users/{}", name.escaped())
}

/// Returns the path of a role, for a [`Change`].
pub(crate) fn role_path(name: &RoleName) -> String {
    format!("/roles/{}", name.escaped())
}

/// A key in a listing of the API.
#[derive(Debug, Deserialize)]
struct AccountLine {
    key: KeyPath,
    value: String,
    #[serde(default)]
    expiration: Option<String>,
}

impl AccountLine {
    /// Returns the name of the user or role, or the id of the token.
    fn name(&self) -> String {
        match account_of(&self.key) {
            Some(Account::User(name)) => name.to_string(),
            Some(Account::Role(name)) => name.to_string(),
            _ => self.key.name().to_owned(),
        }
    }
}

/// The response to the creation of a token.
#[derive(Debug, Deserialize)]
pub(super) struct CreatedToken {
    pub(super) token: String,
}

/// Sends a change, and prints its message.
///
/// # Errors
///
/// If the request fails or is rejected.
pub(crate) async fn change(
    client: &mut Client,
    change: Change,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    request(client, &change).await?;
    Ok(writeln!(out, "{}", change.done)?)
}

/// Sends a change of the grants for a key, as [`change`]. Refuses a name that can mean another key.
///
/// # Errors
///
/// As [`change`].
pub(crate) async fn change_grant(
    client: &mut Client,
    grant: Change,
    name: &KeyName,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    check_write(client, name, None).await.map_err(AccountError::Key)?;
    let is_added = grant.method == Method::PUT;
    change(client, grant, out).await?;
    if is_added {
        warn_of_star(name.key());
    }
    Ok(())
}

/// Creates a token and prints it. This is the only time it can be shown: the cluster stores a hash.
///
/// # Errors
///
/// As [`change`].
pub(crate) async fn add_token(
    client: &mut Client,
    change: Change,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let response = request(client, &change).await?;
    let CreatedToken { token } = serde_json::from_slice(&response)?;
    Ok(writeln!(out, "{token}")?)
}

/// Sends a change, and returns the response.
async fn request(client: &mut Client, change: &Change) -> Result<Bytes, AccountError> {
    let request = Request::new(change.method.clone(), format!("/v1/auth{}", change.path));
    let fields = change.fields.iter();
    ask_for(client, fields.fold(request, |request, (name, value)| request.form(name, value))).await
}

/// Sends a request, and returns the body of the response.
pub(super) async fn ask_for(client: &mut Client, request: Request) -> Result<Bytes, AccountError> {
    let response = ask(client, request).await?;
    if response.status != StatusCode::OK {
        return Err(AccountError::Refused(response.message()));
    }
    Ok(response.body)
}

/// Parses lines of JSON.
pub(super) fn parse_lines<T: DeserializeOwned>(body: &[u8]) -> Result<Vec<T>, AccountError> {
    Ok(serde_json::Deserializer::from_slice(body).into_iter().collect::<Result<_, _>>()?)
}

/// Prints all users with their roles.
///
/// # Errors
///
/// If the request fails or the output cannot be written.
pub(crate) async fn list_users(
    client: &mut Client,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let rows = lines(client, "users").await?.into_iter().map(|line| {
        let UserValue { has_password, roles } = line.value.parse().unwrap_or_default();
        let roles: Vec<_> = roles.iter().map(RoleName::as_str).collect();
        let password = if has_password { "yes" } else { "no" };
        [line.name(), password.to_owned(), roles.join(", ")]
    });
    Ok(table::write(out, ["USER", "PASSWORD", "ROLES"], rows)?)
}

/// Prints all roles with their grants.
///
/// # Errors
///
/// As [`list_users`].
pub(crate) async fn list_roles(
    client: &mut Client,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let mut rows = Vec::new();
    for line in lines(client, "roles").await? {
        let RoleValue(grants) = line.value.parse().unwrap_or_default();
        let name = line.name();
        // The built-in role needs no grants.
        if grants.is_empty() && name != UserName::ROOT {
            rows.push([name.clone(), "nothing".to_owned(), String::new()]);
        }
        rows.extend(
            shown(&grants.into_iter().collect::<Vec<_>>())
                .into_iter()
                .map(|(right, keys)| [name.clone(), right.to_owned(), keys]),
        );
    }
    Ok(table::write(out, ["ROLE", "RIGHTS", "KEYS"], rows)?)
}

/// Describes grants. The two ranges that cover a key and its subtree are shown as one entry.
fn shown(grants: &[(KeyRange, Right)]) -> Vec<(&'static str, String)> {
    let word = |right: Right| match right {
        Right::Read => "read",
        Right::Write => "write",
        Right::ReadWrite => "read, write",
    };
    let subtree = |range: &KeyRange, right: Right| {
        let start = std::str::from_utf8(range.start()).ok()?;
        // The range is that of the key itself, or that of the keys below it.
        let keys = [KeyPath::exact(start).ok(), start.strip_suffix('/').map(KeyPath::of_children)];
        let is_granted = |requested: &KeyRange| grants.contains(&(requested.clone(), right));
        keys.into_iter().flatten().find_map(|key| {
            let ranges = KeyRange::subtree(&key);
            (ranges.contains(range) && ranges.iter().all(is_granted)).then_some((key, ranges))
        })
    };
    grants
        .iter()
        .filter_map(|(range, right)| match subtree(range, *right) {
            // Shown with the first of the two ranges.
            Some((_, ranges)) if ranges[0] != *range => None,
            Some((key, _)) => Some((word(*right), format!("{} and below", Printable(key)))),
            None if *range == KeyRange::all() => Some((word(*right), "all keys".to_owned())),
            None => Some((word(*right), range.to_string())),
        })
        .collect()
}

/// Prints all tokens with their users and expiration times, but without their secrets.
///
/// # Errors
///
/// As [`list_users`].
pub(crate) async fn list_tokens(
    client: &mut Client,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let rows = lines(client, "tokens").await?.into_iter().map(|line| {
        let of = match line.value.parse() {
            Ok(TokenValue(etcd_log::TokenOf::User(user))) => user.to_string(),
            _ => "(join token)".to_owned(),
        };
        [line.name(), of, line.expiration.unwrap_or_else(|| "never".to_owned())]
    });
    Ok(table::write(out, ["TOKEN", "USER", "EXPIRES"], rows)?)
}

/// Lists the accounts of one kind.
async fn lines(client: &mut Client, kind: &str) -> Result<Vec<AccountLine>, AccountError> {
    let path = format!("/v1/keys/_etcd/auth/{kind}?recursive=true");
    let response = ask(client, Request::new(Method::GET, path)).await?;
    match response.status {
        StatusCode::OK => parse_lines(&response.body),
        // There are none yet.
        StatusCode::NOT_FOUND => Ok(Vec::new()),
        _ => Err(AccountError::Refused(response.message())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_a_subtree_are_shown_as_one() {
        let key = |path: &str| KeyPath::clean(path).unwrap();
        let grant = |range: KeyRange| (range, Right::Read);
        let mut grants: Vec<_> = KeyRange::subtree(&key("/a")).into_iter().map(grant).collect();
        grants.push(grant(KeyRange::of(&key("/b"))));
        grants.push((KeyRange::below(&key("/")), Right::ReadWrite));
        let grants_text = shown(&grants);
        let expected =
            [("read", "/a and below"), ("read", "/b,/b%00"), ("read, write", "/ and below")];
        assert_eq!(grants_text, expected.map(|(right, keys)| (right, keys.to_owned())));
    }
}
