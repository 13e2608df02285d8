//! Runs golden scripts for the log: writing, damaging, closing and opening. Each write also goes to
//! an in-memory log, and the content of both is compared after each command.
//!
//! ```text
//! append TERM VALUE…       an entry for each value, each a batch with one set
//! blank TERM               vote TERM NODE [committed=true]
//! truncate SINCE           purge TERM INDEX           committed TERM INDEX
//! checkpoint N [all=M]     the last entry in the newest checkpoint, and in all of them
//! sealed N                 wait until there are N sealed files, and list them
//! segments N  retain WHAT  the size of segments and the retention policy after the next open
//! close  open              kill                       kill: close without a final write
//! state  entries [from=N] [to=N]   frames             the state and entries; the frames on disk
//! cut N  zero N            remove or zero the last N bytes of the newest segment
//! flip AT                  flip a bit of the byte AT in the newest segment
//! blank_segment N          add a segment of N zero bytes
//! copy NAME                copy the newest segment to another name
//! remove                   remove the newest segment
//! lose_high_water          remove the high-water mark, as after a power failure
//! flip_high_water AT       flip a bit of the byte AT in the high-water mark
//! long_high_water N        append N bytes to the high-water mark
//! foreign                  open the log as another machine
//! ```
//!
//! Each script is a test. Its first lines state what its output shows.
//!
//! ```text
//! cargo test -p etcd-log torn_tail
//! UPDATE_GOLDENFILES=1 cargo test -p etcd-log scripts
//! ```
//!
//! The second command updates the output of all scripts. Compare the changes with the statements in
//! the scripts.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::error::Error;
use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_log::{
    Batch, Command, Entry, Index, Installed, KeyPath, LogId, LogReader, LogStorage as _, LogTime,
    MemoryLog, NodeId, Payload, RaftIndex, Record, Retain, Term, Vote, Wal, WalOptions, Write,
};
use tempfile::TempDir;
use test_each_file::test_each_path;

use crate::scripts_are_tests;
use crate::support::timeout;

/// The timeout for waiting: longer than any operation takes on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

const NODE: NodeId = NodeId(0xa1);

test_each_path! { in "log/tests/scripts" as golden => run }

fn run(script: &Path) {
    timeout::begin();
    goldenscript::run(&mut Runner::new(), script).unwrap();
}

#[test]
fn all_scripts_are_tests() {
    scripts_are_tests::check(
        Path::new(env!("CARGO_MANIFEST_DIR")),
        "tests/scripts",
        "scripts::golden",
    );
}

#[derive(Debug, goldenscript::Command)]
enum Action {
    Append(u64, Vec<String>),
    Blank(u64),
    Vote {
        term: u64,
        node: u64,
        #[arg(key, optional)]
        committed: bool,
    },
    Truncate(u64),
    Purge(u64, u64),
    Install(u64, u64, u64),
    Committed(u64, u64),
    Checkpoint {
        newest: u64,
        #[arg(key, optional)]
        all: Option<u64>,
    },
    Sealed(usize),
    Segments(u32),
    Retain(Retain),
    Close,
    Open,
    Kill,
    State,
    Entries {
        #[arg(key, optional)]
        from: Option<u64>,
        #[arg(key, optional)]
        to: Option<u64>,
    },
    Frames,
    Cut(u64),
    Zero(u64),
    Flip(u64),
    BlankSegment(u64),
    Copy(String),
    LoseHighWater,
    FlipHighWater(u64),
    LongHighWater(usize),
    Remove,
    Foreign,
}

struct Runner {
    dir: TempDir,
    /// The number of the current directory. After a kill, the old process keeps the old one.
    generation: u32,
    segment_bytes: u32,
    retain: Retain,
    wal: Option<Wal>,
    memory_log: MemoryLog,
}

impl Runner {
    fn new() -> Self {
        let mut runner = Self {
            dir: TempDir::new().unwrap(),
            generation: 0,
            segment_bytes: 64 << 10,
            retain: Retain::Forever,
            wal: None,
            memory_log: MemoryLog::new(),
        };
        runner.open(NODE).unwrap();
        runner
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join(format!("wal{}", self.generation))
    }

    fn archive(&self) -> PathBuf {
        self.dir.path().join("archive")
    }

    fn open(&mut self, node: NodeId) -> Result<String, Box<dyn Error>> {
        let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
        let options = WalOptions {
            cache_bytes: 200,
            segment_bytes: self.segment_bytes,
            retain: self.retain,
            ..WalOptions::new(self.path(), self.archive(), node, on_fatal)
        };
        let (wal, recovered) = Wal::open(&options)?;
        if recovered.torn.is_some() {
            // The in-memory log drops the same entries. The script shows how many they were.
            let since = wal.state().last.map_or(RaftIndex(0), |last| last.index.next());
            self.memory_log.write(Write::Truncate { since }, Box::new(drop));
        }
        self.wal = Some(wal);
        let mut output = recovered.torn.map_or(String::new(), |torn| {
            mask(&format!("torn at byte {}, {} bytes: {}\n", torn.offset, torn.bytes, torn.what))
        });
        if recovered.unreadable_high_water.is_some() {
            output.push_str("the high-water mark cannot be read\n");
        }
        Ok(output)
    }

    /// Abandons the log like a killed process: the next one opens a copy of its files.
    fn kill(&mut self) {
        let from = self.path();
        self.generation += 1;
        let to = self.path();
        fs::create_dir(&to).unwrap();
        for file in fs::read_dir(from).unwrap() {
            let file = file.unwrap();
            // A thread of the log may have just renamed a released segment.
            match fs::copy(file.path(), to.join(file.file_name())) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                copied => drop(copied.unwrap()),
            }
        }
        self.wal = None;
    }

    fn write(&self, write: &Write) -> Result<String, Box<dyn Error>> {
        let wal = self.wal.as_ref().ok_or("the log is not open")?;
        wal.write_and_wait(write.clone(), WAIT_TIMEOUT)?;
        self.memory_log.write_and_wait(write.clone(), WAIT_TIMEOUT)?;
        Ok(String::new())
    }

    fn append(&self, payloads: Vec<Payload>, term: u64) -> Result<String, Box<dyn Error>> {
        let wal = self.wal.as_ref().ok_or("the log is not open")?;
        let next = wal.state().last.map_or(0, |last| last.index.0 + 1);
        let entries = payloads.into_iter().zip(next..).map(|(payload, index)| {
            let id = LogId { term: Term(term), node: NODE, index: RaftIndex(index) };
            Arc::new(Entry { id, payload })
        });
        self.write(&Write::Append(entries.collect()))
    }

    /// Returns the newest segment, and its length without trailing zeros.
    fn newest(&self) -> (PathBuf, u64) {
        let files = fs::read_dir(self.path()).unwrap().map(|file| file.unwrap().path());
        let number = |path: &Path| path.to_str()?.rsplit_once("wal-")?.1.parse::<u64>().ok();
        let mut segments: Vec<_> = files.filter(|path| number(path).is_some()).collect();
        segments.sort_by_key(|path| number(path));
        let newest = segments.pop().unwrap();
        let bytes = fs::read(&newest).unwrap();
        let length = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        (newest, length as u64)
    }

    fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
        OpenOptions::new().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
    }

    fn damage(&self, action: &Action) -> Result<String, Box<dyn Error>> {
        if self.wal.is_some() {
            return Err("close the log first".into());
        }
        let (newest, length) = self.newest();
        match action {
            Action::Cut(bytes) => {
                OpenOptions::new().write(true).open(&newest)?.set_len(length - bytes)?;
            }
            Action::Zero(bytes) => {
                Self::overwrite(&newest, length - bytes, &vec![0; usize::try_from(*bytes)?]);
            }
            Action::Flip(at) => {
                let byte = fs::read(&newest)?[usize::try_from(*at)?];
                Self::overwrite(&newest, *at, &[byte ^ 1]);
            }
            Action::Remove => fs::remove_file(&newest)?,
            Action::FlipHighWater(at) => {
                let path = self.path().join("witness");
                let byte = fs::read(&path)?[usize::try_from(*at)?];
                Self::overwrite(&path, *at, &[byte ^ 1]);
            }
            Action::LongHighWater(bytes) => {
                let path = self.path().join("witness");
                fs::write(&path, [fs::read(&path)?, vec![7; *bytes]].concat())?;
            }
            Action::LoseHighWater => fs::remove_file(self.path().join("witness"))?,
            Action::Copy(name) => drop(fs::copy(&newest, self.path().join(name))?),
            Action::BlankSegment(bytes) => {
                let next = 1 + self.last_commit();
                fs::write(
                    self.path().join(format!("wal-{next}")),
                    vec![0; usize::try_from(*bytes)?],
                )?;
            }
            other => return Err(format!("no damage: {other:?}").into()),
        }
        Ok(String::new())
    }

    fn last_commit(&self) -> u64 {
        let bytes = fs::read(self.newest().0).unwrap();
        // Commits are numbered from 1, and no payload in these scripts contains a zero byte.
        let starts = bytes.windows(9).filter(|window| window[0] == 1 && window[2..9] == [0; 7]);
        starts.map(|window| u64::from(window[1])).max().unwrap_or(0)
    }

    fn state(&self) -> Result<String, Box<dyn Error>> {
        let state = self.wal.as_ref().ok_or("the log is not open")?.state();
        let shown = |id: Option<LogId>| id.map_or("none".to_owned(), |id| id.to_string());
        let vote = state.vote.map_or("none".to_owned(), |vote| vote.to_string());
        let (purged, committed) = (shown(state.purged), shown(state.committed));
        Ok(format!(
            "vote {vote}, purged {purged}, committed {committed}, last {}\n",
            shown(state.last)
        ))
    }

    fn entries(&self, from: Option<u64>, to: Option<u64>) -> Result<String, Box<dyn Error>> {
        let reader = self.wal.as_ref().ok_or("the log is not open")?.reader();
        let from = from.map_or(reader.first(), RaftIndex);
        let to = RaftIndex(to.unwrap_or(u64::MAX));
        let entries: Result<Vec<_>, _> = reader.iter(from..to).collect();
        let shown = |entry: &Arc<Entry>| format!("{}{}", entry.id, value_of(entry));
        Ok(entries?.iter().map(shown).collect::<Vec<_>>().join("\n"))
    }

    /// Lists all frames on disk.
    fn frames(&self) -> Result<String, Box<dyn Error>> {
        let mut output = String::new();
        let (_, recovered) = LogReader::open(&self.path(), &self.archive(), &mut |visit| {
            let file = visit.path.file_name().unwrap().to_str().unwrap();
            let record = match visit.record {
                Record::Base(base) => {
                    format!("base {} last {:?}", base.index, base.last.map(|id| id.to_string()))
                }
                Record::Entry(entry) => format!("entry {}{}", entry.id, value_of(entry)),
                Record::Vote(vote) => format!("vote {vote}"),
                Record::Truncate(truncation) => format!("truncate since {}", truncation.since),
                Record::Purge { upto } => format!("purge up to {upto}"),
                Record::Committed { upto } => format!("committed up to {upto}"),
                Record::Forgotten { upto } => format!("forgotten up to {upto}"),
                Record::Install(Installed { upto, index }) => {
                    format!("install up to {upto}, command {index}")
                }
                Record::Backfilled { upto } => format!("backfilled up to {upto}"),
            };
            writeln!(output, "{file}:{} {record}", visit.offset).unwrap();
        })?;
        if let Some(torn) = recovered.torn {
            writeln!(output, "torn at byte {}", torn.offset)?;
        }
        Ok(output)
    }

    /// Waits until there are this many sealed files, and returns their names.
    fn sealed(&self, files: usize) -> String {
        let begun = Instant::now();
        loop {
            let names = fs::read_dir(self.archive()).unwrap().map(|file| file.unwrap().file_name());
            let names = names.map(|name| name.into_string().unwrap());
            let mut names: Vec<_> = names.filter(|name| name.ends_with(".sealed")).collect();
            names.sort();
            if names.len() == files {
                return names.join("\n").replace("0000000000000000", "…");
            }
            assert!(begun.elapsed() < WAIT_TIMEOUT, "not {files} files, but {names:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn compare_with_memory_log(&self) {
        let Some(wal) = &self.wal else { return };
        let (state, expected) = (wal.state(), self.memory_log.state());
        assert_eq!(
            (state.vote, state.last, state.purged),
            (expected.vote, expected.last, expected.purged)
        );
        let all = state.first..RaftIndex(u64::MAX);
        let entries: Result<Vec<_>, _> = wal.reader().iter(all.clone()).collect();
        assert_eq!(entries.unwrap(), self.memory_log.entries(all, usize::MAX).unwrap());
    }
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let output = match action {
            Action::Append(term, values) => {
                self.append(values.iter().map(|value| batch(value)).collect(), *term)
            }
            Action::Blank(term) => self.append(vec![Payload::Blank], *term),
            Action::Vote { term, node, committed } => {
                let (term, node, committed) = (Term(*term), NodeId(*node), *committed);
                self.write(&Write::Vote(Vote { term, node, committed }))
            }
            Action::Truncate(since) => self.write(&Write::Truncate { since: RaftIndex(*since) }),
            Action::Purge(term, index) => self.write(&Write::Purge { upto: id(*term, *index) }),
            Action::Install(term, index, command) => {
                let (upto, index) = (id(*term, *index), Index(*command));
                self.write(&Write::Install { upto, index })
            }
            Action::Committed(term, index) => {
                self.wal.as_ref().ok_or("the log is not open")?.note_committed(id(*term, *index));
                self.memory_log.note_committed(id(*term, *index));
                Ok(String::new())
            }
            Action::Checkpoint { newest, all } => {
                let wal = self.wal.as_ref().ok_or("the log is not open")?;
                wal.note_checkpoints(Some(RaftIndex(*newest)), all.map(RaftIndex));
                Ok(String::new())
            }
            Action::Sealed(files) => Ok(self.sealed(*files)),
            Action::Segments(bytes) => {
                self.segment_bytes = *bytes;
                Ok(String::new())
            }
            Action::Retain(retain) => {
                self.retain = *retain;
                Ok(String::new())
            }
            Action::Close => {
                if let Some(wal) = self.wal.take() {
                    wal.close()?;
                }
                Ok(String::new())
            }
            Action::Kill => {
                self.kill();
                Ok(String::new())
            }
            // Many scripts test errors of `open`, so these are part of the output.
            Action::Open => Ok(self.open(NODE).unwrap_or_else(|error| self.shown(&*error))),
            Action::Foreign => {
                Ok(self.open(NodeId(0xb2)).unwrap_or_else(|error| self.shown(&*error)))
            }
            Action::State => self.state(),
            Action::Entries { from, to } => self.entries(*from, *to),
            Action::Frames => self.frames(),
            damage => self.damage(damage),
        }?;
        self.compare_with_memory_log();
        Ok(output)
    }
}

impl Runner {
    fn shown(&self, error: &dyn Error) -> String {
        let path = format!("{}/", self.path().display());
        let text = format!("{error}\n").replace(&path, "");
        mask(&text.replace(&*self.path().to_string_lossy(), "the log"))
    }
}

/// Masks checksums, which depend on the random salt of a segment.
fn mask(text: &str) -> String {
    let is_checksum =
        |word: &str| word.len() == 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let words = text.split_inclusive(|character: char| !character.is_alphanumeric());
    words
        .map(|word| match word.strip_suffix(|character: char| !character.is_alphanumeric()) {
            Some(bare) if is_checksum(bare) => format!("{}{}", "x".repeat(8), &word[8..]),
            _ => word.to_owned(),
        })
        .collect()
}

fn id(term: u64, index: u64) -> LogId {
    LogId { term: Term(term), node: NODE, index: RaftIndex(index) }
}

fn batch(value: &str) -> Payload {
    let key = KeyPath::clean("/k").unwrap();
    let commands = vec![Command::Set { key, value: Arc::from(value), ttl: None }];
    Payload::Batch(Arc::new(Batch::new(LogTime(0), commands)))
}

fn value_of(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Batch(batch) => match &batch.commands[0] {
            Command::Set { value, .. } => format!(" {value}"),
            other => format!(" {other:?}"),
        },
        Payload::Blank => " blank".to_owned(),
        Payload::Membership(_) => " membership".to_owned(),
    }
}
