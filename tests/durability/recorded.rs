//! Recorded logs: at several indices, every projection must equal the one at the time of the
//! recording. A difference means that the log is interpreted differently.
//!
//! ```text
//! load NAME          read tests/recorded/NAME.jsonl; the ring holds 20 events here
//! at INDEX           print the state after this command
//! digest INDEX…      print only the digests
//! end                print the final state, with the ticks after the last command
//! ```
//!
//! Each script is a test. Its first lines say what its output proves.
//!
//! ```text
//! cargo test --test processes recorded::scripts::locks
//! UPDATE_GOLDENFILES=1 cargo test --test processes recorded
//! ```
//!
//! The second command records all scripts again. Check each difference against the claims of its
//! script.

use std::error::Error;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use etcd_log::recording::first_state::write_state;
use etcd_log::{Batch, RecordedBatch, RecordingReader};
use etcd_projections::{State, TreeEntry};
use test_each_file::test_each_path;

use crate::support::{scripts_are_tests, timeout};

const RING: usize = 20;

fn directory(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name)
}

fn files(name: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory(name)).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn load(path: &Path) -> Result<Vec<Batch>, Box<dyn Error>> {
    Ok(RecordedBatch::read_all(BufReader::new(File::open(path)?))?)
}

/// Replays up to a command, which may be in the middle of a batch.
fn replay(batches: &[Batch], to: u64) -> State {
    let mut state = State::new(RING);
    for batch in batches {
        let index = state.position().index.0;
        if index >= to {
            break;
        }
        state.commit(&batch.first(usize::try_from(to - index).unwrap_or(usize::MAX)));
    }
    state
}

test_each_path! { in "tests/scripts/recorded" as scripts => run }

fn run(script: &Path) {
    timeout::begin();
    goldenscript::run(&mut Runner::default(), script).unwrap();
}

#[test]
fn all_scripts_are_tests() {
    scripts_are_tests::check(
        Path::new(env!("CARGO_MANIFEST_DIR")),
        "tests/scripts/recorded",
        "durability::recorded::scripts",
    );
}

/// A replay from a checkpoint after any batch leads to the same state as a replay of the whole log.
#[test]
fn replay_from_any_checkpoint_leads_to_the_same_state() {
    let recordings = files("recorded");
    assert!(!recordings.is_empty());
    for recording in recordings {
        let batches = load(&recording).unwrap();
        assert!(!batches.is_empty(), "{}: no batch", recording.display());
        let whole = describe(&replay(&batches, u64::MAX)).unwrap();
        for at in 0..batches.len() {
            let mut state = State::new(RING);
            batches[..at].iter().for_each(|batch| drop(state.commit(batch)));
            let items: Vec<_> = state.checkpoint_items().collect();
            let mut state = State::from_checkpoint(&state.snapshot_header(), items, RING).unwrap();
            batches[at..].iter().for_each(|batch| drop(state.commit(batch)));
            assert_eq!(describe(&state).unwrap(), whole, "checkpoint after batch {at}");
        }
    }
}

/// A first state lacks nothing that the commands of any log format depend on.
#[test]
fn replay_from_a_first_state_before_any_command_leads_to_the_same_digest() {
    for recording in files("recorded") {
        let batches = load(&recording).unwrap();
        let whole = replay(&batches, u64::MAX);
        let single = |batch: &Batch| -> Vec<_> {
            (0..batch.commands.len().max(1)).map(|at| batch.part(at, 1)).collect()
        };

        let mut state = State::new(RING);
        for batch in batches.iter().flat_map(single) {
            state = through_first_state(&state);
            state.commit(&batch);
        }
        assert_eq!(state.bookmark(), whole.bookmark(), "{}", recording.display());
        assert!(state.tree().entries().eq(whole.tree().entries()), "{}", recording.display());
    }
}

fn through_first_state(state: &State) -> State {
    let mut lines =
        format!("{{\"part\":{{\"from\":{}}}}}\n", state.position().index.0 + 1).into_bytes();
    write_state(&mut lines, state.first_state_header(), &mut state.first_state_items()).unwrap();
    let first = RecordingReader::new(&lines[..]).first_state().unwrap().unwrap();
    State::from_first_state(first, RING).unwrap()
}

#[derive(Debug, goldenscript::Command)]
enum Action {
    Load(String),
    At(u64),
    Digest(Vec<u64>),
    End,
}

#[derive(Default)]
struct Runner {
    batches: Vec<Batch>,
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        match action {
            Action::Load(name) => {
                self.batches = load(&directory("recorded").join(format!("{name}.jsonl")))?;
                Ok(String::new())
            }
            Action::At(index) => describe(&replay(&self.batches, *index)),
            Action::End => describe(&replay(&self.batches, u64::MAX)),
            Action::Digest(indices) => {
                let digest = |index: &u64| replay(&self.batches, *index).digest();
                let lines: Vec<_> =
                    indices.iter().map(|index| format!("#{index} {}", digest(index))).collect();
                Ok(lines.join("\n"))
            }
        }
    }
}

fn describe(state: &State) -> Result<String, Box<dyn Error>> {
    let mut out = String::new();
    for (key, node) in state.tree().entries() {
        match node {
            TreeEntry::File { value, .. } => writeln!(out, "tree {key} = {value}")?,
            TreeEntry::Directory => writeln!(out, "tree {key}/")?,
        }
    }
    if let (Some(first), Some(last)) = (state.ring().oldest(), state.ring().newest()) {
        writeln!(out, "ring {} {} to {} {}", first.number, first.index, last.number, last.index)?;
    }
    for (deadline, key) in state.expiry().iter() {
        writeln!(out, "deadline {deadline} {key}")?;
    }
    for machine in state.machines().iter() {
        writeln!(out, "machine {} {} {}", machine.name, machine.peer_url, machine.client_url)?;
    }
    for first in state.requests().records() {
        let (id, changed) = (&first.request.id, first.changed);
        writeln!(out, "request {id} by {}, changed {changed}", first.index)?;
    }
    let position = state.position();
    writeln!(out, "position {} {} {}", position.index, position.event, position.time)?;
    writeln!(out, "digest {}", state.digest())?;
    Ok(out)
}
