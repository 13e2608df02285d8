//! Commands about users, roles and tokens as text. Password and token hashes are omitted.

use std::fmt;

use etcd_log::{
    KeyRange, Right, RoleChange, RoleName, TokenChange, TokenId, TokenOf, UserChange, UserName,
};
use etcd_projections::unknown_variant;

/// The text of a change of a user.
pub(super) struct UserText<'a>(pub(super) &'a UserName, pub(super) &'a UserChange);

/// The text of a change of a role.
pub(super) struct RoleText<'a>(pub(super) &'a RoleName, pub(super) &'a RoleChange);

/// The text of a change of a token.
pub(super) struct TokenText<'a>(pub(super) TokenId, pub(super) &'a TokenChange);

impl fmt::Display for UserText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(user, change) = self;
        match change {
            UserChange::Add { password: Some(_) } => write!(f, "add user {user}"),
            UserChange::Add { .. } => write!(f, "add user {user} without a password"),
            UserChange::Password(_) => write!(f, "change the password of user {user}"),
            UserChange::Grant(role) => write!(f, "grant role {role} to user {user}"),
            UserChange::Revoke(role) => write!(f, "revoke role {role} from user {user}"),
            UserChange::Remove => write!(f, "remove user {user}"),
            _ => unknown_variant(change),
        }
    }
}

impl fmt::Display for RoleText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(role, change) = self;
        let ranges = |ranges: &[KeyRange]| {
            ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
        };
        match change {
            RoleChange::Add => write!(f, "add role {role}"),
            RoleChange::Grant(grant) => {
                let right = match grant.right {
                    Right::Read => "read",
                    Right::Write => "write",
                    Right::ReadWrite => "read and write",
                };
                write!(f, "grant role {role} {right} access to {}", ranges(&grant.ranges))
            }
            RoleChange::Revoke(revoked) => {
                write!(f, "revoke access to {} from role {role}", ranges(revoked))
            }
            RoleChange::Declare => write!(f, "declare role {role}"),
            RoleChange::Remove => write!(f, "remove role {role}"),
            _ => unknown_variant(change),
        }
    }
}

impl fmt::Display for TokenText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(id, change) = self;
        match change {
            TokenChange::Add { of, ttl, .. } => {
                match of {
                    TokenOf::User(user) => write!(f, "add token {id} for user {user}")?,
                    TokenOf::Newcomer => write!(f, "add join token {id}")?,
                    _ => unknown_variant(of),
                }
                ttl.map_or(Ok(()), |ttl| write!(f, " for {ttl} s"))
            }
            TokenChange::Remove => write!(f, "remove token {id}"),
            _ => unknown_variant(change),
        }
    }
}
