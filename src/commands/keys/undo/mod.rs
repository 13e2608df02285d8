//! `etcd undo`: shows a plan, asks, and applies it (`undo`).
//!
//! On a mirror, it keeps the plan in a `spool`, checks the `destination`, and gives it to the `writer`.

mod command;
mod destination;
mod dialogue;
mod request;
mod spool;
mod stayed;
mod writer;

use std::fmt;
use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_follow::Response;
use etcd_machine::operations::HazardCounts;
use serde::Deserialize;

use super::error::KeyError;
use crate::log::{DiffQuery, write_net_change};
use crate::shared::printable_json::write_json_lines;

pub(crate) use command::{Consent, UndoCommand};
pub(crate) use destination::WriteTo;

/// The response to an undo.
#[derive(Debug, Deserialize)]
struct UndoOutcome {
    index: u64,
    changed: usize,
}

/// A key with a conflict.
#[derive(Debug, Deserialize)]
struct LeftAlone {
    key: String,
    /// The reason: a word such as `changed`.
    conflict: String,
    index: Option<u64>,
    by: Option<String>,
    hazard: Option<String>,
    reason: Option<String>,
}

impl fmt::Display for LeftAlone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = self.reason.as_ref().unwrap_or(&self.conflict);
        write!(f, "! {} is left alone: {}", Printable(&self.key), Printable(reason))?;
        self.hazard.iter().try_for_each(|name| write!(f, " (--include {})", Printable(name)))?;
        self.by.iter().try_for_each(|user| write!(f, " by {}", Printable(user)))?;
        self.index.iter().try_for_each(|index| write!(f, " in command {index}"))
    }
}

/// Prints a change or a conflict.
fn show_line(line: &[u8], shown: &DiffQuery, out: &mut dyn Write) -> Result<(), KeyError> {
    match serde_json::from_slice::<LeftAlone>(line) {
        Ok(_) if shown.json => write_json_lines(out, line)?,
        Ok(conflict) => writeln!(out, "{conflict}")?,
        Err(_) => write_net_change(line, shown, out)?,
    }
    Ok(())
}

fn hazards_of(response: &Response) -> HazardCounts {
    let counts = response.header("x-etcd-hazards").split(',').filter_map(|it| it.split_once('='));
    counts.filter_map(|(name, count)| name.parse().ok().zip(count.parse().ok())).collect()
}

fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}
