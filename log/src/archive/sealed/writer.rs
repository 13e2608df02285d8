//! Writing of sealed files.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::footer::{Block, Footer};
use super::{
    BLOCK_BYTES, END, FORMAT, HEADER, MAGIC, Predecessor, Sealed, UNCHAINED_FORMAT, UNKNOWN_HASH,
    draft, path,
};
use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, LogError};
use crate::files::IoError;
use crate::segments::frame::{self, EntryHeader};
use crate::types::{Check, Digest, Entry, Index, LogId, LogTime, Membership, RaftIndex};

/// The zstd compression level. Higher levels cost much more time and save little space.
const LEVEL: i32 = 1;

/// A sealed file that is being written, under a temporary name.
pub(crate) struct SealedWriter<'d> {
    disk: &'d dyn Disk,
    dir: PathBuf,
    draft: PathBuf,
    file: Box<dyn DiskFile>,
    compressor: zstd::bulk::Compressor<'static>,
    offset: u64,
    content: Xxh3,
    footer: Footer,
    /// The entries of the current block.
    raw: Vec<u8>,
    /// The metadata of the current block; `None` while the block is empty.
    block: Option<Block>,
}

/// The parts of an entry's payload that the footer needs.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum PayloadSummary {
    Blank,
    Membership(Membership),
    Batch(BatchSummary),
}

#[derive(Deserialize)]
struct BatchSummary {
    time: LogTime,
    #[serde(rename = "commands")]
    _commands: IgnoredAny,
    #[serde(default)]
    check: Option<Check>,
}

impl<'d> SealedWriter<'d> {
    /// Creates a file in a directory.
    pub(crate) fn create(
        disk: &'d dyn Disk,
        dir: &Path,
        from: Predecessor,
    ) -> Result<Self, IoError> {
        Self::create_through(disk, dir, draft(dir), from)
    }

    /// As [`Self::create`], with the path that the file has while it is written.
    pub(crate) fn create_through(
        disk: &'d dyn Disk,
        dir: &Path,
        draft: PathBuf,
        from: Predecessor,
    ) -> Result<Self, IoError> {
        let mut file = disk.create(&draft).map_err(IoError::at("create", &draft))?;
        file.write_at(&header(FORMAT), 0).map_err(IoError::at("write", &draft))?;
        let compressor = zstd::bulk::Compressor::new(LEVEL);
        let footer = Footer {
            format: FORMAT,
            first: RaftIndex(0),
            last: LogId::default(),
            before: from.before,
            index: from.before,
            time: from.time,
            membership: from.membership,
            previous: from.previous,
            nonce: None,
            content: Digest::default(),
            blocks: Vec::new(),
        };
        let writer = Self {
            disk,
            dir: dir.to_owned(),
            file,
            compressor: compressor.map_err(IoError::at("compress", &draft))?,
            draft,
            offset: HEADER as u64,
            content: Xxh3::new(),
            footer,
            raw: Vec::new(),
            block: None,
        };
        // The damaged file before it may be restored from a copy.
        if from.previous == Some(UNKNOWN_HASH) { writer.unchained() } else { Ok(writer) }
    }

    /// Leaves the file out of the hash chain.
    pub(crate) fn unchained(mut self) -> Result<Self, IoError> {
        let footer = &mut self.footer;
        (footer.format, footer.previous, footer.nonce) =
            (UNCHAINED_FORMAT, None, Some(Digest::random()));
        self.file
            .write_at(&header(UNCHAINED_FORMAT), 0)
            .map_err(IoError::at("write", &self.draft))?;
        Ok(self)
    }

    /// Appends the next entry.
    pub(crate) fn push_entry(&mut self, entry: &Entry) -> Result<(), LogError> {
        let mut payload = Vec::with_capacity(entry.size());
        entry.encode(&mut payload);
        self.push(&payload)
    }

    /// Appends the next entry, given as the payload of its frame.
    ///
    /// # Errors
    ///
    /// If the payload is not an entry, or the disk reports an error.
    pub(crate) fn push(&mut self, payload: &[u8]) -> Result<(), LogError> {
        let (header, summary) = self.summarize(payload)?;
        if self.block.is_none() {
            self.begin_block(&header);
        }
        match summary {
            PayloadSummary::Blank => {}
            PayloadSummary::Membership(membership) => self.footer.membership = Some(membership),
            PayloadSummary::Batch(batch) => {
                self.footer.time = self.footer.time.max(batch.time);
                let block = self.block.as_mut().expect("begun above");
                block.check = block.check.or(batch.check);
            }
        }
        let is_first = self.footer.blocks.is_empty() && self.raw.is_empty();
        let follows = is_first || header.id.index == self.footer.last.index.next();
        assert!(follows, "entry {} sealed after {}", header.id, self.footer.last);
        self.footer.index = Index(self.footer.index.0 + header.commands);
        self.footer.last = header.id;
        let length = u32::try_from(payload.len()).expect("payloads are bounded");
        self.raw.extend_from_slice(&length.to_le_bytes());
        self.raw.extend_from_slice(payload);
        if self.raw.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    fn summarize(&self, payload: &[u8]) -> Result<(EntryHeader, PayloadSummary), LogError> {
        let wrong = |what: String| {
            let next = (self.footer.last.index.next(), self.footer.index.next());
            Damage::at(&self.draft, self.offset, next, what)
        };
        let header = EntryHeader::read(payload).map_err(wrong)?;
        // Placeholders may have made it so. The file could not be read.
        if payload.len() > frame::MAX_PAYLOAD {
            return Err(wrong(format!(
                "entry {} has {} bytes, too many",
                header.id,
                payload.len()
            )));
        }
        let summary = frame::decode_body(header.id, payload);
        summary.map(|summary| (header, summary)).map_err(|error| wrong(error.to_string()))
    }

    fn begin_block(&mut self, header: &EntryHeader) {
        if self.footer.blocks.is_empty() {
            self.footer.first = header.id.index;
        }
        self.block = Some(Block {
            offset: self.offset,
            length: 0,
            size: 0,
            first: header.id.index,
            before: self.footer.index,
            time: self.footer.time,
            check: None,
            hash: Digest::default(),
        });
    }

    fn end_block(&mut self) -> Result<(), IoError> {
        let Some(mut block) = self.block.take() else { return Ok(()) };
        let compressed = self.compressor.compress(&self.raw);
        let compressed = compressed.map_err(IoError::at("compress", &self.draft))?;
        let written = self.file.write_at(&compressed, self.offset);
        written.map_err(IoError::at("write", &self.draft))?;
        block.length = u32::try_from(compressed.len()).expect("blocks are bounded");
        block.size = u32::try_from(self.raw.len()).expect("blocks are bounded");
        block.hash = Digest(xxh3_128(&compressed));
        self.content.update(&compressed);
        self.offset += compressed.len() as u64;
        self.footer.blocks.push(block);
        self.raw.clear();
        Ok(())
    }

    /// Returns the last command in the file; the last one before it if the file contains none.
    pub(crate) fn index(&self) -> Index {
        self.footer.index
    }

    /// Completes the file, syncs it, and gives it its final name. The file and its name are durable
    /// when this returns.
    ///
    /// # Errors
    ///
    /// If the disk reports an error.
    ///
    /// # Panics
    ///
    /// If the file contains no command: its name would not be unique.
    pub(crate) fn finish(mut self) -> Result<Sealed, LogError> {
        let sealed = self.finish_draft()?;
        self.disk.rename(&self.draft, &sealed.path).map_err(IoError::at("rename", &self.draft))?;
        self.disk.sync_dir(&self.dir).map_err(IoError::at("sync", &self.dir))?;
        Ok(sealed)
    }

    /// Completes the file and syncs it, under its temporary name.
    pub(crate) fn finish_draft(&mut self) -> Result<Sealed, LogError> {
        let sealed = self.end()?;
        self.file.sync().map_err(IoError::at("sync", &self.draft))?;
        Ok(sealed)
    }

    /// Writes the last block and the footer, without a sync and under the temporary name.
    pub(crate) fn end(&mut self) -> Result<Sealed, LogError> {
        self.end_block()?;
        self.footer.content = Digest(self.content.digest128());
        // A file that is trimmed keeps its name.
        let has_name = self.footer.index > self.footer.before || !self.footer.is_chained();
        assert!(has_name, "a sealed file without a command");
        let path = path(&self.dir, self.footer.before.next(), self.footer.index);
        let text = serde_json::to_vec(&self.footer).expect("a footer is plain data");
        let hash = xxh3_128(&text);
        let length = u32::try_from(text.len()).expect("footers are bounded");
        let end = [&*text, &length.to_le_bytes(), &hash.to_le_bytes(), END].concat();
        let bytes = self.offset + end.len() as u64;
        self.file.write_at(&end, self.offset).map_err(IoError::at("write", &self.draft))?;
        Ok(Sealed::new(path, bytes, Digest(hash), self.footer.clone()))
    }
}

fn header(format: u32) -> Vec<u8> {
    [MAGIC.as_slice(), &format.to_le_bytes(), &[0; 4]].concat()
}
