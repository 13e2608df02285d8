//! Whether a large command fits into the log, and into the memory of the voters.
//!
//! The machine that receives a request checks this. Its own limits do not show it: the others may have other
//! flags and less memory, and must still apply whatever it proposes.

use bytesize::ByteSize;
use etcd_base::memory::{CHANGE_BYTES, COMMAND_COPIES, room_for_write};
use etcd_log::Command;

/// So many keys and directories can always be deleted at once. A command with more gets a batch of its own.
pub(super) const BATCH_DELETIONS: usize = 20_000;

/// Why a command is too large.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooLarge {
    #[error("it takes {0} in the log, and the limit is {max}", max = ByteSize(Command::MAX_BYTES as u64))]
    ForLog(ByteSize),
    #[error("it needs {needed} of memory, and the smallest voter has {room} for one write")]
    ForMemory { needed: ByteSize, room: ByteSize },
}

/// Checks a command, if the smallest voter has room for so much data.
pub(super) fn check(command: &Command, capacity: u64) -> Result<(), TooLarge> {
    let size = command.size() as u64;
    if size > Command::MAX_BYTES as u64 {
        return Err(TooLarge::ForLog(ByteSize(size)));
    }
    let steps = if let Command::Txn(txn) = command.inner() { txn.step_count() as u64 } else { 0 };
    let needed = ByteSize(COMMAND_COPIES * size + CHANGE_BYTES * steps);
    let room = ByteSize(room_for_write(capacity));
    if needed > room { Err(TooLarge::ForMemory { needed, room }) } else { Ok(()) }
}
