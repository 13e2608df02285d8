//! The script commands for access control.
//!
//! ```text
//! user NAME add [PASSWORD]   user NAME password P   user NAME grant|revoke ROLE   user NAME remove
//! role NAME add   role NAME grant read|write|readwrite KEY   role NAME revoke KEY   role NAME remove
//! token N add USER|newcomer [SECONDS]   token N remove   auth on|off
//! ```
//!
//! Grants apply to the subtree of a key. Passwords are used in place of their hashes.

use std::error::Error;

use etcd_log::{
    Command, Grant, KeyPath, KeyRange, Right, RoleChange, TokenChange, TokenId, TokenOf, Ttl,
    UserChange,
};
use etcd_projections::{Permission, State};

use super::Action;

type Parsed<T> = Result<T, Box<dyn Error>>;

/// Parses one of these commands.
pub(super) fn command(action: &Action) -> Parsed<Command> {
    match action {
        Action::User(words) => user(words),
        Action::Role(words) => role(words),
        Action::Token(words) => token(words),
        Action::Auth(word) => Ok(Command::Auth { enabled: word == "on" }),
        other => Err(format!("it is about no account: {other:?}").into()),
    }
}

fn user(words: &[String]) -> Parsed<Command> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let [name, rest @ ..] = &words[..] else { return Err("which user?".into()) };
    let change = match rest {
        ["add"] => UserChange::Add { password: None },
        ["add", password] => UserChange::Add { password: Some((*password).to_owned().into()) },
        ["password", password] => UserChange::Password((*password).to_owned().into()),
        ["grant", role] => UserChange::Grant(role.parse()?),
        ["revoke", role] => UserChange::Revoke(role.parse()?),
        ["remove"] => UserChange::Remove,
        _ => return Err(format!("no change of a user: {rest:?}").into()),
    };
    Ok(Command::User { name: name.parse()?, change })
}

fn role(words: &[String]) -> Parsed<Command> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let [name, rest @ ..] = &words[..] else { return Err("which role?".into()) };
    let ranges = |key: &str| Ok::<_, Box<dyn Error>>(KeyRange::subtree(&KeyPath::clean(key)?));
    let change = match rest {
        ["add"] => RoleChange::Add,
        ["grant", right, key] => {
            RoleChange::Grant(Grant { right: right_of(right)?, ranges: ranges(key)? })
        }
        ["revoke", key] => RoleChange::Revoke(ranges(key)?),
        ["remove"] => RoleChange::Remove,
        _ => return Err(format!("no change of a role: {rest:?}").into()),
    };
    Ok(Command::Role { name: name.parse()?, change })
}

fn token(words: &[String]) -> Parsed<Command> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let [id, rest @ ..] = &words[..] else { return Err("which token?".into()) };
    let of = |who: &str| match who {
        "newcomer" => Ok::<_, Box<dyn Error>>(TokenOf::Newcomer),
        user => Ok(TokenOf::User(user.parse()?)),
    };
    let add = |who, ttl| {
        Ok::<_, Box<dyn Error>>(TokenChange::Add {
            of: of(who)?,
            secret: id.to_string().into(),
            ttl,
        })
    };
    let change = match rest {
        ["add", who] => add(who, None)?,
        ["add", who, seconds] => add(who, Ttl::new(seconds.parse()?))?,
        ["remove"] => TokenChange::Remove,
        _ => return Err(format!("no change of a token: {rest:?}").into()),
    };
    Ok(Command::Token { id: TokenId(id.parse()?), change })
}

fn right_of(word: &str) -> Parsed<Right> {
    match word {
        "read" => Ok(Right::Read),
        "write" => Ok(Right::Write),
        "readwrite" => Ok(Right::ReadWrite),
        _ => Err(format!("no right: {word}").into()),
    }
}

/// Returns whether a user may read a key or a subtree, write a key, or do everything.
pub(super) fn may(state: &State, words: &[String]) -> Parsed<String> {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let key = |key: &&str| KeyPath::clean(key);
    let (user, required) = match &words[..] {
        [user, "read", path] => (user, Permission::Read(key(path)?)),
        [user, "below", path] => (user, Permission::ReadBelow(key(path)?)),
        [user, "write", path] => (user, Permission::Write(key(path)?)),
        [user, "everything"] => (user, Permission::Everything),
        _ => return Err(format!("no question: {words:?}").into()),
    };
    let user = (*user != "anonymous").then_some(user.parse()?);
    let permitted = state.access().permit(user.as_ref(), &required);
    Ok(permitted.map_or_else(|denied| format!("{denied}\n"), |()| "yes\n".to_owned()))
}
