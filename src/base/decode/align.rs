//! Finds what two sequences have in common, and compares texts by line.

use std::time::Instant;

use similar::algorithms::{Capture, Replace, myers};
use similar::{DiffOp, DiffTag};

use super::lines::{Full, Output, Sign};

/// The number of unchanged lines that are shown before and after a change.
const CONTEXT: usize = 2;

/// The maximum number of lines of a text, which bounds memory. The rest counts as one line.
const MAX_LINES: usize = 200_000;

/// Returns the steps from one sequence to another. After the deadline they are still correct, but
/// replace more than is necessary.
pub(super) fn align<T: PartialEq>(old: &[T], new: &[T], deadline: Instant) -> Vec<DiffOp> {
    let mut steps = Replace::new(Capture::new());
    let Ok(()) =
        myers::diff_deadline_raw(&mut steps, old, 0..old.len(), new, 0..new.len(), Some(deadline));
    steps.into_inner().into_ops()
}

/// Prints the lines that differ, and those around them.
pub(super) fn by_line(
    out: &mut Output,
    indent: usize,
    (old, new): (&str, &str),
    deadline: Instant,
) -> Result<(), Full> {
    // A newline that only one text ends with is shown as an empty line.
    let (old, new) = old.strip_suffix('\n').zip(new.strip_suffix('\n')).unwrap_or((old, new));
    let [old, new] = [old, new].map(|text| {
        text.splitn(if text.is_empty() { 0 } else { MAX_LINES }, '\n').collect::<Vec<_>>()
    });
    let mut print =
        |sign, lines: &[&str]| lines.iter().try_for_each(|it| out.push(sign, indent, it));
    for hunk in similar::group_diff_ops(align(&old, &new, deadline), CONTEXT) {
        if let Some(start @ 1..) = hunk.first().map(|step| step.new_range().start) {
            print(Sign::Context, &[&format!("@@ line {}", start + 1)])?;
        }
        for (tag, removed, added) in hunk.iter().map(DiffOp::as_tag_tuple) {
            if tag == DiffTag::Equal {
                print(Sign::Context, &new[added])?;
            } else {
                print(Sign::Removed, &old[removed])?;
                print(Sign::Added, &new[added])?;
            }
        }
    }
    Ok(())
}
