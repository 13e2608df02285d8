//! etcd: an event-sourced, replicated key-value store with the API of the first etcd (2013).
//! The replicated Raft log is the only source of truth; everything that a client sees is
//! folded from it.
//!
//! ```text
//!  client ─▶ api ─▶ node ─▶ replica ─▶ consensus ─▶ log, one fsync a batch ─▶ majority
//!                   (packs waiting commands)                │ committed batches, in order
//!                                                           ▼
//!                api ◀─ node: reads, watches ◀─ published ◀─ state (etcd-projections)
//! ```
//!
//! This crate does all I/O, and decides what concerns one machine, such as what it keeps and whether it is healthy.
//! `etcd-projections` decides what a command does, and `etcd-log` defines the log's format on disk.
//! `docs/architecture.md` has the terms, the invariants, and the paths of a write, a read and a watch.
//!
//! **All modules are internal.** They are public only for the tests and benchmarks of this repository,
//! and change without notice. Other programs use `etcd-log`, `etcd-projections` and `etcd-follow`.
//!
//! The core is a fold that needs none of this crate:
//!
//! ```
//! use etcd_log::{KeyPath, Recording};
//! use etcd_projections::{Change, State, TreeNode};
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
//! let holds = state.tree().get(&key);
//! assert!(matches!(holds, Some(TreeNode::File { value, .. }) if &**value == "b"));
//!
//! // The logged time advances, and the key expires: an event without a command.
//! state.commit(&batches[1]);
//! assert_eq!(state.tree().get(&key), None);
//! let last = state.ring().last().expect("a set, and an expiry");
//! assert!(matches!(last.change, Change::Expire { .. }));
//! assert_eq!((last.index.0, last.number.0), (1, 2));
//!
//! // Every fold of this log ends with this digest, on any machine and in any later version.
//! assert_eq!(state.digest().to_string(), "0631c5d68d11754355f2e0d415425cad");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # The folders, from the top
//!
//! Each imports only those below it; `tests/tidy.rs` names the line that does not.
//!
//! | folder | contents | guarantee |
//! |---|---|---|
//! | `cli` | the command line | invalid usage stops here |
//! | `tools` | the commands beside the server: logs, backups, certificates, administration | |
//! | `server` | one process: start, serve, stop | accepted requests are finished before it stops |
//! | `api` | HTTP: requests, responses, limits | invalid requests never reach the log |
//! | `node` | a machine's operations, with permission checks | no operation without its permission |
//! | `mirror` | recording the changes of an etcd | what is missing is a gap, never another history |
//! | `past` | earlier events and states: watches, history, reverts | no event is skipped or repeated; no file is changed |
//! | `upkeep` | trimming, fetching and erasing history; refilling the event store | nothing else deletes history |
//! | `members` | the members of the cluster: machines join, move and leave | the next leader completes an interrupted change |
//! | `replica` | the proposer, the read barrier, views of the keys | nothing is acknowledged before it is applied |
//! | `consensus` | Raft; the only folder that knows openraft | messages are validated before openraft sees them |
//! | `state` | the published state and the watches that wait | applying never waits for a reader |
//! | `security` | authentication: passwords, tokens, failed attempts | no secret is stored in plain text |
//! | `backup` | copies of the log in a folder or in S3 | |
//! | `redaction` | removing erased values from a log and its checkpoints | the log is valid after each step |
//! | `etcd_client` | a client of etcd v3, for `check`, `mirror` and `revert --write-to` | keys are read in bounded pieces |
//! | `storage` | the data directory: checkpoints, event store, identity | a cache of the log, but for the identity |
//! | `peers` | messages between machines | bounded, hashed, with a timeout |
//! | `retention` | the settings of the history, its points and its status | no I/O |
//! | `health` | the conditions of a machine | no I/O; nothing else decides what is healthy |
//! | `tls` | certificates, and who is on the other side of a connection | a revoked certificate ends its connections |
//! | `metrics` | Prometheus metrics | no key, value or user in a label |
//! | `memory` | the pools of memory, and what each uses | readers are ended before the machine is |
//! | `decode` | values as people read them: fields, lines, Kubernetes objects | bounded on any input |
//! | `v3_messages` | the messages of etcd v3, as protobuf and as JSON | they match the descriptors of etcd |
//! | `util` | shared helpers | |

#[doc(hidden)]
pub mod base;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod commands;
#[doc(hidden)]
pub mod machine;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod storage;

/// The programs on the page about the crates, which compile.
#[cfg(doctest)]
#[doc = include_str!("../docs/develop/crates.md")]
pub struct Embedding;
