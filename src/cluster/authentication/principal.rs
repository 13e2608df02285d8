//! Principals: the authenticated user of a request, and whether the credentials are still valid.

use std::sync::Arc;

use etcd_log::{SecretHash, TokenId, TokenOf, UserName};
use etcd_projections::{Access, Denied, Permission};

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Principal {
    /// A client without credentials: the user `guest`, if it exists.
    #[default]
    Anonymous,
    /// The owner of the data directory: the user `root`.
    Owner,
    /// A user, with the credentials that were verified.
    User(Arc<(UserName, Proof)>),
}

/// The credentials with which a user was authenticated. They are checked again when they are used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A password with this hash.
    Password(SecretHash),
    /// A session token, for a password with this hash.
    Session(SecretHash),
    /// A token.
    Token(TokenId),
    /// A JSON Web Token of another issuer.
    Jwt,
    /// A client certificate. The connection ends when it is no longer valid.
    Certificate,
}

impl Principal {
    /// Creates the principal of an authenticated user.
    pub fn user(name: UserName, proof: Proof) -> Self {
        Self::User(Arc::new((name, proof)))
    }

    /// Returns the user whose permissions apply; `None` if there is none or the credentials are no
    /// longer valid.
    pub fn name(&self, access: &Access) -> Option<UserName> {
        match self.effective(access) {
            Self::Anonymous => {
                let guest = UserName::GUEST;
                access.user(guest).and_then(|_| guest.parse().ok())
            }
            Self::Owner => Some(UserName::root()),
            Self::User(shown) => {
                let (name, proof) = &**shown;
                proof.is_valid(name, access).then(|| name.clone())
            }
        }
    }

    /// Returns the claimed user, whether or not it exists; `None` without credentials.
    pub fn claimed_user(&self, access: &Access) -> Option<UserName> {
        match self.effective(access) {
            Self::Anonymous => None,
            Self::Owner => Some(UserName::root()),
            Self::User(shown) => Some(shown.0.clone()),
        }
    }

    /// Returns whether the user was authenticated by other means than a token. A stolen token must
    /// not give access to more.
    pub fn is_authenticated_without_token(&self, access: &Access) -> bool {
        match self.effective(access) {
            Self::Anonymous => false,
            Self::Owner => true,
            Self::User(shown) => {
                !matches!(shown.1, Proof::Token(_) | Proof::Session(_) | Proof::Jwt)
            }
        }
    }

    /// Returns whether a password or a token was accepted, and is no longer valid.
    pub fn is_outdated(&self, access: &Access) -> bool {
        let has_secret = matches!(self, Self::User(shown) if shown.1 != Proof::Certificate);
        has_secret && self.name(access).is_none()
    }

    /// Returns whether the user was authenticated with this token.
    pub fn is_authenticated_with(&self, token: TokenId) -> bool {
        matches!(self, Self::User(shown) if shown.1 == Proof::Token(token))
    }

    /// Checks that the principal has a permission.
    ///
    /// # Errors
    ///
    /// If it does not.
    pub fn permit(&self, access: &Access, required: &Permission) -> Result<(), Denied> {
        if !access.is_enabled() {
            return Ok(());
        }
        access.permit(self.name(access).as_ref(), required)
    }

    /// Returns this principal, or no user for a certificate whose name is neither simple nor that of a user.
    ///
    /// Such a certificate counts as no credentials until its user is added.
    fn effective(&self, access: &Access) -> &Self {
        let Self::User(shown) = self else { return self };
        let (name, Proof::Certificate) = &**shown else { return self };
        if name.is_simple() || access.user(name.as_str()).is_some() {
            self
        } else {
            &Self::Anonymous
        }
    }
}

impl Proof {
    /// Returns whether the credentials are still valid for the user.
    fn is_valid(&self, name: &UserName, access: &Access) -> bool {
        match self {
            Self::Password(hash) | Self::Session(hash) => {
                access.user(name.as_str()).is_some_and(|user| user.password.as_ref() == Some(hash))
            }
            Self::Token(id) => {
                let of = access.token(*id).map(|token| &token.of);
                matches!(of, Some(TokenOf::User(user)) if user == name)
            }
            Self::Jwt | Self::Certificate => access.user(name.as_str()).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, LogTime, TokenChange, UserChange};
    use etcd_projections::State;

    use super::*;

    /// Each type of credentials is invalid as soon as it has been changed or removed.
    #[test]
    fn changed_credentials_are_invalid() {
        let mut state = State::new(10);
        let alice: UserName = "alice".parse().unwrap();
        let mut apply = |command| {
            state.commit(&Batch::new(LogTime(1), vec![command]));
            state.access().clone()
        };
        let hash = |text: &str| SecretHash::from(text.to_owned());
        let user = |change| Command::User { name: alice.clone(), change };
        let token = |change| Command::Token { id: TokenId(1), change };
        apply(user(UserChange::Add { password: Some(hash("a")) }));
        let of = TokenOf::User(alice.clone());
        let access = apply(token(TokenChange::Add { of, secret: hash("t"), ttl: None }));
        let by = |proof| Principal::user(alice.clone(), proof);
        let (password, by_token) = (by(Proof::Password(hash("a"))), by(Proof::Token(TokenId(1))));
        let certificate = by(Proof::Certificate);
        let is_valid = |access: &Access| {
            [&password, &by_token, &certificate].map(|principal| principal.name(access).is_some())
        };
        assert_eq!(is_valid(&access), [true; 3]);
        assert_eq!(is_valid(&apply(user(UserChange::Password(hash("b"))))), [false, true, true]);
        assert_eq!(is_valid(&apply(token(TokenChange::Remove))), [false, false, true]);
        assert_eq!(is_valid(&apply(user(UserChange::Remove))), [false; 3]);
        assert!(!by_token.is_authenticated_without_token(&access));
        assert!(password.is_authenticated_without_token(&access));
    }

    #[test]
    fn client_without_credentials_is_guest_if_it_exists() {
        let mut state = State::new(10);
        assert_eq!(Principal::Anonymous.name(state.access()), None);
        let add = Command::User {
            name: UserName::GUEST.parse().unwrap(),
            change: UserChange::Add { password: None },
        };
        state.commit(&Batch::new(LogTime(1), vec![add]));
        assert_eq!(Principal::Anonymous.name(state.access()).unwrap().as_str(), "guest");
    }
}
