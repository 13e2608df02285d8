//! The token of a served replay. It exists only in that process, and takes the place of all accounts: a log may lack
//! the hashes of its passwords, and its permissions are those of an earlier time.

use std::fmt;

use subtle::ConstantTimeEq as _;

use super::credentials::Credentials;
use super::password::generate_token;

/// The token of a served replay. Its [`fmt::Debug`] output contains no secret.
#[derive(Clone)]
pub struct ReplayToken(String);

impl ReplayToken {
    /// Creates a random token.
    pub fn generate() -> Self {
        let (secret, _hash) = generate_token();
        Self(secret)
    }

    /// Returns the secret.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether a text is this token, in constant time.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(text).into()
    }

    /// Returns whether an `Authorization` header has this token: as a bearer token, or as the password of any user.
    pub fn is_in(&self, header: &[u8]) -> bool {
        if let Some(Credentials::Password { password, .. }) = Credentials::read(header) {
            return self.matches(password.as_bytes());
        }
        let Some((scheme, token)) = header.split_at_checked("Bearer ".len()) else { return false };
        scheme.eq_ignore_ascii_case(b"Bearer ") && self.matches(token.trim_ascii_start())
    }
}

impl fmt::Debug for ReplayToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplayToken")
    }
}
