//! All that a plan is computed from.

use etcd_log::{Index, LogTime};
use etcd_projections::Position;

use super::present::Present;
use super::query::RevertQuery;
use crate::machine::past::reader::Reader;

#[derive(Clone, Copy)]
pub(in crate::machine::past) struct PlanInputs<'a> {
    pub(in crate::machine::past) reader: &'a Reader,
    pub(in crate::machine::past) query: &'a RevertQuery,
    pub(in crate::machine::past) present: Present<'a>,
    /// The newest position.
    pub(in crate::machine::past) base: Position,
    /// The time to which relative points in time refer.
    pub(in crate::machine::past) now: LogTime,
    /// The oldest command that is kept.
    pub(in crate::machine::past) oldest: Index,
}
