//! The client API against real processes: the transcript of the first etcd, errors, HTTP, watches,
//! subtrees, the past, idempotent writes, TLS and users.

mod concurrent_restores;
pub(crate) mod erased;
mod errors;
mod exact_keys;
mod health;
mod http;
mod ignored_fields;
mod json_lines;
mod large;
mod limits;
mod log_view;
mod monitoring;
mod openapi;
pub(crate) mod past;
mod past_kept;
mod permissions;
mod positions;
mod preconditions;
mod prefixes;
mod quotas;
mod refreshes;
mod requests;
mod selective_restores;
mod streams;
mod subtrees;
mod tls;
pub(crate) mod transcript;
mod users;
mod values;
mod watched_expiries;
mod watches;
mod web_pages;
