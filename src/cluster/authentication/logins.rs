//! Authentication of requests by their credentials.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{LogTime, SecretHash, TokenId, TokenOf, UserName};
use etcd_projections::{Access, unknown_variant};

use super::credentials::{Credentials, is_password};
use super::jwt::JwtKeys;
use super::login_throttle::LoginThrottle;
use super::password::{
    BCRYPT_COST, Busy, add_bcrypt, bcrypt_cost, hash_password, verify_password, verify_token,
};
use super::principal::{Principal, Proof};
use super::replay_token::ReplayToken;
use super::session_token;
use super::verified_passwords::{PASSWORD_LIFE, VerifiedPasswords};

/// The login state of a machine. Clones share it.
#[derive(Clone, Default)]
pub struct Logins(Arc<Inner>);

#[derive(Default)]
struct Inner {
    verified: VerifiedPasswords,
    login_throttle: LoginThrottle,
    settings: OnceLock<LoginSettings>,
    /// Limits the log lines about refused credentials.
    warnings: RateLimit,
}

/// The settings for logins.
#[derive(Clone, Debug, Default)]
pub struct LoginSettings {
    /// The keys of JSON Web Tokens, if clients may use them.
    pub jwt: Option<JwtKeys>,
    /// The lifetime of session tokens, in seconds; 0 for the default.
    pub session_seconds: u64,
    /// Whether the new passwords of all users get a hash that etcd verifies, too. That of `root` always does.
    pub hashes_for_etcd: bool,
    /// The cost of that hash; `None` for the default.
    pub bcrypt_cost: Option<u64>,
    /// The token that a served replay asks for.
    pub replay_token: Option<ReplayToken>,
}

/// Why authentication failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The user, password or token is wrong.
    #[error("wrong user or password")]
    Wrong,
    /// There were too many failed attempts, or too many checks are waiting.
    #[error("too many attempts: wait {} seconds", .0.as_secs())]
    TooManyTries(Duration),
}

impl From<Busy> for LoginError {
    fn from(_: Busy) -> Self {
        Self::TooManyTries(Duration::from_secs(1))
    }
}

impl Logins {
    /// Returns the user of a request if no password must be hashed: for a token, or a recently
    /// verified password.
    pub fn recall(&self, access: &Access, shown: &[u8]) -> Option<Principal> {
        if is_password(shown) {
            return self.0.verified.find(access, shown);
        }
        match Credentials::read(shown)? {
            Credentials::Password { .. } => None,
            Credentials::Token { id, secret } => token_user(access, id, &secret),
        }
    }

    /// Applies settings from now on. Only the first call counts.
    pub fn configure(&self, settings: LoginSettings) {
        if let Some(set) = settings.bcrypt_cost {
            let cost = bcrypt_cost(Some(set));
            if u64::from(cost) != set {
                tracing::warn!("ignoring --bcrypt-cost {set}: it must be from 4 to 31");
            } else if cost < BCRYPT_COST {
                tracing::warn!(
                    "--bcrypt-cost {cost} makes stolen hashes of passwords easier to crack"
                );
            }
        }
        self.0.settings.get_or_init(|| settings);
    }

    fn jwt(&self) -> Option<&JwtKeys> {
        self.0.settings.get()?.jwt.as_ref()
    }

    /// Returns the token that a served replay asks for.
    pub fn replay_token(&self) -> Option<&ReplayToken> {
        self.0.settings.get()?.replay_token.as_ref()
    }

    fn session_life(&self) -> Duration {
        session_token::life(self.0.settings.get().map_or(0, |it| it.session_seconds))
    }

    /// Returns whether a user's password is meant to work in etcd. That of `root` always is, so that an etcd that
    /// is restored from a snapshot can be administered.
    pub fn hashes_for_etcd(&self, user: &str) -> bool {
        user == UserName::ROOT || self.0.settings.get().is_some_and(|it| it.hashes_for_etcd)
    }

    /// Hashes the new password of a user.
    pub async fn hash(&self, user: &str, password: String) -> Result<SecretHash, LoginError> {
        let hash = hash_password(password.clone()).await?;
        if self.hashes_for_etcd(user) {
            let cost = bcrypt_cost(self.0.settings.get().and_then(|it| it.bcrypt_cost));
            return Ok(add_bcrypt(hash, password, cost).await?);
        }
        Ok(hash)
    }

    /// Returns a token for a session; `None` unless the principal was authenticated by a password.
    pub fn issue(&self, principal: &Principal, access: &Access, now: LogTime) -> Option<String> {
        let Principal::User(user) = principal else { return None };
        let (name, Proof::Password(hash)) = &**user else { return None };
        let jwt = self.jwt().and_then(|keys| keys.issue((name, hash), access, now));
        jwt.or_else(|| {
            session_token::issue_session_token(principal, access, now, self.session_life())
        })
    }

    /// Returns the user of a request with a valid session token, or JSON Web Token.
    pub fn resume(
        &self,
        access: &Access,
        shown: &[u8],
        now: impl FnOnce() -> LogTime,
    ) -> Option<Principal> {
        let Some(token) = session_token::in_header(shown) else {
            let token = str::from_utf8(shown.strip_prefix(b"Bearer ")?).ok()?;
            return self.jwt()?.verify(token, access, now());
        };
        if session_token::is_interrupted(token, access) {
            return None;
        }
        let (verified, life) = (&self.0.verified, self.session_life());
        let first_use = || {
            let principal = session_token::verify(token, access, now(), life)?;
            Some(verified.note(shown, principal, life))
        };
        verified.find(access, shown).or_else(first_use)
    }

    /// Authenticates a request.
    ///
    /// # Errors
    ///
    /// If the credentials are wrong, or there were too many failed attempts.
    pub async fn log_in(
        &self,
        access: &Access,
        shown: &[u8],
        from: IpAddr,
    ) -> Result<Principal, LoginError> {
        let Some(Credentials::Password { user, password }) = Credentials::read(shown) else {
            return self.recall(access, shown).ok_or(LoginError::Wrong);
        };
        let Inner { verified, login_throttle, .. } = &*self.0;
        let name = user.parse::<UserName>().ok();
        // All invalid names share one count.
        let claimed = name.as_ref().map_or("", UserName::as_str);
        let attempt =
            login_throttle.begin(claimed, from).await.map_err(LoginError::TooManyTries)?;
        // A parallel request may have verified the same password meanwhile.
        if let Some(principal) = verified.find(access, shown) {
            return Ok(principal);
        }
        let known = name.as_ref().and_then(|name| access.user(name.as_str()));
        let hash = known.and_then(|user| user.password.clone());
        let permit = login_throttle.admit_check(from).await.map_err(LoginError::TooManyTries)?;
        let is_valid = verify_password(password, hash.clone()).await?;
        drop(permit);
        let Some((name, hash)) = name.zip(hash).filter(|_| is_valid) else {
            attempt.record_failure();
            return Err(LoginError::Wrong);
        };
        attempt.record_success();
        Ok(verified.note(shown, Principal::user(name, Proof::Password(hash)), PASSWORD_LIFE))
    }

    /// Returns whether refused credentials may be logged now, and records it.
    pub fn is_warning_due(&self) -> bool {
        self.0.warnings.is_due()
    }
}

/// Returns whether a join token is valid.
pub fn is_valid_join_token(access: &Access, id: TokenId, secret: &str) -> bool {
    let token = access.token(id).filter(|token| token.of == TokenOf::Newcomer);
    token.is_some_and(|token| verify_token(secret, &token.secret))
}

/// Returns the user of a valid token.
#[deny(clippy::wildcard_enum_match_arm)]
fn token_user(access: &Access, id: TokenId, secret: &str) -> Option<Principal> {
    let token = access.token(id).filter(|token| verify_token(secret, &token.secret))?;
    match &token.of {
        TokenOf::User(user) => Some(Principal::user(user.clone(), Proof::Token(id))),
        TokenOf::Newcomer => None,
        of => unknown_variant(of),
    }
}

impl fmt::Debug for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Logins")
    }
}
