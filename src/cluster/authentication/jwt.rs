//! JSON Web Tokens (RFC 7519), as etcd's `--auth-token jwt,…` configures them.
//!
//! ```text
//! {"username":"alice","revision":17,"exp":1798164300,"password":"9f86d0…"}
//! ```
//!
//! A token is valid from `nbf` until `exp`, while its user exists. One that a machine has issued also ends when the
//! password changes, or authentication is disabled. The `revision` of other issuers is ignored.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use data_encoding::HEXLOWER;
use etcd_base::util::go_syntax;
use etcd_base::util::point_in_time::span_of;
use etcd_log::{LogTime, SecretHash, UserName};
use etcd_projections::Access;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::jwt_crypto;
use super::jwt_keys::{key_pair, public_key};
use super::principal::{Principal, Proof};

/// The default lifetime of a token.
const LIFE: Duration = Duration::from_mins(5);

const SIGN_METHODS: &str =
    "a sign-method: RS, PS or HS with 256, 384 or 512, ES256, ES384 or EdDSA";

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
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    File(String, std::io::Error),
    /// A file has no key for the method.
    #[error("{0} has no unencrypted key in PEM for this sign-method; RSA needs 2048 to 4096 bits")]
    Key(&'static str),
    /// The two keys are no pair.
    #[error("pub-key is not the public key of priv-key")]
    NoPair,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: UserName,
    /// The start, in seconds since 1970. Only other issuers set it.
    #[serde(default, skip_serializing)]
    nbf: Option<f64>,
    /// The end, in seconds since 1970.
    exp: u64,
    /// The last change of the accounts. Other issuers may give it any type.
    #[serde(default)]
    revision: serde_json::Value,
    /// The fingerprint of the hash of the password; absent in tokens of other issuers.
    password: Option<String>,
}

impl JwtKeys {
    /// Reads the keys of a value such as `jwt,priv-key=FILE,sign-method=RS256,ttl=10m`; `None` for `simple`.
    /// As in etcd, an unknown option is only logged, and an empty one is absent.
    ///
    /// # Errors
    ///
    /// If an option or a file is missing or invalid.
    pub fn open(text: &str) -> Result<Option<Self>, InvalidJwtOptions> {
        use InvalidJwtOptions::{Expected, File};
        let mut items = text.split(',');
        let kind = items.next().unwrap_or_default();
        let options: Option<BTreeMap<_, _>> = items.map(|it| it.split_once('=')).collect();
        let mut options = options.ok_or(Expected("options of the form name=value"))?;
        match kind {
            "" | "simple" => return Ok(None),
            "jwt" => options.retain(|_, value| !value.is_empty()),
            _ => return Err(Expected("simple, or jwt with its options")),
        }
        let algorithm = options.remove("sign-method").and_then(|it| it.parse().ok());
        let algorithm = algorithm.ok_or(Expected(SIGN_METHODS))?;
        let life = options.remove("ttl").map_or(Some(LIFE), lifetime);
        let life = life.filter(|it| !it.is_zero()).ok_or(Expected("a ttl such as 10m"))?;
        let read = |path: &str| std::fs::read(path).map_err(|error| File(path.to_owned(), error));
        let public = options.remove("pub-key").map(read).transpose()?;
        let private = options.remove("priv-key").map(read).transpose()?;
        for name in options.keys() {
            tracing::warn!("ignoring unknown option {name} of --auth-token");
        }
        jwt_crypto::install();
        let (signing, verifying) = keys(algorithm, private.as_deref(), public.as_deref())?;
        let keys = Self { algorithm, verifying, signing, life };
        keys.are_a_pair().then_some(Some(keys)).ok_or(InvalidJwtOptions::NoPair)
    }

    /// Returns whether this machine accepts the tokens that it issues, if it issues any.
    fn are_a_pair(&self) -> bool {
        let claims = Claims {
            username: UserName::root(),
            nbf: None,
            exp: 0,
            revision: 0.into(),
            password: None,
        };
        self.signing.as_ref().is_none_or(|key| {
            let token = jsonwebtoken::encode(&Header::new(self.algorithm), &claims, key);
            token.is_ok_and(|token| self.claims(&token).is_some())
        })
    }

    /// Returns a token for a user with a password; `None` without a private key.
    pub(super) fn issue(
        &self,
        (user, hash): (&UserName, &SecretHash),
        access: &Access,
        now: LogTime,
    ) -> Option<String> {
        let exp = now.0.div_ceil(SECOND).saturating_add(self.life.as_secs());
        let revision = access.changed().0.into();
        let password = Some(fingerprint(hash));
        let claims = Claims { username: user.clone(), nbf: None, exp, revision, password };
        jsonwebtoken::encode(&Header::new(self.algorithm), &claims, self.signing.as_ref()?).ok()
    }

    /// Returns the user of a valid token.
    pub(super) fn verify(&self, token: &str, access: &Access, now: LogTime) -> Option<Principal> {
        let Claims { username, nbf, exp, revision, password } = self.claims(token)?;
        let has_begun = nbf.is_none_or(|start| start <= Duration::from_nanos(now.0).as_secs_f64());
        let user = access.user(username.as_str()).filter(|_| has_begun && now.0 / SECOND < exp)?;
        let proof = match password {
            Some(_) if revision.as_u64()? < access.last_disabled().unwrap_or_default().0 => {
                return None;
            }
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

/// Returns the keys for signing and for verifying, from the contents of their files.
fn keys(
    algorithm: Algorithm,
    private: Option<&[u8]>,
    public: Option<&[u8]>,
) -> Result<(Option<EncodingKey>, DecodingKey), InvalidJwtOptions> {
    use InvalidJwtOptions::{Expected, Key};
    let [private, public] = [private, public].map(|file| file.filter(|it| !it.is_empty()));
    if matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
        // Only an empty secret is refused.
        let secret = private.unwrap_or_default();
        let signing = EncodingKey::from_secret(secret).map_err(|_| Expected("a priv-key"))?;
        let verifying = DecodingKey::from_secret(secret).map_err(|_| Expected("a priv-key"))?;
        return Ok((Some(signing), verifying));
    }
    let pair = private.map(|pem| key_pair(algorithm, pem).ok_or(Key("priv-key"))).transpose()?;
    let given = public.map(|pem| public_key(algorithm, pem).ok_or(Key("pub-key"))).transpose()?;
    let (signing, derived) = pair.unzip();
    Ok((signing, given.or(derived).ok_or(Expected("a priv-key or a pub-key"))?))
}

/// Parses a duration of Go, or one with days or weeks.
fn lifetime(text: &str) -> Option<Duration> {
    go_syntax::duration(text).or_else(|| span_of(text).map(Duration::from_nanos))
}

/// Identifies a hash. Without its salt, this tells nothing about the password.
fn fingerprint(hash: &SecretHash) -> String {
    HEXLOWER.encode(&digest(&SHA256, hash.as_str().as_bytes()).as_ref()[..8])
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
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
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
        let text =
            format!("jwt,pub-key={dir}/public,priv-key={dir}/private,sign-method=ES256,ttl=3s");
        JwtKeys::open(&text).map(Option::unwrap)
    }

    #[test]
    fn own_token_ends_with_its_time_and_with_the_password() {
        let [pair, other] =
            [(); 2].map(|()| KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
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
        assert!(matches!(open(&pair, &other), Err(InvalidJwtOptions::NoPair)));
    }

    #[test]
    fn token_of_another_issuer_needs_the_method_an_end_and_a_user() {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let (keys, access) = (open(&pair, &pair).unwrap(), root_with("hash"));
        let is_valid = |algorithm, key, claims| {
            let token = jsonwebtoken::encode(&Header::new(algorithm), &claims, key).unwrap();
            keys.verify(&token, &access, LogTime(0)).is_some()
        };
        let (key, root) = (keys.signing.as_ref().unwrap(), json!({"username": "root", "exp": 9}));
        assert!(is_valid(Algorithm::ES256, key, root.clone()));
        assert!(!is_valid(Algorithm::ES256, key, json!({"username": "root"})));
        assert!(!is_valid(Algorithm::ES256, key, json!({"username": "alice", "exp": 9})));
        // A time of the wrong type must not count as absent.
        for claims in [
            json!({"username": "root", "exp": "9"}),
            json!({"username": "root", "exp": 9, "nbf": "5"}),
        ] {
            assert!(!is_valid(Algorithm::ES256, key, claims));
        }
        let public = EncodingKey::from_secret(pair.public_key_pem().as_bytes()).unwrap();
        assert!(!is_valid(Algorithm::HS256, &public, root));
    }
}
