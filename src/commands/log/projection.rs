//! Prints a replayed state: as an overview, or one of its projections in full.

use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_log::{KeyPath, LogTime};
use etcd_projections::{KeyTree, State, TreeEntry};
use etcd_server::api::v1::json;
use etcd_storage::events::Origin;
use serde::Serialize;

use super::ToolError;
use super::style::OutputStyle;
use super::text;
use crate::shared::printable_json::{write_json, write_json_lines};

/// A projection of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Projection {
    /// The keys and their values.
    Tree,
    /// The latest events, oldest first.
    Ring,
    /// The deadlines, earliest first.
    Expiry,
}

/// An entry of the expiry index, as JSON.
#[derive(Serialize)]
struct Deadline<'a> {
    key: &'a str,
    expiration: LogTime,
}

impl Projection {
    /// Writes the projection of a state for people.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub(crate) fn write_text(
        self,
        state: &State,
        style: OutputStyle,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        match self {
            Self::Tree => print_tree(state.tree(), out),
            Self::Ring => {
                print_span_of_ring(state, out)?;
                for event in state.ring().events() {
                    text::write_event(out, event, &Origin::default(), style)?;
                }
                Ok(())
            }
            Self::Expiry => print_deadlines(state, out),
        }
    }

    /// Writes the projection of a state as lines of JSON. Keys and events look as in the API.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub(crate) fn write_json(self, state: &State, out: &mut dyn Write) -> Result<(), ToolError> {
        match self {
            Self::Tree => {
                let position = state.position();
                for (key, node) in state.tree().files_below(&KeyPath::top()) {
                    let line = json::listed_node(key, node, position.index, position.time);
                    write_json_lines(out, &line)?;
                }
            }
            Self::Ring => {
                for event in state.ring().events() {
                    write_json_lines(out, &json::streamed_event(event))?;
                }
            }
            Self::Expiry => {
                for (expiration, key) in state.expiry().iter() {
                    write_json(out, &Deadline { key: key.as_str(), expiration })?;
                }
            }
        }
        Ok(())
    }
}

/// Prints a state: its tree, the span of its ring, its deadlines and its digest.
///
/// # Errors
///
/// If the output cannot be written.
pub(crate) fn print(state: &State, out: &mut dyn Write) -> Result<(), ToolError> {
    print_tree(state.tree(), out)?;
    print_span_of_ring(state, out)?;
    print_deadlines(state, out)?;

    let position = state.position();
    writeln!(out, "index: {}", position.index.0)?;
    writeln!(out, "event: {}", position.event.0)?;
    writeln!(out, "time: {}", position.time)?;
    writeln!(out, "digest: {}", state.digest())?;
    Ok(())
}

fn print_tree(tree: &KeyTree, out: &mut dyn Write) -> Result<(), ToolError> {
    writeln!(out, "tree: {} keys and directories", tree.len())?;
    print_below(tree, &KeyPath::top(), out)
}

/// Prints a subtree, each directory before its children.
fn print_below(tree: &KeyTree, directory: &KeyPath, out: &mut dyn Write) -> Result<(), ToolError> {
    for (key, node) in tree.entries_in(directory) {
        let shown = Printable(&key);
        match node {
            TreeEntry::File { value, deadline: None } => writeln!(out, "  {shown} = {value:?}")?,
            TreeEntry::File { value, deadline: Some(deadline) } => {
                writeln!(out, "  {shown} = {value:?} until {deadline}")?;
            }
            TreeEntry::Directory => {
                if !key.is_root() {
                    writeln!(out, "  {shown}/")?;
                }
                print_below(tree, &key, out)?;
            }
        }
    }
    Ok(())
}

fn print_span_of_ring(state: &State, out: &mut dyn Write) -> Result<(), ToolError> {
    match (state.ring().oldest(), state.ring().newest()) {
        (Some(first), Some(last)) => writeln!(
            out,
            "ring: events {} to {}, index {} to {}",
            first.number.0, last.number.0, first.index.0, last.index.0
        )?,
        _ => writeln!(out, "ring: empty")?,
    }
    Ok(())
}

fn print_deadlines(state: &State, out: &mut dyn Write) -> Result<(), ToolError> {
    writeln!(out, "deadlines: {}", state.expiry().len())?;
    for (deadline, key) in state.expiry().iter() {
        writeln!(out, "  {deadline} {}", Printable(key))?;
    }
    Ok(())
}
