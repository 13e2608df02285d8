//! Decisions on commands for users, roles, tokens, and authentication.
//!
//! One command may change several keys: deleting a role withdraws it from all users, and deleting a
//! user deletes its tokens.

use etcd_log::{
    Grant, KeyPath, KeyRange, LogTime, RoleChange, RoleName, SecretHash, TokenChange, TokenId,
    TokenOf, Ttl, UserChange, UserName, Value,
};

use crate::accounts::access::{Access, User};
use crate::accounts::values::{RoleValue, TokenValue, UserValue};
use crate::keys::tree::KeyTree;
use crate::model::event::{TreeChange, deadline};
use crate::model::refusal::Refusal;
use crate::model::system_keys::Account;
use crate::model::unknown::unknown_variant;

/// The maximum number of tokens per user. Users can create their own tokens, and deleting a user
/// deletes them with one command.
const MAX_TOKENS: usize = 100;

/// The effect of a command for accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccountPlan {
    /// The changes, each of another key. There is at least one.
    pub(crate) changes: Vec<(KeyPath, TreeChange)>,
    /// The hash of the password or token that the first change concerns.
    pub(crate) secret: Option<SecretHash>,
}

impl From<(KeyPath, TreeChange)> for AccountPlan {
    fn from(change: (KeyPath, TreeChange)) -> Self {
        Self { changes: vec![change], secret: None }
    }
}

/// The state before a command for accounts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Before<'s> {
    pub(crate) tree: &'s KeyTree,
    pub(crate) access: &'s Access,
    pub(crate) time: LogTime,
}

impl Before<'_> {
    /// Enables or disables authentication. Enabling requires a `root` user with a password, so that
    /// an administrator can authenticate.
    pub(crate) fn auth(self, enabled: bool) -> Result<AccountPlan, Refusal> {
        if enabled && !self.access.has_root() {
            return Err(Refusal::RootNeeded);
        }
        Ok(self.put(&Account::Enabled, enabled.to_string()).into())
    }

    pub(crate) fn user(self, name: &UserName, change: &UserChange) -> Result<AccountPlan, Refusal> {
        let key = Account::User(name.clone()).key();
        let known = self.access.user(name.as_str());
        if let (UserChange::Add { password }, None) = (change, known) {
            let value = UserValue { has_password: password.is_some(), roles: Vec::new() };
            return Ok(self.put_user(name, &value, password.clone()));
        }
        let Some(User { roles, password }) = known else {
            return Err(Refusal::AccountNotFound(key));
        };
        let (has_password, mut roles) = (password.is_some(), roles.clone());
        let secret = match change {
            UserChange::Password(password) => Some(password.clone()),
            UserChange::Grant(role) => {
                self.require_role(role)?;
                if let Err(at) = roles.binary_search(role) {
                    roles.insert(at, role.clone());
                }
                None
            }
            UserChange::Revoke(role) => {
                let at = roles.binary_search(role).map_err(|_| no_role(role))?;
                roles.remove(at);
                None
            }
            UserChange::Remove => return self.remove_user(name),
            UserChange::Add { .. } => return Err(Refusal::KeyExists(key)),
            _ => unknown_variant(change),
        };
        let has_password = has_password || secret.is_some();
        Ok(self.put_user(name, &UserValue { has_password, roles }, secret))
    }

    pub(crate) fn role(self, name: &RoleName, change: &RoleChange) -> Result<AccountPlan, Refusal> {
        let account = Account::Role(name.clone());
        // This role always exists and permits everything. It has a key only once it is declared.
        let is_root = name.as_str() == UserName::ROOT;
        let known = self.access.role(name.as_str());
        let not_found = || Refusal::AccountNotFound(account.key());
        let value = match change {
            RoleChange::Add if known.is_none() && !is_root => RoleValue::default(),
            RoleChange::Add => return Err(Refusal::KeyExists(account.key())),
            RoleChange::Declare if is_root => RoleValue::default(),
            RoleChange::Declare => return Err(not_found()),
            RoleChange::Grant(_) if is_root => return Err(not_found()),
            RoleChange::Grant(grant) => with(known.ok_or_else(not_found)?, grant),
            RoleChange::Revoke(ranges) => {
                without(known.ok_or_else(not_found)?, ranges).ok_or_else(not_found)?
            }
            RoleChange::Remove if known.is_none() => return Err(not_found()),
            RoleChange::Remove if is_root && self.access.is_enabled() => {
                return Err(Refusal::RootNeeded);
            }
            RoleChange::Remove => return Ok(self.remove_role(name)),
            _ => unknown_variant(change),
        };
        Ok(self.put(&account, value.to_string()).into())
    }

    pub(crate) fn token(self, id: TokenId, change: &TokenChange) -> Result<AccountPlan, Refusal> {
        let account = Account::Token(id);
        match change {
            TokenChange::Remove => {
                let gone = self.delete(&account);
                Ok(gone.ok_or(Refusal::AccountNotFound(account.key()))?.into())
            }
            TokenChange::Add { .. } if self.access.token(id).is_some() => {
                Err(Refusal::KeyExists(account.key()))
            }
            TokenChange::Add { of, secret, ttl } => {
                if let TokenOf::User(user) = of {
                    self.require_token_capacity(user)?;
                }
                let change = self.put_until(&account, TokenValue(of.clone()).to_string(), *ttl);
                Ok(AccountPlan { changes: vec![change], secret: Some(secret.clone()) })
            }
            _ => unknown_variant(change),
        }
    }

    /// Rejects a new token if the user does not exist or has the maximum number of tokens.
    fn require_token_capacity(self, user: &UserName) -> Result<(), Refusal> {
        if self.access.user(user.as_str()).is_none() {
            return Err(Refusal::AccountNotFound(Account::User(user.clone()).key()));
        }
        let full = self.access.tokens_of(user).count() >= MAX_TOKENS;
        if full { Err(Refusal::TooManyTokens(user.clone())) } else { Ok(()) }
    }

    /// Deletes a user and its tokens.
    fn remove_user(self, name: &UserName) -> Result<AccountPlan, Refusal> {
        if self.access.is_enabled() && name.as_str() == UserName::ROOT {
            return Err(Refusal::RootNeeded);
        }
        let tokens = self.access.tokens_of(name).map(Account::Token);
        let gone = std::iter::once(Account::User(name.clone())).chain(tokens);
        let changes = gone.filter_map(|account| self.delete(&account)).collect();
        Ok(AccountPlan { changes, secret: None })
    }

    /// Deletes a role, and withdraws it from all users.
    fn remove_role(self, name: &RoleName) -> AccountPlan {
        let mut changes: Vec<_> = self.delete(&Account::Role(name.clone())).into_iter().collect();
        let holders = self.access.users().filter(|(_, user)| user.has(name.as_str()));
        changes.extend(holders.map(|(user, User { roles, password })| {
            let roles = roles.iter().filter(|role| *role != name).cloned().collect();
            let value = UserValue { has_password: password.is_some(), roles };
            self.put(&Account::User(user.clone()), value.to_string())
        }));
        AccountPlan { changes, secret: None }
    }

    fn require_role(self, role: &RoleName) -> Result<(), Refusal> {
        let is_there = role.as_str() == UserName::ROOT || self.access.role(role.as_str()).is_some();
        if is_there { Ok(()) } else { Err(no_role(role)) }
    }

    fn put_user(
        self,
        name: &UserName,
        value: &UserValue,
        secret: Option<SecretHash>,
    ) -> AccountPlan {
        let change = self.put(&Account::User(name.clone()), value.to_string());
        AccountPlan { changes: vec![change], secret }
    }

    fn put(self, account: &Account, value: String) -> (KeyPath, TreeChange) {
        self.tree.overwriting(account.key(), value)
    }

    /// Returns the change that sets an account's key with a lifetime.
    fn put_until(
        self,
        account: &Account,
        value: String,
        ttl: Option<Ttl>,
    ) -> (KeyPath, TreeChange) {
        let (value, deadline) = (Value::from_encoded(value), deadline(ttl, self.time));
        (account.key(), TreeChange::Set { value, prev: None, deadline })
    }

    fn delete(self, account: &Account) -> Option<(KeyPath, TreeChange)> {
        self.tree.deleting(account.key())
    }
}

fn no_role(role: &RoleName) -> Refusal {
    Refusal::AccountNotFound(Account::Role(role.clone()).key())
}

/// Adds a grant to a role.
fn with(known: &RoleValue, grant: &Grant) -> RoleValue {
    let mut grants = known.0.clone();
    let granted = |range: &KeyRange| (range.clone(), grant.right);
    grants.extend(grant.ranges.iter().map(granted));
    RoleValue(grants)
}

/// Removes granted ranges from a role; returns `None` if one of them was not granted.
fn without(known: &RoleValue, ranges: &[KeyRange]) -> Option<RoleValue> {
    let mut grants = known.0.clone();
    let all_gone = ranges.iter().all(|range| grants.remove(range).is_some());
    (all_gone && !ranges.is_empty()).then_some(RoleValue(grants))
}
