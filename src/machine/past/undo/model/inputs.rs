//! All that a plan is computed from.

use etcd_log::{Index, LogTime};
use etcd_projections::Position;

use super::present::Present;
use super::query::UndoQuery;
use crate::past::reader::Reader;

#[derive(Clone, Copy)]
pub(in crate::past) struct PlanInputs<'a> {
    pub(in crate::past) reader: &'a Reader,
    pub(in crate::past) query: &'a UndoQuery,
    pub(in crate::past) present: Present<'a>,
    /// The newest position.
    pub(in crate::past) base: Position,
    /// The time to which relative points in time refer.
    pub(in crate::past) now: LogTime,
    /// The oldest command that is kept.
    pub(in crate::past) oldest: Index,
}
