//! Session tokens: what a client of etcd v3 gets for its password, and sends with each call.
//!
//! ```text
//! alice~1798164300000000000~9f86d0…
//! user  end, as logged time  HMAC-SHA256 of both, whose key is the stored hash of the password
//! ```
//!
//! Nothing is stored for a token. So it needs no write, is valid on every machine, and ends when the
//! password changes.
//!
//! It also ends when authentication is disabled. For that, the last nanoseconds of the end are a *stamp* of the last
//! change of the accounts. Release 0.9.0 reads the same form.

use std::time::Duration;

use data_encoding::HEXLOWER;
use etcd_log::{LogTime, SecretHash, UserName};
use etcd_projections::Access;
use ring::hmac;
use subtle::ConstantTimeEq as _;

use super::principal::{Principal, Proof};

/// The default lifetime, as in etcd. A machine extends it with each use (`verified_passwords`).
const LIFE: Duration = Duration::from_mins(5);

/// The longest lifetime: about ten years, so that no time overflows.
const MAX_LIFE: Duration = Duration::from_hours(10 * 365 * 24);

/// Ends are rounded up to a fifth of the lifetime: this many nanoseconds for each of its seconds. So a user
/// has few different tokens for a machine to remember, however often it authenticates.
const ROUNDING: u64 = 200_000_000;

/// Stamps go from 1 to this, and then begin again.
const STAMPS: u64 = ROUNDING - 1;

/// Separates the parts. No escaped name and no other token contains it.
const SEPARATOR: char = '~';

/// Returns the lifetime for a setting in seconds, in which 0 stands for the default.
pub(super) fn life(seconds: u64) -> Duration {
    if seconds == 0 { LIFE } else { Duration::from_secs(seconds).min(MAX_LIFE) }
}

/// Returns a token for a principal; `None` unless it was authenticated by a password.
pub(super) fn issue_session_token(
    principal: &Principal,
    access: &Access,
    now: LogTime,
    life: Duration,
) -> Option<String> {
    let Principal::User(user) = principal else { return None };
    let (name, Proof::Password(hash)) = &**user else { return None };
    let end = now.plus_seconds(life.as_secs()).0.next_multiple_of(life.as_secs() * ROUNDING);
    Some(signed(name, LogTime(end + stamp(access)), hash))
}

fn stamp(access: &Access) -> u64 {
    access.changed().0 % STAMPS + 1
}

/// Returns whether authentication may have been disabled since a token was issued. That includes a token from a
/// machine that has applied more changes of the accounts.
pub(super) fn is_interrupted(token: &str, access: &Access) -> bool {
    let end = token.split(SEPARATOR).nth(1).and_then(|end| end.parse::<u64>().ok());
    end.map(|end| end % ROUNDING).is_some_and(|then| {
        let events_since = (stamp(access) + STAMPS - then) % STAMPS;
        events_since
            > access.changed().0.saturating_sub(access.last_disabled().unwrap_or_default().0)
    })
}

/// Returns the session token in an `Authorization` header, if it has one.
pub(super) fn in_header(field: &[u8]) -> Option<&str> {
    let token = str::from_utf8(field.strip_prefix(b"Bearer ")?).ok()?;
    token.contains(SEPARATOR).then_some(token)
}

/// Returns the user of a valid token.
pub(super) fn verify(
    token: &str,
    access: &Access,
    now: LogTime,
    life: Duration,
) -> Option<Principal> {
    let mut parts = token.split(SEPARATOR);
    let name = UserName::from_escaped(parts.next()?).ok()?;
    let end = LogTime(parts.next()?.parse().ok()?);
    // A locked hash is no secret.
    let hash = access.user(name.as_str())?.password.as_ref().filter(|hash| !hash.is_locked())?;
    let is_authentic = bool::from(signed(&name, end, hash).as_bytes().ct_eq(token.as_bytes()));
    // A machine whose clock is far ahead must not issue tokens that last.
    let is_current = now < end && end < now.plus_seconds(3 * life.max(LIFE).as_secs());
    (is_authentic && is_current).then(|| Principal::user(name, Proof::Session(hash.clone())))
}

fn signed(name: &UserName, end: LogTime, hash: &SecretHash) -> String {
    let claim = format!("{}{SEPARATOR}{}", name.escaped(), end.0);
    let key = hmac::Key::new(hmac::HMAC_SHA256, hash.as_str().as_bytes());
    format!("{claim}{SEPARATOR}{}", HEXLOWER.encode(hmac::sign(&key, claim.as_bytes()).as_ref()))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::fuzz::fuzz;
    use etcd_log::{Batch, Command, UserChange};
    use etcd_projections::State;

    use super::*;

    /// Returns users among which `root` has this hash, and a token that was issued at time 0.
    fn root_with(hash: &str) -> (Access, String) {
        let (mut state, hash) = (State::new(1), SecretHash::from(hash.to_owned()));
        let change = UserChange::Add { password: Some(hash.clone()) };
        state.commit(&Batch::new(
            LogTime(0),
            vec![Command::User { name: UserName::root(), change }],
        ));
        let root = Principal::user(UserName::root(), Proof::Password(hash));
        (
            state.access().clone(),
            issue_session_token(&root, state.access(), LogTime(0), LIFE).unwrap(),
        )
    }

    #[test]
    fn token_ends_with_its_time_and_with_the_password() {
        let (access, token) = root_with("hash");
        let user = verify(&token, &access, LogTime(0).plus_seconds(299), LIFE).unwrap();
        assert_eq!(user.name(&access), Some(UserName::root()));
        assert_eq!(
            issue_session_token(&user, &access, LogTime(0), LIFE),
            None,
            "a token gives no further one"
        );
        assert_eq!(verify(&token, &access, LogTime(0).plus_seconds(301), LIFE), None);
        assert_eq!(verify(&token, &root_with("another").0, LogTime(0), LIFE), None);
    }

    #[test]
    fn token_has_any_lifetime() {
        let (access, _) = root_with("hash");
        let root = Principal::user(UserName::root(), Proof::Password("hash".to_owned().into()));
        for life in [1, 86_400, u64::MAX].map(life) {
            let (now, seconds) = (LogTime(1_800_000_000_123_456_789), life.as_secs());
            let token = issue_session_token(&root, &access, now, life).unwrap();
            let is_valid = |after| verify(&token, &access, now.plus_seconds(after), life).is_some();
            assert!(is_valid(0) && is_valid(seconds) && !is_valid(seconds + seconds.div_ceil(5)));
        }
    }

    #[test]
    fn locked_hash_signs_no_token() {
        let (access, token) = root_with(SecretHash::LOCKED);
        assert_eq!(verify(&token, &access, LogTime(0), LIFE), None);
    }

    #[test]
    fn fuzz_no_changed_token_is_valid() {
        let (access, token) = root_with("hash");
        let valid = format!("Bearer {token}");
        fuzz(&[&valid], &["~", "root", "0", "+", " "], |field| {
            let user = in_header(field).and_then(|token| verify(token, &access, LogTime(0), LIFE));
            assert_eq!(user.is_some(), field == valid.as_bytes());
        });
    }
}
