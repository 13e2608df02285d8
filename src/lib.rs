//! etcd: an event-sourced, replicated key-value store with the API of the first etcd (2013).
//! The replicated Raft log is the only source of truth; everything that a client sees is
//! folded from it.
//!
//! ```text
//!  client ─▶ server ─▶ machine ─▶ cluster: proposer ─▶ Raft ─▶ log, one fsync a batch ─▶ majority
//!                                 (packs waiting commands)        │ committed batches, in order
//!                                                                 ▼
//!            server ◀─ machine: reads, watches ◀─ published ◀─ state (etcd-projections)
//! ```
//!
//! The program does all I/O, and decides what concerns one machine, such as what it keeps and whether it is healthy.
//! `etcd-projections` decides what a command does, and `etcd-log` defines the log's format on disk.
//! `docs/architecture.md` has the terms, the invariants, and the paths of a write, a read and a watch.
//!
//! **Its parts are internal,** and change without notice. Other programs use `etcd-log`, `etcd-projections` and
//! `etcd-follow`.
//!
//! The core is a fold that needs none of the program:
//!
//! ```
//! use etcd_log::{KeyPath, Recording};
//! use etcd_projections::{Change, State};
//!
//! // Two batches of a log: a key with a time to live of five seconds; six seconds later, nothing.
//! let log = r#"
//! {"index":1,"time":"2013-07-11T20:31:07Z","commands":[{"set":{"key":"/a","value":"b","ttl":5}}]}
//! {"index":2,"time":"2013-07-11T20:31:13Z","commands":[]}
//! "#;
//! let batches = Recording::read(log.as_bytes())?.batches;
//! let (mut state, key) = (State::new(10), KeyPath::clean("/a")?);
//!
//! state.commit(&batches[0]);
//! assert_eq!(state.tree().value(&key), Some(&"b".into()));
//!
//! // The logged time advances, and the key expires: an event without a command.
//! state.commit(&batches[1]);
//! assert_eq!(state.tree().value(&key), None);
//! let last = state.ring().newest().expect("a set, and an expiry");
//! assert!(matches!(last.change, Change::Expire { .. }));
//! assert_eq!((last.index.0, last.number.0), (1, 2));
//!
//! // Every fold of this log ends with this digest, on any machine and in any later version.
//! assert_eq!(state.digest().to_string(), "0631c5d68d11754355f2e0d415425cad");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # The parts
//!
//! Each is a folder of `src/` and a crate, and may use only those before it: `base`, `storage`, `cluster`, `machine`,
//! `server`, `commands`. Its `lib.rs` says what it does, and where to start reading.

/// The programs on the page about the crates, which compile.
#[cfg(doctest)]
#[doc = include_str!("../docs/develop/crates.md")]
pub struct Embedding;
