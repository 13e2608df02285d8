//! Session tokens: what a client of etcd v3 gets for its password, and sends with each call.
//!
//! ```text
//! alice~1798164300000000000~9f86d0…
//! user  end, as logged time  HMAC-SHA256 of both, whose key is the stored hash of the password
//! ```
//!
//! Nothing is stored for a token. So it needs no write, is valid on every machine, and ends when the
//! password changes.

use etcd_log::{LogTime, SecretHash, UserName};
use etcd_projections::Access;
use ring::hmac;
use subtle::ConstantTimeEq as _;

use super::password::hexadecimal;
use super::principal::{Principal, Proof};

/// The lifetime in seconds, as in etcd. A machine extends it with each use (`verified_passwords`).
const LIFE: u64 = 300;

/// Ends are rounded up to a minute, in nanoseconds. So a user has few different tokens for a machine to
/// remember, however often it authenticates.
const ROUNDING: u64 = 60_000_000_000;

/// Separates the parts. No name and no other token contains it.
const SEPARATOR: char = '~';

/// Returns a token for a principal; `None` unless it was authenticated by a password.
pub(super) fn issue_session_token(principal: &Principal, now: LogTime) -> Option<String> {
    let Principal::User(user) = principal else { return None };
    let (name, Proof::Password(hash)) = &**user else { return None };
    Some(signed(name, LogTime(now.plus_seconds(LIFE).0.next_multiple_of(ROUNDING)), hash))
}

/// Returns the session token in an `Authorization` header, if it has one.
pub(super) fn in_header(field: &[u8]) -> Option<&str> {
    let token = str::from_utf8(field.strip_prefix(b"Bearer ")?).ok()?;
    token.contains(SEPARATOR).then_some(token)
}

/// Returns the user of a valid token.
pub(super) fn verify(token: &str, access: &Access, now: LogTime) -> Option<Principal> {
    let mut parts = token.split(SEPARATOR);
    let name: UserName = parts.next()?.parse().ok()?;
    let end = LogTime(parts.next()?.parse().ok()?);
    // A locked hash is no secret.
    let hash = access.user(name.as_str())?.password.as_ref().filter(|hash| !hash.is_locked())?;
    let is_authentic = bool::from(signed(&name, end, hash).as_bytes().ct_eq(token.as_bytes()));
    // A machine whose clock is far ahead must not issue tokens that last.
    let is_current = now < end && end < now.plus_seconds(3 * LIFE);
    (is_authentic && is_current).then(|| Principal::user(name, Proof::Session(hash.clone())))
}

fn signed(name: &UserName, end: LogTime, hash: &SecretHash) -> String {
    let claim = format!("{name}{SEPARATOR}{}", end.0);
    let key = hmac::Key::new(hmac::HMAC_SHA256, hash.as_str().as_bytes());
    format!("{claim}{SEPARATOR}{}", hexadecimal(hmac::sign(&key, claim.as_bytes()).as_ref()))
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, UserChange};
    use etcd_projections::State;

    use super::*;
    use crate::util::fuzz::fuzz;

    /// Returns users among which `root` has this hash, and a token that was issued at time 0.
    fn root_with(hash: &str) -> (Access, String) {
        let (mut state, hash) = (State::new(1), SecretHash::from(hash.to_owned()));
        let change = UserChange::Add { password: Some(hash.clone()) };
        state.commit(&Batch::new(
            LogTime(0),
            vec![Command::User { name: UserName::root(), change }],
        ));
        let root = Principal::user(UserName::root(), Proof::Password(hash));
        (state.access().clone(), issue_session_token(&root, LogTime(0)).unwrap())
    }

    #[test]
    fn token_ends_with_its_time_and_with_the_password() {
        let (access, token) = root_with("hash");
        let user = verify(&token, &access, LogTime(0).plus_seconds(LIFE - 1)).unwrap();
        assert_eq!(user.name(&access), Some(UserName::root()));
        assert_eq!(issue_session_token(&user, LogTime(0)), None, "a token gives no further one");
        assert_eq!(verify(&token, &access, LogTime(0).plus_seconds(LIFE)), None);
        assert_eq!(verify(&token, &root_with("another").0, LogTime(0)), None);
    }

    #[test]
    fn locked_hash_signs_no_token() {
        let (access, token) = root_with(SecretHash::LOCKED);
        assert_eq!(verify(&token, &access, LogTime(0)), None);
    }

    #[test]
    fn fuzz_no_changed_token_is_valid() {
        let (access, token) = root_with("hash");
        let valid = format!("Bearer {token}");
        fuzz(&[&valid], &["~", "root", "0", "+", " "], |field| {
            let user = in_header(field).and_then(|token| verify(token, &access, LogTime(0)));
            assert_eq!(user.is_some(), field == valid.as_bytes());
        });
    }
}
