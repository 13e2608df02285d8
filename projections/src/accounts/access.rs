//! Access control: the users, roles and tokens, and permission checks.
//!
//! ```text
//! Set, Delete, Expire of keys below /_etcd/auth ─┐
//!                                                ├─▶ users, roles, tokens ─▶ permitted?
//! hashes of passwords and tokens ────────────────┘
//!   (stored with the event, not in a key)
//! ```
//!
//! While authentication is disabled, every client may do everything. While it is enabled:
//!
//! * `root` and users with the role `root` may do everything.
//! * Other users have the permissions that their roles grant on ranges of keys. To read several
//!   keys at once, a user needs the permission for the whole range that contains them.
//! * A command is checked at its position in the log. So a withdrawn permission is ineffective from
//!   the next command on.
//!
//! An expired token is an expired key: an event at the same position of the log on every machine.
//!
//! Not here: the verification of passwords.

use etcd_log::{
    Command, EventNumber, KeyPath, KeyRange, LogTime, Right, RoleName, SecretHash, Sender, Subject,
    TokenChange, TokenId, TokenOf, Txn, TxnStep, UserChange, UserName,
};
use imbl::OrdMap;

use crate::accounts::values::{RoleValue, TokenValue, UserValue};
use crate::model::denied::{Denied, Permission};
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::system_keys::{Account, account_of};
use crate::model::unknown::unknown_variant;

/// The users, roles and tokens. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub struct Access {
    changed: EventNumber,
    enabled: bool,
    pub(crate) last_disabled: Option<EventNumber>,
    users: OrdMap<UserName, User>,
    roles: OrdMap<RoleName, RoleValue>,
    tokens: OrdMap<TokenId, Token>,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The roles of the user, sorted by name.
    pub roles: Vec<RoleName>,
    /// The hash of the password; `None` if the user has none.
    pub password: Option<SecretHash>,
}

/// A token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// What the token authenticates.
    pub of: TokenOf,
    /// The hash of its secret.
    pub secret: SecretHash,
    /// The expiration time, as logged time; `None` if it does not expire.
    pub until: Option<LogTime>,
}

impl Access {
    /// Returns whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Returns the number of the last event that changed a user, a role, a token, or whether
    /// authentication is enabled.
    pub fn changed(&self) -> EventNumber {
        self.changed
    }

    /// Returns the last event that has disabled authentication. Checkpoints of release 0.7.0 do not have it.
    pub fn last_disabled(&self) -> Option<EventNumber> {
        self.last_disabled
    }

    /// Returns a user; `None` if it does not exist.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&UserName, &User)> {
        self.users.iter()
    }

    /// Returns the grants of a role; `None` if it does not exist.
    pub fn role(&self, name: &str) -> Option<&RoleValue> {
        self.roles.get(name)
    }

    /// Returns the names of all roles, sorted. The role `root` is not among them.
    pub fn roles(&self) -> impl Iterator<Item = &RoleName> {
        self.roles.keys()
    }

    /// Returns a token; `None` if it does not exist or has expired.
    pub fn token(&self, id: TokenId) -> Option<&Token> {
        self.tokens.get(&id)
    }

    /// Returns all tokens, sorted by id.
    pub fn tokens(&self) -> impl Iterator<Item = (TokenId, &Token)> {
        self.tokens.iter().map(|(id, token)| (*id, token))
    }

    /// Returns the ids of a user's tokens.
    pub(crate) fn tokens_of<'a>(&'a self, user: &'a UserName) -> impl Iterator<Item = TokenId> {
        let is_own = move |token: &Token| matches!(&token.of, TokenOf::User(of) if of == user);
        self.tokens().filter(move |(_, token)| is_own(token)).map(|(id, _)| id)
    }

    /// Returns whether a user may do everything.
    pub fn is_root(&self, user: &UserName) -> bool {
        user.as_str() == UserName::ROOT
            || self.users.get(user).is_some_and(|user| user.has(UserName::ROOT))
    }

    /// Returns whether `root` exists and has a password. A locked hash counts as a password: it
    /// replaces the hash that an export has omitted. Then a password cannot authenticate `root`, but
    /// the owner of a machine's directory needs none.
    pub(crate) fn has_root(&self) -> bool {
        self.user(UserName::ROOT).is_some_and(|root| root.password.is_some())
    }

    /// Checks whether a user has a permission; `by` is `None` for an unauthenticated client.
    ///
    /// # Errors
    ///
    /// If the user lacks the permission.
    pub fn permit(&self, by: Option<&UserName>, required: &Permission) -> Result<(), Denied> {
        if !self.enabled || by.is_some_and(|by| self.may(by, required)) {
            return Ok(());
        }
        Err(Denied { by: by.cloned(), wanted: required.clone() })
    }

    /// Checks whether a user may run a command. `by` is `None` for an unauthenticated client and
    /// for commands of machines.
    ///
    /// # Errors
    ///
    /// If the user lacks the permission.
    pub fn permit_command(&self, by: Option<&UserName>, command: &Command) -> Result<(), Denied> {
        if !self.enabled {
            return Ok(());
        }
        let (user, unwrapped) = command.authored();
        let by = user.or(by);
        let command = unwrapped.inner();
        if let Command::Txn(txn) = command {
            return self.permit_txn(by, txn);
        }
        match self.required_permission(by, command) {
            Some(required) => self.permit(by, &required),
            None => Ok(()),
        }
    }

    /// Returns the permission that a command needs, which is no transaction and wraps no other one.
    fn required_permission(&self, by: Option<&UserName>, command: &Command) -> Option<Permission> {
        let class = command.class();
        match (command, class.sender, class.subject) {
            (Command::DeleteTree { key }, ..) => Some(Permission::WriteBelow(key.clone())),
            (_, Sender::Client, Subject::Key(key)) => Some(Permission::Write(key.clone())),
            // Any user can have leases. The permissions to their keys are checked with the state.
            (_, Sender::Client, Subject::Leases) if by.is_some() => None,
            (Command::User { name, change: UserChange::Password(_) }, ..) if by == Some(name) => {
                None
            }
            (Command::Token { id, change }, ..)
                if by.is_some() && self.owner(*id, change) == by =>
            {
                None
            }
            (_, Sender::LeaderOrAdmin, _) if by.is_none() => None,
            (_, Sender::Leader | Sender::Mirror, _) | (Command::Refused {}, ..) => None,
            _ => Some(Permission::Everything),
        }
    }

    /// Checks the conditions and the writes of both branches of a transaction. The machine that
    /// responds checks the reads.
    fn permit_txn(&self, by: Option<&UserName>, txn: &Txn) -> Result<(), Denied> {
        for condition in &txn.conditions {
            self.permit(by, &Permission::ReadRange(condition.range.clone()))?;
        }
        for step in txn.steps() {
            match step {
                TxnStep::Put { key, .. } | TxnStep::PutBytes { key, .. } => {
                    self.permit(by, &Permission::Write(key.clone()))?;
                }
                TxnStep::Delete(range) => {
                    self.permit(by, &Permission::WriteRange(range.clone()))?;
                }
                TxnStep::Read | TxnStep::ReadAt(_) => {}
                TxnStep::Txn(txn) => self.permit_txn(by, txn)?,
                _ => unknown_variant(step),
            }
        }
        Ok(())
    }

    /// Returns the user of a token that is created or revoked.
    fn owner<'a>(&'a self, id: TokenId, change: &'a TokenChange) -> Option<&'a UserName> {
        let of = match change {
            TokenChange::Add { of, .. } => of,
            TokenChange::Remove => &self.token(id)?.of,
            _ => unknown_variant(change),
        };
        if let TokenOf::User(user) = of { Some(user) } else { None }
    }

    fn may(&self, user: &UserName, required: &Permission) -> bool {
        if self.is_root(user) {
            return true;
        }
        let Some(user) = self.users.get(user) else { return false };
        let granted = |right| self.granted(user, right);
        let covers_below = |right, key: &KeyPath| {
            KeyRange::subtree(key).iter().all(|range| self.covers(user, right, range))
        };
        match required {
            Permission::Read(key) => granted(Right::Read).any(|range| range.holds(key)),
            Permission::Write(key) => granted(Right::Write).any(|range| range.holds(key)),
            Permission::ReadBelow(key) => covers_below(Right::Read, key),
            Permission::WriteBelow(key) => covers_below(Right::Write, key),
            Permission::ReadRange(range) => self.covers(user, Right::Read, range),
            Permission::WriteRange(range) => self.covers(user, Right::Write, range),
            Permission::Everything | Permission::InPerson => false,
        }
    }

    /// Returns the ranges on which a user has a permission.
    fn granted<'a>(&'a self, user: &'a User, right: Right) -> impl Iterator<Item = &'a KeyRange> {
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        let all = roles.flat_map(|role| &role.0);
        let fits = move |found: Right| found == right || found == Right::ReadWrite;
        all.filter(move |(_, found)| fits(**found)).map(|(range, _)| range)
    }

    /// Returns whether a user has a permission on a whole range, by one grant or several.
    fn covers(&self, user: &User, right: Right, range: &KeyRange) -> bool {
        let mut from = range.start();
        loop {
            let holds = |grant: &&KeyRange| {
                grant.start() <= from && grant.end().is_none_or(|end| end > from)
            };
            // `None`, no upper bound, must compare as the greatest end.
            let ends = self
                .granted(user, right)
                .filter(holds)
                .map(|grant| (grant.end().is_none(), grant.end()));
            match ends.max() {
                None => return false,
                Some((true, _)) => return true,
                Some((false, end)) if range.end().is_some_and(|required| end >= Some(required)) => {
                    return true;
                }
                Some((false, end)) => from = end.expect("it has one"),
            }
        }
    }

    /// Restores the projection from its keys and the hashes of passwords and tokens. Returns `None`
    /// if they are inconsistent.
    pub(crate) fn restore<'a>(
        changed: EventNumber,
        keys: impl IntoIterator<Item = (&'a KeyPath, &'a str, Option<LogTime>)>,
        secrets: impl IntoIterator<Item = (KeyPath, SecretHash)>,
    ) -> Option<Self> {
        let mut access = Self { changed, ..Self::default() };
        let mut secrets: OrdMap<KeyPath, SecretHash> = secrets.into_iter().collect();
        for (key, value, until) in keys {
            access.set(key, value, until, secrets.remove(key))?;
        }
        secrets.is_empty().then_some(access)
    }

    /// Returns the hashes of passwords and tokens, each with its key.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = (KeyPath, &SecretHash)> {
        let users = self.users.iter().filter_map(|(name, user)| {
            Some((Account::User(name.clone()).key(), user.password.as_ref()?))
        });
        let tokens = self.tokens.iter();
        users.chain(tokens.map(|(id, token)| (Account::Token(*id).key(), &token.secret)))
    }

    /// Applies the value of a key. Returns `None` if it is invalid.
    fn set(
        &mut self,
        key: &KeyPath,
        value: &str,
        until: Option<LogTime>,
        secret: Option<SecretHash>,
    ) -> Option<()> {
        match account_of(key)? {
            Account::Enabled => self.enabled = value == "true",
            Account::User(name) => {
                let UserValue { has_password, roles } = value.parse().ok()?;
                let before = self.users.get(&name).and_then(|user| user.password.clone());
                let password = secret.or(before);
                if password.is_some() != has_password {
                    return None;
                }
                self.users.insert(name, User { roles, password });
            }
            Account::Role(name) => drop(self.roles.insert(name, value.parse().ok()?)),
            Account::Token(id) => {
                let TokenValue(of) = value.parse().ok()?;
                self.tokens.insert(id, Token { of, secret: secret?, until });
            }
        }
        Some(())
    }

    /// Applies an event, with the hash of the password or token that it concerns.
    pub(crate) fn apply(&mut self, event: &TreeEvent, secret: Option<&SecretHash>) {
        let Some(account) = account_of(&event.key) else { return };
        self.changed = event.number;
        let was_enabled = self.enabled;
        match &event.change {
            TreeChange::Set { value, deadline, .. } => {
                let noted = self.set(&event.key, &value.encoded(), *deadline, secret.cloned());
                noted.unwrap_or_else(|| panic!("{} cannot be {value}", event.key));
            }
            TreeChange::Delete { .. } | TreeChange::Expire { .. } => match account {
                Account::Enabled => self.enabled = false,
                Account::User(name) => drop(self.users.remove(&name)),
                Account::Role(name) => drop(self.roles.remove(&name)),
                Account::Token(id) => drop(self.tokens.remove(&id)),
            },
            TreeChange::DeleteDir | TreeChange::Refresh { .. } => {
                unreachable!("{} is an account's", event.key)
            }
        }
        if was_enabled && !self.enabled {
            self.last_disabled = Some(event.number);
        }
    }
}

impl User {
    /// Returns whether the user has a role.
    pub fn has(&self, role: &str) -> bool {
        self.roles.iter().any(|found| found.as_str() == role)
    }
}
