//! Authentication of clients.
//!
//! ```text
//! Authorization ─┬▶ token ─▶ compared with its hash ───────────────────┐
//!                └▶ password ─┬▶ recently verified ────────────────────┼▶ principal ─▶ permissions
//!                             └▶ throttled ─▶ hashed and compared ─────┘               (in the log)
//! ```
//!
//! Hashing a password takes 20 ms and 19 MiB, on threads with low priority. A correct password is
//! hashed once and then remembered until it has not been used for five minutes.
//!
//! Users and their permissions are stored in the log (`etcd-projections`).

mod credentials;
mod join_token;
mod jwt;
mod jwt_crypto;
mod jwt_keys;
mod login_throttle;
mod logins;
mod password;
mod principal;
mod replay_token;
mod session_token;
mod verified_passwords;

pub use join_token::JoinToken;
pub use jwt::JwtKeys;
pub use logins::{LoginError, LoginSettings, Logins, is_valid_join_token};
pub use password::{PASSWORD_BYTES, generate_token};
pub use principal::{Principal, Proof};
pub use replay_token::ReplayToken;
