//! Example: reading a store without a server. Rebuilds the state from an exported log, and compares
//! its digest with the one in the export.
//!
//! ```sh
//! etcd log export DIR | cargo run --example replay
//! ```

use std::error::Error;
use std::io::{self, BufRead, Write};

use etcd_log::Recording;
use etcd_projections::{State, TreeEntry, WatchRing};

fn main() -> Result<(), Box<dyn Error>> {
    replay(io::stdin().lock(), &mut io::stdout().lock())
}

/// Reads an export and prints the resulting state. Separate from `main` for tests.
pub(crate) fn replay(export: impl BufRead, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let recording = Recording::read(export)?;
    // The batches determine the whole state, including all times.
    let mut state = State::new(WatchRing::DEFAULT_CAPACITY);
    for batch in &recording.batches {
        state.commit(batch);
    }
    for (key, node) in state.tree().entries() {
        match node {
            TreeEntry::File { value, deadline: None } => writeln!(out, "{key} = {value:?}")?,
            TreeEntry::File { value, deadline: Some(deadline) } => {
                writeln!(out, "{key} = {value:?} until {deadline}")?;
            }
            TreeEntry::Directory => writeln!(out, "{key}/")?,
        }
    }
    writeln!(out, "{} commands, digest {}", state.position().index.0, state.digest())?;
    // The last line of an export contains the digest of the final state.
    match recording.end.map(|end| end.digest) {
        None => writeln!(out, "no end marker: the export may be truncated")?,
        Some(None) => writeln!(out, "complete; the export contains no digest")?,
        Some(Some(digest)) if digest == state.digest() => {
            writeln!(out, "complete, with the expected digest")?;
        }
        Some(Some(digest)) => {
            return Err(format!("unexpected digest; the export says {digest}").into());
        }
    }
    Ok(())
}
