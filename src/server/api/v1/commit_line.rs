//! Writes the line of a commit in `/v1/commits`, without serde for the frequent parts.
//!
//! ```text
//! {"commit":{"position":{…},"revision":7,"digest":"…","result":{"success":"changed"},"changes":[…]}}
//! ```
//!
//! serde examines each byte of a name or a value on its own, and so takes longer than the fold. The derived
//! implementations define the format, and a test compares both.

use etcd_log::{Digest, LogTime, Value};
use etcd_projections::{
    Commit, EventRevisions, KeyChange, KeyRevisions, Success, TreeChange, TreeEvent, Undo,
};
use serde::Serialize;

use super::escapes::{HEX, needs_no_escape};

/// Appends a commit as [`etcd_follow::CommitLine::Commit`], with these changes in place of its own.
pub(super) fn write_commit(out: &mut Vec<u8>, commit: &Commit, changes: &[KeyChange]) {
    let mut line = Line(out);
    line.raw(r#"{"commit":{"position":{"index":"#).number(commit.position.index.0);
    line.raw(r#","event":"#).number(commit.position.event.0);
    line.raw(r#","time":"#).time(commit.position.time);
    line.raw(r#"},"revision":"#).number(commit.revision.0);
    line.raw(r#","digest":"#).digest(commit.digest);
    match &commit.result {
        Ok(Success::Changed) => line.raw(r#","result":{"success":"changed""#),
        Ok(success) => line.raw(r#","result":{"success":"#).json(success),
        Err(refusal) => line.raw(r#","result":{"refusal":"#).json(refusal),
    };
    line.raw("}");
    if let Some(request) = &commit.request {
        line.raw(r#","request":"#).json(request);
    }

    line.raw(r#","changes":["#);
    for (at, change) in changes.iter().enumerate() {
        if at > 0 {
            line.raw(",");
        }
        line.change(change);
    }
    line.raw("]}}\n");
}

/// The end of a line that is being written.
struct Line<'o>(&'o mut Vec<u8>);

impl Line<'_> {
    fn change(&mut self, change: &KeyChange) {
        if change.listed().is_some() {
            self.json(change);
            return;
        }
        self.raw(r#"{"event":"#).event(change.event());
        if change.undo() != Undo::default() {
            self.raw(r#","undo":"#).json(&change.undo());
        }
        self.raw(r#","revisions":"#).revisions(change.revisions());
        self.raw("}");
    }

    fn event(&mut self, event: &TreeEvent) -> &mut Self {
        let TreeEvent { number, index, time, key, change, by } = event;
        let TreeChange::Set { value, prev, deadline: None } = change else {
            return self.json(event);
        };
        if by.is_some() || !key.is_path() || !change.values().all(Value::is_text) {
            return self.json(event);
        }

        self.raw(r#"{"number":"#).number(number.0);
        self.raw(r#","index":"#).number(index.0);
        self.raw(r#","time":"#).time(*time);
        self.raw(r#","key":"#).text(key.as_str());
        self.raw(r#","change":{"set":{"value":"#).text(&value.encoded());
        if let Some(prev) = prev {
            self.raw(r#","prev":"#).text(&prev.encoded());
        }
        self.raw("}}}")
    }

    fn revisions(&mut self, revisions: EventRevisions) -> &mut Self {
        let EventRevisions { revision, replaced, released: None, lease: None } = revisions else {
            return self.json(&revisions);
        };
        let KeyRevisions { created, modified, version } = replaced;
        self.raw(r#"{"revision":"#).number(revision.0);
        self.raw(r#","replaced":["#).number(created.0);
        self.raw(",").number(modified.0);
        self.raw(",").number(version);
        self.raw("]}")
    }

    #[inline]
    fn raw(&mut self, json: &str) -> &mut Self {
        self.0.extend_from_slice(json.as_bytes());
        self
    }

    fn number(&mut self, number: u64) -> &mut Self {
        self.raw(itoa::Buffer::new().format(number))
    }

    fn text(&mut self, text: &str) -> &mut Self {
        if needs_no_escape(text.as_bytes()) {
            self.raw("\"").raw(text).raw("\"")
        } else {
            self.json(text)
        }
    }

    fn time(&mut self, time: LogTime) -> &mut Self {
        self.raw("\"").0.extend_from_slice(time.to_string().as_bytes());
        self.raw("\"")
    }

    fn digest(&mut self, digest: Digest) -> &mut Self {
        let digits = |byte: u8| [HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]];
        self.raw("\"").0.extend_from_slice(digest.0.to_be_bytes().map(digits).as_flattened());
        self.raw("\"")
    }

    fn json(&mut self, part: &(impl Serialize + ?Sized)) -> &mut Self {
        serde_json::to_writer(&mut *self.0, part).expect("a commit is plain data");
        self
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::BufReader;

    use etcd_follow::CommitLine;
    use etcd_log::{Batch, Command, KeyPath, RecordedBatch};
    use etcd_projections::State;

    use super::*;

    const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/recorded");

    /// Compares the lines of all commits of a log. Returns their number.
    fn compare(batches: &[Batch]) -> usize {
        let mut state = State::new(1);
        let commits: Vec<_> = batches.iter().flat_map(|batch| state.commit(batch)).collect();
        for commit in &commits {
            let mut line = Vec::new();
            write_commit(&mut line, commit, &commit.changes);
            let expected = serde_json::to_string(&CommitLine::Commit(Box::new(commit.clone())));
            assert_eq!(String::from_utf8(line).unwrap(), expected.unwrap() + "\n");
        }
        commits.len()
    }

    #[test]
    fn commits_of_the_recorded_logs_are_written_as_by_serde() {
        let mut commits = 0;
        for file in fs::read_dir(RECORDED).unwrap() {
            let lines = BufReader::new(File::open(file.unwrap().path()).unwrap());
            commits += compare(&RecordedBatch::read_all(lines).unwrap());
        }
        assert!(commits > 700, "{commits} commits");
    }

    #[test]
    fn each_character_is_escaped_as_by_serde() {
        let set = |character: char| Command::Set {
            key: KeyPath::exact(&format!("/k{character}")).unwrap(),
            value: format!("{character:>40}").into(),
            ttl: None,
        };
        let characters = ('\0'..='\u{ff}').chain(['\u{2028}']);
        let batch = Batch::new(LogTime(1), characters.map(set).collect());
        assert_eq!(compare(&[batch.clone(), batch]), 2 * 257);
    }
}
