//! The memory of a machine: one plan that divides it into pools, and the account of what each uses.
//!
//! ```text
//! │ data               │ copies                 │ reads │ requests │ … │ program │
//!           └─ unused ─┴─────── spare ──────────┘ ◀── pools borrow here what exceeds their share
//! ```
//!
//! What does not fit waits. What cannot wait is taken nevertheless, and readers are ended to make room for it.
//!
//! * A large read gets a `hold`, and adds to it what it allocates. If that does not fit, it drops everything, waits
//!   for twice as much, and begins again (`in_turn` in `past::handle`). So no read waits while it blocks another.
//! * Applying, checkpoints and replays cannot wait. If they overdraw the memory, the readers that hold most are
//!   ended.
//! * Responses are encoded piece by piece, when the client takes them.

mod hold;
mod ledger;
mod limit;
mod plan;
#[cfg(test)]
mod tests;

pub use hold::{Hold, Shortage};
pub use ledger::{Memory, REPLAYED_VALUE_BYTES, Reservation};
pub use limit::limit;
pub use limit::limit_of_process;
pub use plan::{CHANGE_BYTES, COMMAND_COPIES, MemoryPlan, Pool, cached_blocks, room_for_write};
