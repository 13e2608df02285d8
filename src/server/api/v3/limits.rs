//! The limits of requests, which etcd's `--max-request-bytes` and `--max-txn-ops` raise.
//!
//! Only the machine that receives a request checks them. Every machine applies what another one has accepted,
//! whatever its own flags are.

use std::cmp::Ordering;

use bytesize::ByteSize;
use etcd_base::memory::{COMMAND_COPIES, MemoryPlan, Pool, room_for_write};

const MIB: usize = 1 << 20;

/// The memory that each permitted operation stands for: a transaction has three lists of them, as JSON at worst.
const OPERATION_BYTES: u64 = 4 << 10;

/// The limits of a request of etcd v3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The maximum size of a request, and so of a key with its value.
    pub bytes: usize,
    /// The maximum number of conditions of a transaction, and of operations in each branch. A nested one has
    /// what the one around it leaves.
    pub operations: usize,
}

impl RequestLimits {
    /// The limits without flags, as in etcd. Lower ones are not followed.
    pub const DEFAULT: Self = Self { bytes: 3 << 19, operations: 128 };

    /// The highest limits that a machine follows. A restore takes a key and value of that size.
    pub const MAX: Self = Self { bytes: 50 * MIB, operations: 100_000 };

    /// The maximum length of a key, and of the end of a range, with any limits.
    pub const MAX_KEY_BYTES: usize = 4 * MIB;

    /// Returns the limits that apply if the flags ask for these, on a machine with this memory.
    #[must_use]
    pub fn followed(self, plan: &MemoryPlan) -> Self {
        let room = room_for_write(plan.share(Pool::Data));
        let fitting = |each: u64| usize::try_from(room / each).unwrap_or(usize::MAX);
        // In whole MiB, and with room for the command around the request.
        let bytes = Self::MAX.bytes.min((fitting(COMMAND_COPIES) - 1024) / MIB * MIB);
        let operations = Self::MAX.operations.min(fitting(OPERATION_BYTES));
        Self {
            bytes: self.bytes.clamp(Self::DEFAULT.bytes, bytes),
            operations: self.operations.clamp(Self::DEFAULT.operations, operations),
        }
    }

    /// Returns a warning for each of these limits that such a machine does not follow.
    pub fn warnings(self, plan: &MemoryPlan) -> impl Iterator<Item = String> {
        let (followed, memory) = (self.followed(plan), ByteSize(plan.total()));
        let flags = [
            ("--max-request-bytes", self.bytes, followed.bytes, Self::MAX.bytes),
            ("--max-txn-ops", self.operations, followed.operations, Self::MAX.operations),
        ];
        flags.into_iter().filter_map(move |(flag, set, limit, max)| {
            let lowered = format!("lowering {flag} from {set} to {limit}, the highest");
            match set.cmp(&limit) {
                Ordering::Equal => None,
                Ordering::Less => {
                    Some(format!("ignoring {flag}: the limit here is at least {limit}"))
                }
                Ordering::Greater if limit == max => Some(format!("{lowered} supported value")),
                Ordering::Greater => Some(format!("{lowered} value for {memory} of memory")),
            }
        })
    }

    /// Returns the limits of a method. Only those for keys and values need more than the default.
    pub(in crate::api) fn of_method(self, method: &str) -> Self {
        match method.strip_prefix("/etcdserverpb.KV/") {
            Some("Txn") => self,
            Some(_) => Self { bytes: self.bytes, ..Self::DEFAULT },
            None => Self::DEFAULT,
        }
    }

    /// Returns the maximum number of operations and conditions, with those of nested transactions.
    pub(super) fn all_operations(self) -> usize {
        (3 * self.operations).max(10_000)
    }

    /// Returns how many more of them are permitted than by default.
    pub(super) fn further_operations(self) -> usize {
        3 * (self.operations - Self::DEFAULT.operations)
    }
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self::DEFAULT
    }
}
