//! The crash matrix: simulates a crash after every disk operation of the log, with every possible
//! effect on unsynced data.
//!
//! After each crash, the log must open, and contain all acknowledged writes and at most the one
//! that was in progress. Its vote is the last acknowledged one, or the one in progress. It must
//! accept further writes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;

use crate::archive::retention::Retain;
use crate::disk::Disk as _;
use crate::storage::{LogStorage as _, Write};
use crate::testing::crash_image::{Crash, Image};
use crate::testing::fixtures::{self, NODE};
use crate::testing::simulated_disk::{DiskOp, RecordingDisk};
use crate::types::{Entry, RaftIndex, Term, Vote};
use crate::wal::Wal;
use crate::wal::options::WalOptions;

/// Small, so that the workload fills many segments.
const SEGMENT_BYTES: u32 = 2048;

/// Small, so that retention deletes sealed files.
const RETAIN: Retain = Retain::Bytes(2000);

/// The expected content of the log after an acknowledged write.
#[derive(Clone, Debug, Default)]
struct Model {
    entries: Vec<Arc<Entry>>,
    vote: Option<Vote>,
    /// The number of entries at the beginning that retention may have deleted.
    droppable: u64,
}

impl Model {
    fn apply(&mut self, write: &Write) {
        match write {
            Write::Append(entries) => self.entries.extend(entries.iter().cloned()),
            Write::Vote(vote) => self.vote = Some(*vote),
            Write::Truncate { since } => {
                self.entries.truncate(usize::try_from(since.0).unwrap());
            }
            Write::Purge { .. }
            | Write::Install { .. }
            | Write::Backfill { .. }
            | Write::Forget { .. } => {}
        }
    }
}

/// A log in use on a recording disk.
struct Workload {
    dir: TempDir,
    disk: Arc<RecordingDisk>,
    wal: Wal,
    /// The expected content after each acknowledgement. The first is empty.
    models: Vec<Model>,
    term: u64,
}

fn options(dir: &Path) -> WalOptions {
    WalOptions { retain: RETAIN, ..fixtures::options(dir, SEGMENT_BYTES) }
}

fn dirs(dir: &Path) -> [PathBuf; 3] {
    ["wal", "archive", "checkpoints"].map(|name| dir.join(name))
}

/// Creates a temporary directory, in memory if possible.
fn scratch() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap()
}

impl Workload {
    fn new() -> Self {
        let dir = scratch();
        fs::create_dir(dir.path().join("checkpoints")).unwrap();
        let disk = Arc::new(RecordingDisk::default());
        let (wal, _) = Wal::open_on(&disk, &options(dir.path())).unwrap();
        Self { dir, disk, wal, models: vec![Model::default()], term: 1 }
    }

    fn write(&mut self, write: Write) {
        let mut model = self.models.last().unwrap().clone();
        model.apply(&write);
        self.models.push(model);
        fixtures::write(&self.wal, write).unwrap();
        self.disk.acknowledge(self.models.len() - 1);
    }

    fn vote(&mut self) {
        self.term += 1;
        let term = Term(self.term);
        self.write(Write::Vote(Vote { term, node: NODE, committed: false }));
    }

    /// Appends entries, each in its own commit.
    fn append(&mut self, count: u64) {
        for _ in 0..count {
            let index = self.models.last().unwrap().entries.len() as u64;
            self.write(Write::Append(vec![entry(index, self.term)]));
        }
    }

    /// Replaces the last entries, as after a conflict with another leader.
    fn conflict(&mut self, count: u64) {
        let length = self.models.last().unwrap().entries.len() as u64;
        self.vote();
        self.write(Write::Truncate { since: RaftIndex(length - count) });
    }

    /// Writes a checkpoint of all entries, and waits until the archiver has sealed and deleted what
    /// it can.
    fn checkpoint(&mut self) {
        let last = self.models.last().unwrap().entries.last().unwrap().id;
        self.wal.note_committed(last);
        // This commit stores the commit index, and begins a new segment if the last one is full.
        self.write(Write::Purge { upto: last });
        let dir = self.dir.path().join("checkpoints");
        let (draft, path) =
            (dir.join("draft.tmp"), dir.join(format!("{}.checkpoint", last.index.0)));
        let mut file = self.disk.create(&draft).unwrap();
        file.write_at(b"a checkpoint", 0).unwrap();
        file.sync().unwrap();
        self.disk.rename(&draft, &path).unwrap();
        self.disk.sync_dir(&dir).unwrap();
        // Retention may delete all entries in the checkpoint.
        let model = self.models.last_mut().unwrap();
        model.droppable = last.index.0 + 1;
        self.wal.note_checkpoints(Some(last.index), Some(last.index));
        self.settle();
    }

    /// Redacts all entries, file by file, and wipes the segments. Returns the number of files.
    fn erase(&mut self) -> usize {
        let redact = |entry: &Entry| fixtures::entry(entry.id.index.0, entry.id.term.0, "erased");
        let mut model = self.models.last().unwrap().clone();
        let last = model.entries.last().unwrap().id;
        self.wal.note_committed(last);
        self.wal.end_segment().unwrap();
        let (mut rest, mut files) = (self.wal.first()..last.index.next(), 0);
        while !rest.is_empty() {
            let replace = |entry: &Entry, _| Some(Entry::clone(&redact(entry)));
            rest.end = self.wal.rewrite_last(rest.clone(), &replace).unwrap();
            for entry in model.entries.iter_mut().filter(|entry| entry.id.index >= rest.end) {
                *entry = redact(entry);
            }
            self.models.push(model.clone());
            self.disk.acknowledge(self.models.len() - 1);
            files += 1;
        }
        self.wal.allow_sealing(last.index);
        fixtures::eventually("the segments are wiped", || self.wal.wipe().unwrap());
        files
    }

    /// Waits until there is nothing left to seal, delete or release.
    fn settle(&self) {
        let dir = self.dir.path().join("wal");
        let is_settled = || {
            let Some(released) = self.wal.released() else { return false };
            let names = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().file_name());
            let numbers =
                names.filter_map(|name| name.to_str()?.strip_prefix("wal-")?.parse().ok());
            let mut numbers: Vec<u64> = numbers.collect();
            numbers.retain(|number| *number <= released);
            numbers.is_empty() && self.wal.reader().archived().1 <= 2000
        };
        fixtures::eventually("all is settled", is_settled);
        self.disk.observe(&dir);
    }
}

fn entry(index: u64, term: u64) -> Arc<Entry> {
    fixtures::entry(index, term, &format!("{index} of {term} {}", "v".repeat(100)))
}

/// All operations of a log: votes, entries over several segments, conflicts, checkpoints, sealing,
/// reuse of segments, and retention.
fn workload() -> Workload {
    let mut work = Workload::new();
    work.vote();
    work.append(9);
    work.conflict(3);
    work.append(8);
    work.checkpoint();
    work.append(14);
    work.conflict(2);
    work.append(3);
    work.checkpoint();
    work.append(20);
    work.checkpoint();
    work.append(2);
    work
}

/// Opens the log after a crash, and compares it with the acknowledged state.
fn check(found: &BTreeMap<PathBuf, Vec<u8>>, root: &Path, models: &[Model]) -> Result<(), String> {
    let dir = scratch();
    for path in dirs(dir.path()) {
        fs::create_dir(path).unwrap();
    }
    for (path, content) in found {
        fs::write(dir.path().join(path.strip_prefix(root).unwrap()), content).unwrap();
    }
    let mut next = compare(dir.path(), models)?;
    // The log accepts further writes, and keeps them.
    for _ in 0..2 {
        let (wal, _) = Wal::open(&options(dir.path())).map_err(|error| error.to_string())?;
        let added = entry(next.entries.len() as u64, 1000);
        next.apply(&Write::Append(vec![Arc::clone(&added)]));
        fixtures::write(&wal, Write::Append(vec![added])).map_err(|error| error.to_string())?;
        wal.close().map_err(|error| error.to_string())?;
        next = compare(dir.path(), &[next])?;
    }
    Ok(())
}

/// Returns the model that the log is equal to.
fn compare(dir: &Path, models: &[Model]) -> Result<Model, String> {
    let (wal, _) = Wal::open(&options(dir)).map_err(|error| error.to_string())?;
    let (state, first) = (wal.state(), wal.first());
    let read = wal.reader().iter(first..RaftIndex(u64::MAX)).collect::<Result<Vec<_>, _>>();
    let read = read.map_err(|error| error.to_string())?;
    wal.close().map_err(|error| error.to_string())?;
    let agrees = |model: &&Model| {
        state.vote == model.vote
            && first.0 <= model.droppable
            && model.entries.get(usize::try_from(first.0).unwrap()..) == Some(&read)
    };
    models.iter().find(agrees).cloned().ok_or_else(|| {
        let expected: Vec<_> =
            models.iter().map(|model| (model.entries.len(), model.vote)).collect();
        format!("vote {:?}, {} entries from {first}; expected {expected:?}", state.vote, read.len())
    })
}

const CRASHES: [Crash; 10] = [
    Crash::KeepsAll,
    Crash::LosesAll,
    Crash::LosesData,
    Crash::LosesNames,
    Crash::TearsTails,
    Crash::TearsHeaders,
    Crash::KeepsSome(1),
    Crash::KeepsSome(2),
    Crash::KeepsSome(3),
    Crash::KeepsSome(4),
];

/// Simulates a crash of every kind after every operation, and checks the result. Returns the number
/// of distinct disk states.
fn crash_everywhere(mut image: Image, steps: &[DiskOp], root: &Path, models: &[Model]) -> usize {
    let mut seen = BTreeSet::new();
    let mut acknowledged = 0;
    for (at, step) in steps.iter().enumerate() {
        image.apply(step);
        if let DiskOp::Acknowledged(number) = step {
            acknowledged = *number;
        }
        for crash in CRASHES {
            let found = image.after(crash);
            if !seen.insert((acknowledged, found.clone())) {
                continue;
            }
            let possible = &models[acknowledged..models.len().min(acknowledged + 2)];
            if let Err(what) = check(&found, root, possible) {
                let files: Vec<_> = found.keys().map(|path| path.file_name().unwrap()).collect();
                panic!("{crash:?} after step {at}, {}: {what}\n{files:?}", shown(step));
            }
        }
    }
    seen.len()
}

fn shown(step: &DiskOp) -> String {
    match step {
        DiskOp::Write(path, offset, bytes) => {
            format!("Write({}, {offset}, {} bytes)", path.display(), bytes.len())
        }
        other => format!("{other:?}"),
    }
}

#[test]
#[ignore = "simulations: slow"]
fn crash_at_any_step_loses_no_acknowledged_write() {
    let work = workload();
    let steps = work.disk.steps();
    let count = |is_match: fn(&DiskOp) -> bool| steps.iter().filter(|step| is_match(step)).count();
    // The workload must include these operations for the matrix to cover them.
    let reused = |step: &DiskOp| matches!(step, DiskOp::Rename(from, _) if from.to_string_lossy().ends_with("-cp"));
    assert!(steps.iter().any(reused), "no segment was used again");
    assert!(count(|step| matches!(step, DiskOp::Remove(_))) > 0, "nothing was dropped");
    assert!(count(|step| matches!(step, DiskOp::SetLen(..))) > 0, "no space was released");
    assert!(count(|step| matches!(step, DiskOp::Acknowledged(_))) > 60);
    let found = crash_everywhere(Image::default(), &steps, work.dir.path(), &work.models);
    assert!(found > 500, "{found} disks");
}

/// Each file has all its original entries or none, and no original follows a redacted one.
#[test]
#[ignore = "simulations: slow"]
fn crash_during_an_erasure_loses_nothing_else() {
    let mut work = Workload::new();
    work.vote();
    work.append(12);
    work.checkpoint();
    work.append(5);
    work.conflict(2);
    assert!(work.erase() > 1, "no sealed file was replaced");
    let mut image = Image::default();
    work.disk.steps().iter().for_each(|step| image.apply(step));
    for (path, content) in image.after(Crash::LosesAll) {
        assert!(!content.windows(8).any(|it| it == b"vvvvvvvv"), "{}", path.display());
    }
    work.wal.trim(RaftIndex(3)).unwrap();
    assert_eq!(work.wal.first(), RaftIndex(4));
    // The wiped segments are used again.
    work.append(14);
    crash_everywhere(Image::default(), &work.disk.steps(), work.dir.path(), &work.models);
}

/// Opening a log repairs it, and may be interrupted by a crash itself.
#[test]
fn crash_while_opening_loses_no_acknowledged_write() {
    let work = workload();
    let steps = work.disk.steps();
    let mut image = Image::default();
    let mut acknowledged = 0;
    for (at, step) in steps.iter().enumerate() {
        image.apply(step);
        if let DiskOp::Acknowledged(number) = step {
            acknowledged = *number;
        }
        if at % 11 != 0 {
            continue;
        }
        let possible = &work.models[acknowledged..work.models.len().min(acknowledged + 2)];
        for crash in [Crash::TearsTails, Crash::KeepsSome(5)] {
            open_and_crash(&image.after(crash), work.dir.path(), possible);
        }
    }
    assert!(acknowledged > 0, "no write was acknowledged");
}

fn open_and_crash(found: &BTreeMap<PathBuf, Vec<u8>>, root: &Path, possible: &[Model]) {
    let dir = scratch();
    for path in dirs(dir.path()) {
        fs::create_dir(path).unwrap();
    }
    for (path, content) in found {
        fs::write(dir.path().join(path.strip_prefix(root).unwrap()), content).unwrap();
    }
    let all = dirs(dir.path());
    let image = Image::of(&[&all[0], &all[1], &all[2]]);
    let disk = Arc::new(RecordingDisk::default());
    let (wal, _) = Wal::open_on(&disk, &options(dir.path())).unwrap();
    wal.close().unwrap();
    // Opening decides which of the possible states it is, but nothing is acknowledged.
    crash_everywhere(image, &disk.steps(), dir.path(), possible);
}

/// Verifies the simulation itself: without a crash, the simulated disk is equal to the real one.
#[test]
fn simulated_disk_has_the_contents_of_the_real_one() {
    let work = workload();
    // okaywal may release segments until the log is closed.
    work.wal.close().unwrap();
    work.disk.observe(&work.dir.path().join("wal"));
    let steps = work.disk.steps();
    let mut image = Image::default();
    for step in &steps {
        image.apply(step);
    }
    let real: BTreeMap<_, _> = dirs(work.dir.path())
        .iter()
        .flat_map(|dir| fs::read_dir(dir).unwrap())
        .map(|file| file.unwrap().path())
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect();
    assert!(!real.is_empty(), "the log has no file");
    let simulated = image.after(Crash::KeepsAll);
    assert_eq!(real.keys().collect::<Vec<_>>(), simulated.keys().collect::<Vec<_>>());
    for (path, content) in &real {
        assert!(simulated[path] == *content, "{}", path.display());
    }
}
