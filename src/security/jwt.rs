//! JSON Web Tokens (RFC 7519), as etcd's `--auth-token jwt,…` configures them.
//!
//! ```text
//! {"username":"alice","revision":17,"exp":1798164300,"password":"9f86d0…"}
//! ```
//!
//! A token is valid from `nbf` until `exp`, while its user exists. One that a machine has issued also ends when the
//! password changes. `revision` is for other verifiers: it is required of none, and not compared.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use etcd_log::{LogTime, SecretHash, UserName};
use etcd_projections::Access;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::password::hexadecimal;
use super::principal::{Principal, Proof};
use crate::util::point_in_time::span_of;

/// The default lifetime of a token.
const LIFE: Duration = Duration::from_mins(5);

const SECOND: u64 = 1_000_000_000;

/// The keys with which tokens are verified, and issued.
#[derive(Clone)]
pub struct JwtKeys {
    algorithm: Algorithm,
    verifying: DecodingKey,
    /// `None` if only others issue tokens.
    signing: Option<EncodingKey>,
    life: Duration,
}

/// Why the options of `--auth-token` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum InvalidJwtOptions {
    /// An option is missing, or has an invalid value.
    #[error("expected {0}")]
    Expected(&'static str),
    /// There is no such option.
    #[error("unknown option {0}")]
    Unknown(String),
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    File(String, std::io::Error),
    /// A file has no key for the method.
    #[error("a file has no key in PEM for this sign-method, or the two keys are no pair")]
    Key,
}

impl From<jsonwebtoken::errors::Error> for InvalidJwtOptions {
    fn from(_: jsonwebtoken::errors::Error) -> Self {
        Self::Key
    }
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: UserName,
    /// The start, in seconds since 1970. Only other issuers set it.
    #[serde(default, skip_serializing)]
    nbf: Option<f64>,
    /// The end, in seconds since 1970.
    exp: u64,
    #[serde(skip_deserializing)]
    revision: u64,
    /// The fingerprint of the hash of the password; absent in tokens of other issuers.
    password: Option<String>,
}

impl JwtKeys {
    /// Reads the keys of options such as `pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m`.
    ///
    /// # Errors
    ///
    /// If an option or a file is missing or invalid.
    pub fn open(options: &str) -> Result<Self, InvalidJwtOptions> {
        use Algorithm::{ES256, ES384, EdDSA, HS256, HS384, HS512};
        use InvalidJwtOptions::{Expected, File, Unknown};
        let options: Option<BTreeMap<_, _>> =
            options.split(',').map(|it| it.split_once('=')).collect();
        let mut options = options.ok_or(Expected("options of the form name=value"))?;
        let algorithm = options.remove("sign-method").and_then(|it| it.parse().ok());
        let algorithm = algorithm.ok_or(Expected("a sign-method such as RS256, ES256 or HS256"))?;
        let life =
            options.remove("ttl").map_or(Some(LIFE), |it| span_of(it).map(Duration::from_nanos));
        let life = life.filter(|it| !it.is_zero()).ok_or(Expected("a ttl such as 10m"))?;
        let read = |path: &str| std::fs::read(path).map_err(|error| File(path.to_owned(), error));
        let public = options.remove("pub-key").map(read).transpose()?.ok_or(Expected("a pub-key"));
        let private = options.remove("priv-key").map(read).transpose()?;
        if let Some((name, _)) = options.pop_first() {
            return Err(Unknown(name.to_owned()));
        }
        let private = private.as_deref();
        let (verifying, signing) = match algorithm {
            HS256 | HS384 | HS512 => {
                let secret = private.filter(|it| !it.is_empty()).ok_or(Expected("a priv-key"))?;
                (DecodingKey::from_secret(secret), Some(Ok(EncodingKey::from_secret(secret))))
            }
            ES256 | ES384 => {
                (DecodingKey::from_ec_pem(&public?)?, private.map(EncodingKey::from_ec_pem))
            }
            EdDSA => (DecodingKey::from_ed_pem(&public?)?, private.map(EncodingKey::from_ed_pem)),
            _ => (DecodingKey::from_rsa_pem(&public?)?, private.map(EncodingKey::from_rsa_pem)),
        };
        let keys = Self { algorithm, verifying, signing: signing.transpose()?, life };
        if let Some(key) = &keys.signing {
            let claims = Claims {
                username: UserName::root(),
                nbf: None,
                exp: 0,
                revision: 0,
                password: None,
            };
            let token = jsonwebtoken::encode(&Header::new(algorithm), &claims, key)?;
            keys.claims(&token).ok_or(InvalidJwtOptions::Key)?;
        }
        Ok(keys)
    }

    /// Returns a token for a user with a password; `None` without a private key.
    pub(super) fn issue(
        &self,
        (user, hash): (&UserName, &SecretHash),
        access: &Access,
        now: LogTime,
    ) -> Option<String> {
        let exp = now.0.div_ceil(SECOND).saturating_add(self.life.as_secs());
        let (revision, password) = (access.changed().0, Some(fingerprint(hash)));
        let claims = Claims { username: user.clone(), nbf: None, exp, revision, password };
        jsonwebtoken::encode(&Header::new(self.algorithm), &claims, self.signing.as_ref()?).ok()
    }

    /// Returns the user of a valid token.
    pub(super) fn verify(&self, token: &str, access: &Access, now: LogTime) -> Option<Principal> {
        let Claims { username, nbf, exp, password, .. } = self.claims(token)?;
        let has_begun = nbf.is_none_or(|start| start <= Duration::from_nanos(now.0).as_secs_f64());
        let user = access.user(username.as_str()).filter(|_| has_begun && now.0 / SECOND < exp)?;
        let proof = match password {
            Some(then) => {
                Proof::Session(user.password.clone().filter(|it| fingerprint(it) == then)?)
            }
            None => Proof::Jwt,
        };
        Some(Principal::user(username, proof))
    }

    /// Returns the claims of an authentic token, whatever its times.
    fn claims(&self, token: &str) -> Option<Claims> {
        let mut validation = Validation::new(self.algorithm);
        // Start and end are compared with the clock of the log. Like etcd, a machine is no audience.
        (validation.validate_exp, validation.validate_aud) = (false, false);
        Some(jsonwebtoken::decode(token, &self.verifying, &validation).ok()?.claims)
    }
}

/// Identifies a hash. Without its salt, this tells nothing about the password.
fn fingerprint(hash: &SecretHash) -> String {
    hexadecimal(&digest(&SHA256, hash.as_str().as_bytes()).as_ref()[..8])
}

impl fmt::Debug for JwtKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JwtKeys")
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, UserChange};
    use etcd_projections::State;
    use rcgen::KeyPair;
    use serde_json::json;
    use tempfile::TempDir;

    use super::*;

    /// Returns the accounts in which `root` has this hash.
    fn root_with(hash: &str) -> Access {
        let (mut state, password) = (State::new(1), Some(hash.to_owned().into()));
        let add = Command::User { name: UserName::root(), change: UserChange::Add { password } };
        state.commit(&Batch::new(LogTime(0), vec![add]));
        state.access().clone()
    }

    fn open(public: &KeyPair, private: &KeyPair) -> Result<JwtKeys, InvalidJwtOptions> {
        let dir = TempDir::new().unwrap();
        std::fs::write(dir.path().join("public"), public.public_key_pem()).unwrap();
        std::fs::write(dir.path().join("private"), private.serialize_pem()).unwrap();
        let dir = dir.path().display();
        JwtKeys::open(&format!(
            "pub-key={dir}/public,priv-key={dir}/private,sign-method=ES256,ttl=3s"
        ))
    }

    #[test]
    fn own_token_ends_with_its_time_and_with_the_password() {
        let [pair, other] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let (keys, access) = (open(&pair, &pair).unwrap(), root_with("hash"));
        let (root, hash) = (UserName::root(), "hash".to_owned().into());
        let token = keys.issue((&root, &hash), &access, LogTime(0)).unwrap();
        let verify = |keys: &JwtKeys, access, seconds| {
            keys.verify(&token, access, LogTime(0).plus_seconds(seconds))
        };
        assert_eq!(verify(&keys, &access, 2), Some(Principal::user(root, Proof::Session(hash))));
        assert_eq!(verify(&keys, &access, 3), None);
        let changed = root_with("another");
        assert_eq!(verify(&keys, &changed, 0), None);
        assert_eq!(verify(&open(&other, &other).unwrap(), &access, 0), None);
        assert!(matches!(open(&pair, &other), Err(InvalidJwtOptions::Key)));
    }

    #[test]
    fn token_of_another_issuer_needs_the_method_an_end_and_a_user() {
        let pair = KeyPair::generate().unwrap();
        let (keys, access) = (open(&pair, &pair).unwrap(), root_with("hash"));
        let is_valid = |algorithm, key, claims| {
            let token = jsonwebtoken::encode(&Header::new(algorithm), &claims, key).unwrap();
            keys.verify(&token, &access, LogTime(0)).is_some()
        };
        let (key, root) = (keys.signing.as_ref().unwrap(), json!({"username": "root", "exp": 9}));
        assert!(is_valid(Algorithm::ES256, key, root.clone()));
        assert!(!is_valid(Algorithm::ES256, key, json!({"username": "root"})));
        assert!(!is_valid(Algorithm::ES256, key, json!({"username": "alice", "exp": 9})));
        let public = EncodingKey::from_secret(pair.public_key_pem().as_bytes());
        assert!(!is_valid(Algorithm::HS256, &public, root));
    }
}
