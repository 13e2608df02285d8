//! The commands of etcdctl and etcdutl that this program lacks, and what to do instead of each.
//!
//! ```text
//! $ etcd move-leader 8e9e05c52164694d
//! error: move-leader is a command of etcdctl; to choose the leader, run etcd machine lead NAME
//! ```
//!
//! An answer names a command that deletes something only if the command of etcdctl deletes the same.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;

use super::foreign_flags::without_global_flags;

/// A command of etcdctl or etcdutl that this program lacks.
#[derive(Clone, Copy, Debug)]
pub struct ForeignCommand {
    /// The program that has it.
    pub program: &'static str,
    /// Its one or two words. One word also stands for the commands below it.
    pub words: &'static str,
    /// What to do instead.
    pub instead: &'static str,
}

const fn etcdctl(words: &'static str, instead: &'static str) -> ForeignCommand {
    ForeignCommand { program: "etcdctl", words, instead }
}

const fn etcdutl(words: &'static str, instead: &'static str) -> ForeignCommand {
    ForeignCommand { program: "etcdutl", words, instead }
}

/// All such commands, by name.
#[rustfmt::skip]
pub const FOREIGN_COMMANDS: &[ForeignCommand] = &[
    etcdctl("alarm", "alarms end by themselves here; to see what is wrong, run etcd status"),
    etcdctl("auth status", "to see whether authentication is enabled, run etcd status"),
    etcdctl("check datascale", "to see the memory in use and its limit, run etcd status"),
    etcdctl("check perf", "to measure a cluster, see etcd bench --help"),
    etcdctl("compaction", "it frees no space here, and --retain limits the history; to hide old revisions from clients, use etcdctl"),
    etcdctl("completion", "to print completions, run etcd pages complete SHELL"),
    etcdctl("defrag", "this store needs no defragmentation; to see the free space, run etcd status"),
    etcdctl("downgrade", "to keep a way back from an upgrade, start the machines with --compatible-with"),
    etcdctl("elect", "to run a command on one leader, run etcd lock KEY -- COMMAND"),
    etcdctl("endpoint", "to see the health and the state of all machines, run etcd status"),
    etcdutl("hashkv", "to check a data directory, run etcd log verify DIR"),
    etcdctl("lease", "to let a key expire, run etcd set KEY VALUE --ttl 60; to keep it alive, see etcd register --help; for leases themselves, use etcdctl"),
    etcdctl("make-mirror", "to record the history of an etcd, run etcd --mirror URL; to copy keys once, see etcd import --help"),
    etcdctl("member update", "restart the machine with its new addresses, which the others then learn"),
    etcdutl("migrate", "a machine reads the data of every earlier release as it is"),
    etcdctl("move-leader", "to choose the leader, run etcd machine lead NAME"),
    etcdctl("options", "to list the flags for a connection, run etcd get --help"),
    ForeignCommand { program: "etcd 0.9.0", words: "revert", instead: "to put keys back, run etcd undo; in a script, add --yes" },
    etcdctl("role delete", "to remove a role, run etcd role remove ROLE"),
    etcdctl("role get", "to see the permissions of all roles, run etcd role list"),
    etcdctl("role grant-permission", "to grant access, run etcd role grant ROLE readwrite KEY"),
    etcdctl("role revoke-permission", "to revoke access, run etcd role revoke ROLE KEY"),
    etcdctl("snapshot restore", "to restore a snapshot, run etcd restore FILE"),
    etcdctl("snapshot save", "to write a snapshot, run etcd snapshot FILE"),
    etcdctl("snapshot status", "to describe a snapshot, run etcdutl snapshot status FILE"),
    etcdctl("txn", "for a condition on one key, run etcd set KEY VALUE --if-value OLD; for several keys, use etcdctl"),
    etcdctl("user delete", "to remove a user, run etcd user remove USER"),
    etcdctl("user get", "to see the roles of all users, run etcd user list"),
    etcdctl("user grant-role", "to grant a role, run etcd user grant USER ROLE"),
    etcdctl("user passwd", "to change a password, run etcd user password USER"),
    etcdctl("user revoke-role", "to revoke a role, run etcd user revoke USER ROLE"),
    etcdctl("version", "to print the version, run etcd --version"),
];

/// Refuses a command line that runs such a command, or asks for its help, with what to do instead.
pub(crate) fn refuse_line(line: &[OsString]) -> Result<(), clap::Error> {
    let words = without_global_flags(line);
    refuse(words.strip_prefix(&[OsStr::new("help")]).unwrap_or(&words))
}

/// Refuses words that begin with such a command.
pub(crate) fn refuse(words: &[&OsStr]) -> Result<(), clap::Error> {
    for command in FOREIGN_COMMANDS {
        let names: Vec<_> = command.words.split(' ').map(OsStr::new).collect();
        if words.starts_with(&names) {
            let ForeignCommand { program, words, instead } = command;
            let text = format!("{words} is a command of {program}; {instead}\n");
            return Err(clap::Error::raw(ErrorKind::InvalidSubcommand, text));
        }
    }
    Ok(())
}
