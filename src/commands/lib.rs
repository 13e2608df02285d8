//! The commands: the command line, and all that `etcd COMMAND` does.
//!
//! It may use all other parts. Start at `command_line/mod.rs`, which lists the commands. The folder of a command has
//! its arguments and their help in `args`, beside its work.
//!
//! | folder | contents |
//! |---|---|
//! | `command_line` | parsing the whole line, the layout of the help, exit statuses; invalid usage stops here |
//! | `serve` | the flags, variables and files that configure a machine, also those of etcd |
//! | `keys` | `get`, `set`, `delete`, `list`, `watch`, `history`, `diff`, `undo`, `lock`, `register` |
//! | `log` | `etcd log`, such as `show`, `bisect`, `replay`, `verify`, `export`, `import` and `fork` |
//! | `accounts` | `user`, `role`, `token`, `auth` |
//! | `certificates`, `joining` | `cert`; `join-token` and `ca` |
//! | `erase` | `erase` and `retain` |
//! | `machines`, `quotas` | `machine`; `quota` |
//! | `backup`, `bench`, `check`, `import`, `mirror`, `pages.rs`, `recover`, `restore`, `snapshot`, `status`, `top` | the command of that name |
//! | `etcdctl` | the flags of etcdctl, and answers to those of its commands that this program lacks |
//! | `flags` | the flags that several commands have, and how values are read |
//! | `shared` | the client, output and tables, the files of a new cluster |
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    rustdoc::private_intra_doc_links,
    reason = "only this program uses the crate"
)]

mod accounts;
pub mod backup;
mod bench;
mod certificates;
mod check;
pub mod command_line;
mod erase;
mod etcdctl;
mod flags;
pub mod import;
mod joining;
pub mod keys;
pub mod log;
mod machines;
mod mirror;
mod pages;
mod quotas;
mod recover;
pub mod restore;
mod serve;
mod shared;
mod snapshot;
pub mod status;
mod top;
