//! Random operations on a log: everything that Raft, a checkpoint or a crash may cause.

use proptest::prelude::*;

use crate::testing::crash_image::Crash;

/// An operation on the logs. Positions count backwards from the last entry that the operation is
/// possible for.
#[derive(Clone, Debug)]
pub(crate) enum LogOp {
    /// Appends entries with these numbers of commands. The values have this length.
    Append(Vec<usize>, usize),
    /// Votes in a new term.
    Vote,
    /// Replaces the last entries with this many of another leader's.
    Overrule(u64, usize),
    /// Marks an entry as committed.
    Commit(u64),
    /// Marks entries as committed that have not arrived yet.
    CommitAhead(u64),
    /// Marks committed entries as no longer needed by Raft.
    Purge(u64),
    /// Writes checkpoints: the newest, and the oldest of the latest ones.
    Checkpoint(u64, u64),
    /// Installs a checkpoint that is ahead of this log.
    Install(u64),
    /// Installs a checkpoint whose entries are in this log.
    InstallHeld(u64),
    /// Fetches missing history. No machine has the first entries; the second field describes the
    /// others.
    Backfill(u64, Rest),
    /// Closes and opens the log, with this cache size.
    Close(usize),
    /// Simulates a power failure, and opens the log with this cache size.
    Crash(Crash, usize),
}

/// The available part of the missing history.
#[derive(Clone, Debug)]
pub(crate) enum Rest {
    /// All entries.
    Arrives,
    /// Only this many entries; then the backfill is interrupted.
    ArrivesInPart(u64),
    /// No machine has it.
    Unavailable,
}

/// Cache sizes in bytes: for no entries, some, or all.
pub(crate) fn cache() -> impl Strategy<Value = usize> {
    prop_oneof![Just(0_usize), Just(1000), Just(1 << 20)]
}

/// Operations, each with whether to wait for the disk after it.
pub(crate) fn steps() -> impl Strategy<Value = Vec<(LogOp, bool)>> {
    let commands = prop_oneof![1 => Just(0_usize), 4 => Just(1), 1 => 2..4_usize];
    let append = (prop::collection::vec(commands, 1..5), 0..400_usize);
    let rest = prop_oneof![
        3 => Just(Rest::Arrives),
        1 => (1..8_u64).prop_map(Rest::ArrivesInPart),
        1 => Just(Rest::Unavailable),
    ];
    let skip = prop_oneof![Just(0_u64), 1..4_u64];
    let crash = prop_oneof![
        Just(Crash::KeepsAll),
        Just(Crash::LosesAll),
        any::<u64>().prop_map(Crash::KeepsSome)
    ];
    let step = prop_oneof![
        12 => append.prop_map(|(commands, bytes)| LogOp::Append(commands, bytes)),
        1 => Just(LogOp::Vote),
        3 => (0..6_u64, 0..4_usize).prop_map(|(back, count)| LogOp::Overrule(back, count)),
        5 => (0..4_u64).prop_map(LogOp::Commit),
        1 => (1..4_u64).prop_map(LogOp::CommitAhead),
        4 => (0..4_u64).prop_map(LogOp::Purge),
        5 => (0..4_u64, 0..4_u64).prop_map(|(newest, all)| LogOp::Checkpoint(newest, all)),
        2 => (0..12_u64).prop_map(LogOp::Install),
        1 => (0..6_u64).prop_map(LogOp::InstallHeld),
        2 => (skip, rest).prop_map(|(skip, rest)| LogOp::Backfill(skip, rest)),
        1 => cache().prop_map(LogOp::Close),
        2 => (crash, cache()).prop_map(|(crash, cache)| LogOp::Crash(crash, cache)),
    ];
    prop::collection::vec((step, prop::bool::weighted(0.5)), 1..80)
}
