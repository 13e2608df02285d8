//! Creates a data directory with a long log, without starting a machine: imports a log of one
//! command, and appends the other commands.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, mpsc};

use etcd_log::{
    Batch, Command as LogCommand, Entry, Index, KeyPath, LogId, LogStorage as _, LogTime, Payload,
    RaftIndex, RecordedBatch, Term, Wal, WalOptions, Write,
};
use etcd_storage::directory::data_dir::DataDir;

use crate::support::{command, program, random};

/// The number of commands in a batch.
const BATCH: u64 = 256;

/// The number of batches in an append, which is synced once.
const BATCHES_PER_APPEND: u64 = 64;

/// A log to generate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GeneratedLog {
    /// The approximate number of commands, in whole batches.
    pub(crate) commands: u64,
    /// The number of keys. The first commands set each key once, in order; the others set random
    /// keys.
    pub(crate) keys: u64,
}

impl GeneratedLog {
    /// A key that is set ten times.
    pub(crate) const RARE_KEY: &'static str = "/rare/key";

    /// Creates a data directory with this log.
    pub(crate) fn create(self, dir: &Path) {
        import_one(dir);
        let (wal, archive, node) = {
            let data = DataDir::open_read_only(dir).unwrap();
            (data.wal(), data.archive(), data.identity().unwrap().unwrap().node)
        };
        let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
        let options =
            WalOptions { cache_bytes: 0, ..WalOptions::new(wal, archive, node, on_fatal) };
        let (wal, _) = Wal::open(&options).unwrap();
        let first = wal.reader().state().last.unwrap().index.0 + 1;
        let (sender, results) = mpsc::channel();
        let batches = self.commands / BATCH;
        for chunk in 0..batches.div_ceil(BATCHES_PER_APPEND) {
            let start = chunk * BATCHES_PER_APPEND;
            let end = batches.min(start + BATCHES_PER_APPEND);
            let entries = (start..end).map(|number| {
                let commands = number * BATCH..(number + 1) * BATCH;
                let commands = commands.map(|number| self.command(number)).collect();
                let payload = Payload::Batch(Arc::new(Batch::new(LogTime(number + 2), commands)));
                let index = RaftIndex(first + number);
                Arc::new(Entry { id: LogId { term: Term(1), node, index }, payload })
            });
            let sender = sender.clone();
            let append = Write::Append(entries.collect());
            wal.write(append, Box::new(move |result| sender.send(result).unwrap()));
            results.recv().unwrap().unwrap();
        }
        wal.note_committed(wal.reader().state().last.unwrap());
        wal.close().unwrap();
    }

    /// Returns the key that a command sets.
    fn key(self, number: u64) -> String {
        if number % (self.commands / 10) == self.commands / 20 {
            return Self::RARE_KEY.to_owned();
        }
        let number = if number < self.keys { number } else { random(number) % self.keys };
        format!("/tree/key-{number}")
    }

    fn command(self, number: u64) -> LogCommand {
        let key = KeyPath::clean(&self.key(number)).unwrap();
        let (first, second) = (random(number ^ 1 << 40), random(number ^ 2 << 40));
        let value = format!("{first:016x}-{second:016x}-{number:030}");
        LogCommand::Set { key, value: Arc::from(value), ttl: None }
    }
}

/// Creates a data directory with a single command in its log.
fn import_one(dir: &Path) {
    let recorded = dir.with_extension("jsonl");
    let set =
        LogCommand::Set { key: KeyPath::clean("/first").unwrap(), value: "".into(), ttl: None };
    let batch = RecordedBatch::new(Index(1), &Batch::new(LogTime(1), vec![set]));
    let mut out = std::fs::File::create(&recorded).unwrap();
    serde_json::to_writer(&mut out, &batch).unwrap();
    out.write_all(b"\n").unwrap();
    let mut import = command(program());
    import.args(["log", "import", "--without-end"]).arg(&recorded).arg("-d").arg(dir);
    assert!(import.stdout(Stdio::null()).status().unwrap().success());
}
