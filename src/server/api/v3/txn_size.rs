//! Counts the operations of a transaction before it is decoded, if their limit is raised.
//!
//! An operation needs a few bytes in a request, but kilobytes until it is answered. So the memory for request bodies
//! does not bound these transactions. A machine takes one of them at a time, as the log does anyway.

use std::time::Duration;

use etcd_base::util::blocking::{LONG_COMMAND_BYTES, busy};
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::form::Encoding;
use super::txn::MAX_LEVELS;
use super::{RequestLimits, error};
use crate::api::transport::grpc::Failure;

/// The field of `RequestOp` with a nested transaction.
const NESTED: u32 = 4;

/// A request that may be decoded.
#[derive(Default)]
pub(super) struct Admitted {
    /// Its operations and conditions; 0 if they were not counted.
    pub(super) operations: usize,
    turn: Option<SemaphorePermit<'static>>,
}

impl Admitted {
    /// Returns whether it has more operations than the default limits permit.
    pub(super) fn is_many(&self) -> bool {
        self.turn.is_some()
    }
}

/// Refuses a transaction with too many operations, and lets one with many wait for its turn.
pub(super) async fn admit<F: Encoding>(
    body: &[u8],
    limits: RequestLimits,
    timeout: Duration,
) -> Result<Admitted, Failure> {
    static TURN: Semaphore = Semaphore::const_new(1);
    if limits.further_operations() == 0 {
        return Ok(Admitted::default());
    }
    let operations = busy(body.len() > LONG_COMMAND_BYTES, || F::operations(body));
    if operations > limits.all_operations() {
        return Err(error::TOO_MANY_OPERATIONS);
    }
    if operations <= RequestLimits::DEFAULT.all_operations() {
        return Ok(Admitted { operations, turn: None });
    }
    // Boxed: this is rare, and otherwise the future of each call would be larger.
    let turn = Box::pin(tokio::time::timeout(timeout, TURN.acquire())).await;
    let turn = turn.ok().and_then(Result::ok).ok_or(error::TOO_MANY_REQUESTS)?;
    Ok(Admitted { operations, turn: Some(turn) })
}

/// Returns the number of operations and conditions in an encoded transaction, with those of nested ones.
pub(super) fn operations_in_protobuf(txn: &[u8]) -> usize {
    count(txn, MAX_LEVELS)
}

fn count(txn: &[u8], levels: usize) -> usize {
    let Some(levels) = levels.checked_sub(1) else { return usize::MAX };
    let of = |(list, element)| {
        let nested = messages(element).filter(|(number, _)| list != 1 && *number == NESTED);
        nested.map(|(_, txn)| count(txn, levels)).fold(1, usize::saturating_add)
    };
    messages(txn).filter(|(list, _)| *list <= 3).map(of).fold(0, usize::saturating_add)
}

/// Returns the fields that have a length, with their numbers. Ends at a malformed one, as decoding does.
fn messages(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (number, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let length = prost::decode_length_delimiter(&mut message).ok()?;
                return Some((number, message.split_off(..length)?));
            }
            skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        }
    })
}
