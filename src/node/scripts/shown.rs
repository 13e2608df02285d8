//! The output format of the scripts.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use etcd_log::{Command, Entry, LogTime, Payload, TestAndSet, Ttl};
use etcd_projections::{TreeChange, TreeEvent, unknown_variant};

use crate::consensus::{Consensus, Role};
use crate::node::WriteError;
use crate::state::recent_commits::Receipt;

/// A batch with more commands than this is summarized.
const NAMED: usize = 6;

/// Formats the response to a write.
pub(super) fn response(response: &Result<Receipt, WriteError>) -> String {
    match response {
        Ok(Receipt { commit, .. }) => match &commit.result {
            Ok(_) => format!("done at {}", commit.position.index),
            Err(why) => format!("refused at {}: {why}", commit.position.index),
        },
        Err(error) => error.to_string(),
    }
}

/// Formats the responses to many writes, with one line for equal ones in a row.
pub(super) fn responses(responses: &[Result<Receipt, WriteError>]) -> Vec<String> {
    let alike =
        |one: &Result<Receipt, WriteError>, other: &Result<Receipt, WriteError>| match (one, other)
        {
            (Ok(one), Ok(other)) => {
                one.commit.position.index.0 + 1 == other.commit.position.index.0
            }
            (Err(one), Err(other)) => one == other,
            (Ok(_), Err(_)) | (Err(_), Ok(_)) => false,
        };
    let line = |alike: &[Result<Receipt, WriteError>]| {
        let (first, last) = (&alike[0], &alike[alike.len() - 1]);
        let upto = last.as_ref().ok().filter(|_| alike.len() > 1);
        let upto = upto.map_or(String::new(), |last| format!(" to {}", last.commit.position.index));
        format!("{} of them {}{upto}", alike.len(), response(first))
    };
    responses.chunk_by(alike).map(line).collect()
}

/// Formats a log entry.
pub(super) fn entry(entry: &Entry) -> String {
    let what = match &entry.payload {
        Payload::Blank => "blank".to_owned(),
        Payload::Membership(_) => "members".to_owned(),
        Payload::Batch(batch) if batch.commands.is_empty() => {
            format!("tick at {}", seconds(batch.time))
        }
        Payload::Batch(batch) => {
            let commands = &batch.commands;
            let mut shown = format!("at {}: ", seconds(batch.time));
            if let ([first, .., last], true) = (&commands[..], commands.len() > NAMED) {
                let _infallible = write!(
                    shown,
                    "{} commands, {} to {}",
                    commands.len(),
                    command(first),
                    command(last)
                );
            } else {
                shown += &commands.iter().map(command).collect::<Vec<_>>().join(", ");
            }
            shown
        }
    };
    format!("{} of {} {what}", entry.id.index, entry.id.term)
}

fn command(command: &Command) -> String {
    let ttl = |ttl: &Option<Ttl>| ttl.map_or(String::new(), |ttl| format!(" ttl={}", ttl.get()));
    match command {
        Command::Set { key, ttl: lives, .. } => format!("set {key}{}", ttl(lives)),
        Command::TestAndSet(TestAndSet { key, ttl: lives, .. }) => {
            format!("testandset {key}{}", ttl(lives))
        }
        Command::Create { key, ttl: lives, .. } => format!("create {key}{}", ttl(lives)),
        Command::TestAndDelete { key, .. } => format!("testanddelete {key}"),
        Command::Restore(restore) => format!("restore {}", restore.key),
        Command::As(asked) => format!("{} as {}", self::command(&asked.command), asked.id),
        Command::Upgrade { format } => format!("upgrade {format}"),
        Command::Delete { key } => format!("delete {key}"),
        Command::DeleteDir { key } => format!("delete directory {key}"),
        Command::DeleteTree { key } => format!("delete tree {key}"),
        Command::Refresh { key, ttl, .. } => format!("refresh {key} ttl={ttl}"),
        // Every client has one.
        Command::From(addressed) => self::command(&addressed.command),
        Command::Sync { .. } => "sync".to_owned(),
        Command::Join(machine) => format!("join {}", machine.name),
        Command::Leave { name } => format!("leave {name}"),
        Command::By(authored) => {
            format!("{} by {}", self::command(&authored.command), authored.user)
        }
        Command::User { name, .. } => format!("user {name}"),
        Command::Role { name, .. } => format!("role {name}"),
        Command::Token { id, .. } => format!("token {id}"),
        Command::Quota { prefix, .. } => format!("quota {prefix}"),
        Command::Txn(txn) => format!("txn of {} steps", txn.steps().count()),
        Command::Compact { revision } => format!("compact {}", revision.0),
        Command::Lease { id, .. } => format!("lease {id}"),
        Command::ExtendLeases { .. } => "extend leases".to_owned(),
        Command::ShiftLeases(_) => "shift leases".to_owned(),
        Command::Auth { enabled } => format!("auth {enabled}"),
        command => unknown_variant(command),
    }
}

/// Formats an event: number, index and change.
pub(super) fn event(event: &TreeEvent) -> String {
    let TreeEvent { number, index, key, change, .. } = event;
    let change = match change {
        TreeChange::Set { value, .. } => format!("set {key}={value}"),
        TreeChange::Delete { .. } => format!("delete {key}"),
        TreeChange::DeleteDir => format!("delete directory {key}"),
        TreeChange::Expire { .. } => format!("expire {key}"),
        TreeChange::Refresh { .. } => format!("refresh {key}"),
        change => unknown_variant(change),
    };
    format!("{number} {index} {change}")
}

/// Formats the number of expired keys at each time.
pub(super) fn expired<'e>(
    events: impl Iterator<Item = &'e Arc<TreeEvent>>,
) -> impl Iterator<Item = String> {
    let mut at = BTreeMap::<LogTime, usize>::new();
    for event in events.filter(|event| matches!(event.change, TreeChange::Expire { .. })) {
        *at.entry(event.time).or_default() += 1;
    }
    at.into_iter().map(|(time, count)| format!("{count} at {}", seconds(time)))
}

/// Formats the role of a machine.
pub(super) fn role(consensus: &Consensus) -> String {
    match consensus.role() {
        Role::Leader => format!("leads in {}", consensus.term()),
        Role::LeaderWithoutQuorum => "leads without a quorum".to_owned(),
        Role::Follower(leader) => format!("follows n{}", leader.0),
        Role::NoLeader => "knows no leader".to_owned(),
    }
}

fn seconds(time: LogTime) -> String {
    format!("{}.{:03}s", time.0 / 1_000_000_000, time.0 / 1_000_000 % 1000)
}
