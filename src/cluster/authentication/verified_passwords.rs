//! A cache of verified passwords, which saves hashing them for every request.
//!
//! It stores no passwords, but their HMAC (RFC 2104) with a key that exists only in this process,
//! and the hash with which they were compared. An entry is invalid once the password of the user
//! has changed.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use etcd_projections::Access;
use ring::{digest, hmac};
use tokio::time::Instant;

use super::principal::Principal;

/// How long a password is kept after its last use.
pub(super) const PASSWORD_LIFE: Duration = Duration::from_mins(5);

/// The maximum number of entries.
const MAX_ENTRIES: usize = 10_000;

type Code = [u8; digest::SHA256_OUTPUT_LEN];

/// The cache of verified passwords.
pub(super) struct VerifiedPasswords {
    key: hmac::Key,
    known: Mutex<HashMap<Code, Known>>,
}

struct Known {
    principal: Principal,
    /// How long it is kept after each use.
    life: Duration,
    until: Instant,
}

impl Default for VerifiedPasswords {
    fn default() -> Self {
        let mut key = [0; 32];
        getrandom::fill(&mut key).expect("the operating system provides randomness");
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, &key), known: Mutex::default() }
    }
}

impl VerifiedPasswords {
    /// Returns the user of a cached password if it is still valid, and extends the entry.
    pub(super) fn find(&self, access: &Access, shown: &[u8]) -> Option<Principal> {
        let code = self.code(shown);
        let (mut known, now) =
            (self.known.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let found = known.get_mut(&code).filter(|known| known.until > now)?;
        found.principal.name(access)?;
        found.until = now + found.life;
        Some(found.principal.clone())
    }

    /// Adds a verified password or session token, until it has not been used for `life`.
    pub(super) fn note(&self, shown: &[u8], principal: Principal, life: Duration) -> Principal {
        let (code, now) = (self.code(shown), Instant::now());
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_ENTRIES {
            known.retain(|_, known| known.until > now);
        }
        if known.len() >= MAX_ENTRIES {
            // Each removed entry costs one more hash of 20 ms.
            known.clear();
        }
        known.insert(code, Known { principal: principal.clone(), life, until: now + life });
        principal
    }

    fn code(&self, shown: &[u8]) -> Code {
        let mut code = Code::default();
        code.copy_from_slice(hmac::sign(&self.key, shown).as_ref());
        code
    }
}
