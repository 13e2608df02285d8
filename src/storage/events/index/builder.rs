//! Writing a run, bottom up, with one node of each level in memory.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use etcd_log::{ClusterId, EventNumber, IoError, NodeId};

use super::node::{Item, NodeBuilder, NodePlace};
use super::run::{self, EXTENSION, Run};
use super::{Effect, EventSpan};
use crate::events::open_files::Naming;

/// A run that is being written. Its file is deleted unless it is finished.
pub(super) struct RunBuilder {
    path: PathBuf,
    naming: Naming,
    out: BufWriter<File>,
    /// The unfinished node of each level, from the leaves up.
    levels: Vec<NodeBuilder>,
    /// The last node that was written.
    last: NodePlace,
    entries: u64,
    is_finished: bool,
}

impl RunBuilder {
    /// Creates a file in a directory.
    pub(super) fn create(dir: &Path, naming: Naming) -> Result<Self, IoError> {
        let path = dir.join(format!("keys-{:016x}.{EXTENSION}", NodeId::random().0));
        let file = naming.create(&path).map_err(IoError::at("create", &path))?;
        let (out, last) =
            (BufWriter::with_capacity(64 << 10, file), NodePlace { offset: 0, length: 0 });
        Ok(Self { path, naming, out, levels: Vec::new(), last, entries: 0, is_finished: false })
    }

    /// Adds the next change, in the order of keys and events.
    pub(super) fn push(
        &mut self,
        key: &[u8],
        event: EventNumber,
        effect: Effect,
    ) -> Result<(), IoError> {
        self.entries += 1;
        let pushed = self.push_to(0, key, Item::Entry(event, effect));
        pushed.map_err(|error| IoError::at("write", &self.path)(error))
    }

    /// Completes the file as the run of some events, and opens it.
    pub(super) fn finish(mut self, cluster: ClusterId, span: EventSpan) -> Result<Run, IoError> {
        let run = self.write_rest(cluster, span).and_then(|()| {
            let run = Run::in_file(self.out.get_ref().try_clone()?, &self.path, cluster);
            run.ok_or_else(|| io::Error::other("cannot read it back"))
        });
        self.is_finished = run.is_ok();
        run.map_err(IoError::at("write", &self.path))
    }

    fn write_rest(&mut self, cluster: ClusterId, span: EventSpan) -> io::Result<()> {
        let mut level = 0;
        while level < self.levels.len() {
            let is_root = level + 1 == self.levels.len();
            if let Some((key, item)) = self.write(level)?.filter(|_| !is_root) {
                self.push_to(level + 1, &key, item)?;
            }
            level += 1;
        }
        self.out.write_all(&run::trailer(cluster, span, self.entries, self.last))?;
        self.out.flush()
    }

    fn push_to(&mut self, level: usize, key: &[u8], item: Item) -> io::Result<()> {
        if level == self.levels.len() {
            self.levels.push(NodeBuilder::default());
        }
        if self.levels[level].is_full()
            && let Some((key, item)) = self.write(level)?
        {
            self.push_to(level + 1, &key, item)?;
        }
        self.levels[level].push(key, item);
        Ok(())
    }

    /// Writes the node of a level. Returns the key and the item for its parent.
    fn write(&mut self, level: usize) -> io::Result<Option<(Vec<u8>, Item)>> {
        let offset = self.last.offset + self.last.length;
        let node = std::mem::take(&mut self.levels[level]);
        let Some((bytes, key, item)) = node.finish(offset) else { return Ok(None) };
        self.out.write_all(&bytes)?;
        self.last = NodePlace { offset, length: bytes.len() as u64 };
        Ok(Some((key, item)))
    }
}

impl Drop for RunBuilder {
    fn drop(&mut self) {
        if !self.is_finished {
            run::remove(&self.path, self.naming);
        }
    }
}
