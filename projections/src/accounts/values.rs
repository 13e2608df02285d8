//! Accounts: the values of the keys for users, roles and tokens.
//!
//! ```text
//! /_etcd/auth/enabled                   true
//! /_etcd/auth/users/alice               password=yes roles=dev,ops
//! /_etcd/auth/roles/dev                 read=/app,/app%00 write=/app/log/,/app/log0
//! /_etcd/auth/tokens/00000000000000f1   user=alice
//! ```
//!
//! Names are escaped, so they contain no separator.
//!
//! Users who may read these keys see no hashes of passwords or tokens: those are kept separately
//! (`access`).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use etcd_log::{KeyRange, Right, RoleName, TokenOf, UserName};

use crate::model::unknown::unknown_variant;

/// The error of a text that is not the value of an account's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an account")]
pub struct NoAccount;

/// The value of a user's key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserValue {
    /// Whether the user has a password.
    pub has_password: bool,
    /// The roles of the user, sorted by name.
    pub roles: Vec<RoleName>,
}

/// The value of a role's key: the permission on each granted range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleValue(pub BTreeMap<KeyRange, Right>);

/// The value of a token's key: what the token authenticates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenValue(pub TokenOf);

impl fmt::Display for UserValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = self.roles.iter().map(RoleName::escaped).collect::<Vec<_>>().join(",");
        write!(f, "password={} roles={roles}", if self.has_password { "yes" } else { "no" })
    }
}

impl FromStr for UserValue {
    type Err = NoAccount;

    fn from_str(text: &str) -> Result<Self, NoAccount> {
        let rest = text.strip_prefix("password=").ok_or(NoAccount)?;
        let (password, roles) = rest.split_once(" roles=").ok_or(NoAccount)?;
        let has_password = match password {
            "yes" => true,
            "no" => false,
            _ => return Err(NoAccount),
        };
        let roles = roles.split(',').filter(|role| !role.is_empty()).map(RoleName::from_escaped);
        let roles = roles.collect::<Result<_, _>>().map_err(|_| NoAccount)?;
        Ok(Self { has_password, roles })
    }
}

impl fmt::Display for RoleValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            // A value is never empty.
            return f.write_str("nothing");
        }
        for (at, (range, right)) in self.0.iter().enumerate() {
            let space = if at == 0 { "" } else { " " };
            write!(f, "{space}{right}={range}")?;
        }
        Ok(())
    }
}

impl FromStr for RoleValue {
    type Err = NoAccount;

    fn from_str(text: &str) -> Result<Self, NoAccount> {
        if text == "nothing" {
            return Ok(Self::default());
        }
        let grants = text.split(' ').map(|grant| {
            let (right, range) = grant.split_once('=').ok_or(NoAccount)?;
            let right = right.parse().map_err(|_| NoAccount)?;
            Ok((range.parse().map_err(|_| NoAccount)?, right))
        });
        grants.collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for TokenValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            TokenOf::User(user) => write!(f, "user={}", user.escaped()),
            TokenOf::Newcomer => f.write_str("newcomer"),
            of => unknown_variant(of),
        }
    }
}

impl FromStr for TokenValue {
    type Err = NoAccount;

    fn from_str(text: &str) -> Result<Self, NoAccount> {
        if text == "newcomer" {
            return Ok(Self(TokenOf::Newcomer));
        }
        let user = UserName::from_escaped(text.strip_prefix("user=").ok_or(NoAccount)?);
        Ok(Self(TokenOf::User(user.map_err(|_| NoAccount)?)))
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::KeyPath;

    use super::*;

    #[test]
    fn accounts_round_trip_through_their_text() {
        let role = |name: &str| name.parse().expect("a name");
        for user in [
            UserValue::default(),
            UserValue {
                has_password: true,
                roles: vec![role("a,root"), role("dev"), role("x roles=")],
            },
        ] {
            assert_eq!(user.to_string().parse(), Ok(user));
        }
        let key = KeyPath::clean("/a&b=c,d %").expect("a key");
        let grants = KeyRange::subtree(&key).into_iter().zip([Right::Read, Right::ReadWrite]);
        for role in [RoleValue::default(), RoleValue(grants.collect())] {
            assert_eq!(role.to_string().parse(), Ok(role));
        }
        for of in [TokenOf::Newcomer, TokenOf::User("alice".parse().expect("a name"))] {
            assert_eq!(TokenValue(of.clone()).to_string().parse(), Ok(TokenValue(of)));
        }
        assert_eq!("password=perhaps&roles=".parse::<UserValue>(), Err(NoAccount));
        assert_eq!("own=/a,/b".parse::<RoleValue>(), Err(NoAccount));
        assert_eq!("alice".parse::<TokenValue>(), Err(NoAccount));
    }
}
