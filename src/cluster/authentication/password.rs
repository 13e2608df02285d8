//! Hashing and verification of passwords and tokens.
//!
//! Passwords are hashed with Argon2id, 19 MiB and two iterations (RFC 9106; OWASP, *Password
//! Storage Cheat Sheet*), which takes 20 ms of a core and so limits guessing. A few threads with
//! low priority do this. Tokens are 256 random bits, for which a plain hash is sufficient.
//!
//! Users that were taken over from etcd keep their bcrypt hashes until their passwords change. A new
//! password of `root` gets such a hash too, for snapshots that etcd restores. With the flags of etcd, all do.

use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread;

use argon2::password_hash::phc::{Output, ParamsString, PasswordHash, Salt};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use data_encoding::HEXLOWER;
use etcd_base::memory::Memory;
use etcd_base::util::os::lower_thread_priority;
use etcd_log::SecretHash;
use ring::digest;
use subtle::ConstantTimeEq as _;
use tokio::sync::oneshot;

/// The maximum number of passwords that wait to be hashed. More would time out.
const WAITING: usize = 64;

/// The nice value of the threads: a third of the usual share of a core. With much less, a login on a busy
/// computer would time out.
const NICE: i32 = 5;

/// A hash that matches no password and is as expensive as any, so that the response time does not
/// reveal whether a user exists.
const DUMMY_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5IGhhcyBpdC4uLg$\
    AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The capacity of the memory for a hash, in blocks of a KiB. Only the used part is backed by
/// physical memory. Allocators return blocks of this size to the system, but keep smaller ones.
const MEMORY: usize = 40 << 10;

/// The default cost of bcrypt, as in etcd.
pub(super) const BCRYPT_COST: u32 = 10;

type Work = Box<dyn FnOnce() + Send>;

/// The queue of the hashing threads.
static THREADS: LazyLock<SyncSender<Work>> = LazyLock::new(|| {
    let (sender, work) = sync_channel::<Work>(WAITING);
    let work = Arc::new(Mutex::new(work));
    for _ in 0..Memory::default().plan().hashers() {
        let work = Arc::clone(&work);
        thread::spawn(move || run_thread(&work));
    }
    sender
});

/// The queue of the hashing threads is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many password checks in progress")]
pub(crate) struct Busy;

fn run_thread(work: &Mutex<Receiver<Work>>) {
    lower_thread_priority(NICE);
    loop {
        let next = work.lock().unwrap_or_else(PoisonError::into_inner).recv();
        match next {
            Ok(next) => next(),
            Err(_) => return,
        }
    }
}

/// Runs a function on a hashing thread.
async fn run_hashing<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Busy> {
    let (sender, done) = oneshot::channel();
    let work: Work = Box::new(move || {
        // If the client has disconnected, the result is not needed.
        if !sender.is_closed() {
            let _sent = sender.send(work());
        }
    });
    match THREADS.try_send(work) {
        Ok(()) => done.await.map_err(|_| Busy),
        Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => Err(Busy),
    }
}

/// Hashes a password with Argon2id (RFC 9106).
fn hash(password: &str, salt: &Salt, params: &Params) -> Result<Output, argon2::Error> {
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params.clone());
    let mut memory = Vec::with_capacity(MEMORY);
    memory.resize(params.block_count(), Block::new());
    let mut hash = [0; Params::DEFAULT_OUTPUT_LEN];
    argon2.hash_password_into_with_memory(password.as_bytes(), salt, &mut hash, &mut memory[..])?;
    Ok(Output::new(&hash).expect("the default length is valid"))
}

/// Returns whether a password matches a hash with its parameters; `None` if the hash is malformed.
fn matches_hash(password: &str, known: &str) -> Option<bool> {
    if known.starts_with("$2") {
        return bcrypt::verify(password, known).ok();
    }
    let known = PasswordHash::new(known).ok()?;
    let hash = hash(password, &known.salt?, &Params::try_from(&known).ok()?).ok()?;
    Some(hash.as_bytes().ct_eq(known.hash?.as_bytes()).into())
}

/// The maximum length of a password.
pub const PASSWORD_BYTES: usize = 1024;

/// Hashes a new password.
///
/// # Errors
///
/// If too many passwords are waiting.
///
/// # Panics
///
/// If the operating system provides no randomness.
pub(crate) async fn hash_password(password: String) -> Result<SecretHash, Busy> {
    run_hashing(move || {
        let (salt, params) = (Salt::generate(), Params::default());
        let hash = hash(&password, &salt, &params).expect("the parameters are valid");
        let written = PasswordHash {
            algorithm: Algorithm::Argon2id.ident(),
            version: Some(Version::V0x13.into()),
            params: ParamsString::try_from(&params).expect("the default parameters are valid"),
            salt: Some(salt),
            hash: Some(hash),
        };
        SecretHash::from(written.to_string())
    })
    .await
}

/// Returns the cost of bcrypt for a setting. As in etcd, an invalid one stands for the default.
pub(super) fn bcrypt_cost(set: Option<u64>) -> u32 {
    let cost = set.and_then(|cost| u32::try_from(cost).ok());
    cost.filter(|cost| (4..=31).contains(cost)).unwrap_or(BCRYPT_COST)
}

/// Adds the hash that etcd verifies. As there, only the first 72 bytes of the password count for it.
pub(super) async fn add_bcrypt(
    hash: SecretHash,
    password: String,
    cost: u32,
) -> Result<SecretHash, Busy> {
    run_hashing(move || {
        let second = bcrypt::hash(password, cost);
        hash.with_bcrypt(&second.expect("the cost is valid, and the system provides randomness"))
    })
    .await
}

/// Returns whether a password is correct. Takes the same time if there is no hash.
pub(super) async fn verify_password(
    password: String,
    hash: Option<SecretHash>,
) -> Result<bool, Busy> {
    run_hashing(move || {
        let known = hash.as_ref().filter(|hash| !hash.is_locked());
        let hash = known.map_or(DUMMY_HASH, SecretHash::primary);
        matches_hash(&password, hash).unwrap_or(false) && known.is_some()
    })
    .await
}

/// Creates the secret part of a token, and its hash.
///
/// # Panics
///
/// If the operating system provides no randomness.
pub fn generate_token() -> (String, SecretHash) {
    let mut bits = [0; 32];
    getrandom::fill(&mut bits).expect("the operating system provides randomness");
    let secret = HEXLOWER.encode(&bits);
    let hash = SecretHash::from(hash_of_token(&secret));
    (secret, hash)
}

/// Returns whether a token secret is correct, in constant time.
pub(super) fn verify_token(secret: &str, hash: &SecretHash) -> bool {
    hash_of_token(secret).as_bytes().ct_eq(hash.as_str().as_bytes()).into()
}

fn hash_of_token(secret: &str) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, secret.as_bytes()).as_ref())
}

#[cfg(test)]
mod tests {
    use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
    use etcd_base::util::timeout;

    use super::*;

    #[tokio::test]
    async fn password_is_compared_with_its_hash() {
        timeout::begin();
        let hash = hash_password("s3cret".to_owned()).await.unwrap();
        assert!(hash.as_str().starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{}", hash.as_str());
        assert!(
            Argon2::default().verify_password(b"s3cret", hash.as_str()).is_ok(),
            "other implementations accept it"
        );
        let verify_password = |password: &str, hash: Option<&SecretHash>| {
            verify_password(password.to_owned(), hash.cloned())
        };
        assert_eq!(verify_password("s3cret", Some(&hash)).await, Ok(true));
        assert_eq!(verify_password("S3cret", Some(&hash)).await, Ok(false));
        assert_eq!(verify_password("s3cret", None).await, Ok(false));
        assert_eq!(verify_password("*", Some(&SecretHash::locked())).await, Ok(false));
    }

    /// The response time must not reveal whether a user exists.
    #[test]
    fn dummy_hash_is_as_expensive_as_any() {
        let other = Argon2::default().hash_password(b"x").unwrap().to_string();
        assert_eq!(
            matches_hash("x", &other),
            Some(true),
            "hashes of other implementations are accepted"
        );
        let cost = |hash: &str| hash.split('$').take(4).collect::<Vec<_>>().join("$");
        assert_eq!(cost(DUMMY_HASH), cost(&other));
        assert_eq!(DUMMY_HASH.len(), other.len());
    }

    #[test]
    fn token_is_256_random_bits() {
        let (secret, hash) = generate_token();
        assert!(secret.len() == 64 && verify_token(&secret, &hash));
        assert!(
            !verify_token(&generate_token().0, &hash) && !verify_token("*", &SecretHash::locked())
        );
    }
}
