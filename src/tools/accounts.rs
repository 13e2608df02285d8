//! `etcd user`, `role`, `token`, `auth`: users and their rights in a running cluster.

use std::io::{self, Write};

use etcd_log::{KeyPath, KeyRange, Right, RoleName};
use etcd_projections::{RoleValue, TokenValue, UserValue};
use hyper::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::key_name::KeyName;
use super::keys::{Session, check_write};
use super::log::Remote;
use super::port::{Endpoint, PortError, ask, from_machine};
use super::table;
use crate::util::printable::Printable;

/// The reason why a command about accounts fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AccountError {
    /// The request failed.
    #[error(transparent)]
    Port(#[from] PortError),
    /// The cluster rejected the request.
    #[error("request refused: {0}")]
    Refused(String),
    /// The response is malformed.
    #[error("cannot read the answer")]
    Answer(#[from] serde_json::Error),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// A change of users, roles, tokens or authentication.
#[derive(Clone, Debug)]
pub struct Change {
    /// The HTTP method.
    pub method: Method,
    /// The path after `/v1/auth`.
    pub path: String,
    /// The form fields, as names and values.
    pub fields: Vec<(&'static str, String)>,
    /// The message to print on success.
    pub done: String,
}

/// A key in a listing of the API.
#[derive(Debug, Deserialize)]
struct AccountLine {
    key: KeyPath,
    value: String,
    #[serde(default)]
    expiration: Option<String>,
}

/// The response to the creation of a token.
#[derive(Debug, Deserialize)]
pub(super) struct MadeToken {
    pub(super) token: String,
}

/// Sends a change, and prints its message.
///
/// # Errors
///
/// If the request fails or is rejected.
pub async fn change(
    at: &Endpoint,
    change: Change,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    request(at, &change).await?;
    Ok(writeln!(out, "{}", change.done)?)
}

/// Sends a change of the grants for a key, as [`change`]. Warns if it was probably meant for another
/// key.
///
/// # Errors
///
/// As [`change`].
pub async fn change_grant(
    at: &Endpoint,
    grant: Change,
    name: &KeyName,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    change(at, grant, out).await?;
    let urls = at.urls().map(str::to_owned).collect();
    let mut session = Session::new(Remote { urls, trust: at.trust.clone() });
    // The change is made, whether this check succeeds or not.
    let _checked = check_write(&mut session, name, None).await;
    Ok(())
}

/// Creates a token and prints it. This is the only time it can be shown: the cluster stores a hash.
///
/// # Errors
///
/// As [`change`].
pub async fn add_token(
    at: &Endpoint,
    change: Change,
    out: &mut impl Write,
) -> Result<(), AccountError> {
    let answer = request(at, &change).await?;
    let MadeToken { token } = serde_json::from_slice(&answer)?;
    Ok(writeln!(out, "{token}")?)
}

/// Sends a change, and returns the response.
pub(super) async fn request(at: &Endpoint, change: &Change) -> Result<Vec<u8>, AccountError> {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let fields = change.fields.iter().map(|(name, value)| format!("{name}={}", encode(value)));
    let form = fields.collect::<Vec<_>>().join("&");
    ask_for(at, change.method.clone(), &format!("/v1/auth{}", change.path), &form).await
}

/// Sends a request, and returns the body of the response.
pub(super) async fn ask_for(
    at: &Endpoint,
    method: Method,
    path: &str,
    form: &str,
) -> Result<Vec<u8>, AccountError> {
    let answer = from_machine(at, ask(at, method, path, form).await).await?;
    if answer.status != StatusCode::OK {
        return Err(AccountError::Refused(answer.message()));
    }
    Ok(answer.body.to_vec())
}

/// Prints all users with their roles.
///
/// # Errors
///
/// If the request fails or the output cannot be written.
pub async fn list_users(at: &Endpoint, out: &mut impl Write) -> Result<(), AccountError> {
    let rows = lines(at, "users").await?.into_iter().map(|line| {
        let UserValue { has_password, roles } = line.value.parse().unwrap_or_default();
        let roles: Vec<_> = roles.iter().map(RoleName::as_str).collect();
        let password = if has_password { "yes" } else { "no" };
        [line.key.name().to_owned(), password.to_owned(), roles.join(", ")]
    });
    Ok(table::write(out, ["USER", "PASSWORD", "ROLES"], rows)?)
}

/// Prints all roles with their grants.
///
/// # Errors
///
/// As [`list_users`].
pub async fn list_roles(at: &Endpoint, out: &mut impl Write) -> Result<(), AccountError> {
    let mut rows = Vec::new();
    for line in lines(at, "roles").await? {
        let RoleValue(grants) = line.value.parse().unwrap_or_default();
        let name = line.key.name().to_owned();
        if grants.is_empty() {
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
        let is_granted = |wanted: &KeyRange| grants.contains(&(wanted.clone(), right));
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
pub async fn list_tokens(at: &Endpoint, out: &mut impl Write) -> Result<(), AccountError> {
    let rows = lines(at, "tokens").await?.into_iter().map(|line| {
        let of = match line.value.parse() {
            Ok(TokenValue(etcd_log::TokenOf::User(user))) => user.to_string(),
            _ => "(join token)".to_owned(),
        };
        let until = line.expiration.unwrap_or_else(|| "never".to_owned());
        [line.key.name().to_owned(), of, until]
    });
    Ok(table::write(out, ["TOKEN", "USER", "EXPIRES"], rows)?)
}

/// Lists the accounts of one kind.
async fn lines(at: &Endpoint, kind: &str) -> Result<Vec<AccountLine>, AccountError> {
    let path = format!("/v1/keys/_etcd/auth/{kind}?recursive=true");
    let answer = from_machine(at, ask(at, Method::GET, &path, "").await).await?;
    match answer.status {
        StatusCode::OK => {
            let lines = answer.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
            Ok(lines.map(serde_json::from_slice).collect::<Result<_, _>>()?)
        }
        // There are none yet.
        StatusCode::NOT_FOUND => Ok(Vec::new()),
        _ => Err(AccountError::Refused(answer.message())),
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
