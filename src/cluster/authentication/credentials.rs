//! Parses the credentials of a request (RFC 7617, RFC 6750).
//!
//! ```text
//! Authorization: Basic YWxpY2U6c2VjcmV0               curl -u alice:secret
//! Authorization: Bearer 00000000000000f1.4b8f…        a token
//! ```
//!
//! The first colon ends the name, so the name is percent-encoded: `curl -u system%3Amaster:secret`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_log::TokenId;
use percent_encoding::percent_decode_str;

/// The credentials of a request. Their [`std::fmt::Debug`] output contains the name of the user but
/// no secret.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    /// A user name and a password.
    Password {
        /// The name of the user, not verified yet.
        user: String,
        /// The password.
        password: String,
    },
    /// A token.
    Token {
        /// The identity of the token.
        id: TokenId,
        /// The secret part of the token.
        secret: String,
    },
}

impl Credentials {
    /// Parses an `Authorization` header; `None` if it is malformed or uses another scheme.
    pub(crate) fn read(field: &[u8]) -> Option<Self> {
        let (scheme, shown) = std::str::from_utf8(field).ok()?.split_once(' ')?;
        let shown = shown.trim_start_matches(' ');
        if scheme.eq_ignore_ascii_case("basic") {
            let decoded = String::from_utf8(STANDARD.decode(shown).ok()?).ok()?;
            let (user, password) = decoded.split_once(':')?;
            let user = percent_decode_str(user).decode_utf8().ok()?.into_owned();
            return Some(Self::Password { user, password: password.to_owned() });
        }
        if !scheme.eq_ignore_ascii_case("bearer") {
            return None;
        }
        let (id, secret) = TokenId::parse_token(shown)?;
        Some(Self::Token { id, secret: secret.to_owned() })
    }
}

/// Returns whether an `Authorization` header contains a password, without decoding it.
pub(super) fn is_password(field: &[u8]) -> bool {
    field.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"basic "))
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password { user, .. } => write!(f, "Password of {user:?}"),
            Self::Token { id, .. } => write!(f, "Token {id}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;

    use super::*;

    #[test]
    fn credentials_of_curl_are_parsed() {
        let password = |user: &str, password: &str| Credentials::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        };
        let read = |text: &str| Credentials::read(text.as_bytes());
        assert_eq!(read("Basic YWxpY2U6c2VjcmV0"), Some(password("alice", "secret")));
        assert_eq!(read("basic YTpiOmM="), Some(password("a", "b:c")));
        let token = Credentials::Token { id: TokenId(0xf1), secret: "4b8f".to_owned() };
        assert_eq!(read("Bearer 00000000000000f1.4b8f"), Some(token.clone()));
        assert_eq!(
            format!("{token:?}{:?}", password("alice", "secret")),
            "Token 00000000000000f1Password of \"alice\""
        );
        for bad in ["", "Basic", "Basic x", "Basic YWxpY2U=", "Bearer x", "Digest a=b", "é e"] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
    }

    /// Clients can send arbitrary credentials, which are parsed or refused without a panic.
    #[test]
    fn fuzzed_credentials_are_parsed_or_refused() {
        let good: Vec<Vec<u8>> =
            ["Basic YWxpY2U6c2VjcmV0", "Bearer 00000000000000f1.4b8f"].map(Into::into).into();
        fuzz(&good, &["Basic ", "Bearer ", ".", "=", " "], |bytes| {
            if let Some(read) = Credentials::read(bytes) {
                let _shown = format!("{read:?}");
            }
        });
    }
}
