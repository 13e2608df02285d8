//! Join tokens, with which a new machine joins a cluster that uses automatic TLS.
//!
//! ```text
//! etcd1-  cluster │ fingerprint of the certificate authority │ token id │ secret
//!            8                       32                           8         32    bytes
//! ```
//!
//! The fingerprint lets the new machine verify the cluster before it sends the secret, which
//! prevents man-in-the-middle attacks. A token is valid until it expires or is removed.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use data_encoding::HEXLOWER;
use etcd_base::tls::Fingerprint;
use etcd_log::{ClusterId, TokenId};

/// The prefix of the text form, with its version.
const FORM: &str = "etcd1-";

/// The number of encoded bytes after the prefix.
const BYTES: usize = 8 + 32 + 8 + 32;

/// A join token. Its [`fmt::Debug`] output contains no secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The cluster to join.
    pub cluster: ClusterId,
    /// The fingerprint of the cluster's certificate authority.
    pub authority: Fingerprint,
    /// The identity of the token.
    pub id: TokenId,
    /// The secret, as hexadecimal digits.
    pub secret: String,
}

/// The text is not a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a token created by etcd join-token: {FORM}…")]
pub struct InvalidJoinToken;

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = HEXLOWER.decode(self.secret.as_bytes()).unwrap_or_default();
        let mut bytes = Vec::with_capacity(BYTES);
        bytes.extend(self.cluster.0.to_be_bytes());
        bytes.extend(self.authority);
        bytes.extend(self.id.0.to_be_bytes());
        bytes.extend(secret);
        write!(f, "{FORM}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for JoinToken {
    type Err = InvalidJoinToken;

    fn from_str(text: &str) -> Result<Self, InvalidJoinToken> {
        let encoded = text.trim().strip_prefix(FORM).ok_or(InvalidJoinToken)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| InvalidJoinToken)?;
        let bytes: [u8; BYTES] = bytes.try_into().map_err(|_| InvalidJoinToken)?;
        let number = |from: usize| {
            bytes[from..from + 8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
        };
        let mut authority = Fingerprint::default();
        authority.copy_from_slice(&bytes[8..40]);
        let secret = HEXLOWER.encode(&bytes[48..]);
        Ok(Self { cluster: ClusterId(number(0)), authority, id: TokenId(number(40)), secret })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "join token {} of cluster {}", self.id, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authentication::generate_token;

    #[test]
    fn token_round_trips_through_text() {
        let (secret, _) = generate_token();
        let token =
            JoinToken { cluster: ClusterId(0xc1), authority: [7; 32], id: TokenId(9), secret };
        assert_eq!(token.to_string().parse(), Ok(token.clone()));
        assert!(!format!("{token:?}").contains(&token.secret));
        for bad in ["", "etcd1-", "etcd1-AAAA", "etcd2-AAAA", &token.secret] {
            assert_eq!(bad.parse::<JoinToken>(), Err(InvalidJoinToken), "{bad}");
        }
    }
}
