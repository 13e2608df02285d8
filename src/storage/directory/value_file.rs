//! A temporary file for the long values of a replayed state.
//!
//! It is created with the first value and has no name, so it ends with the process. Each value is compressed,
//! with a checksum, in a slot whose size is rounded up. Slots are reused, so the file grows with the state and
//! not with the length of the replay.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_log::{IoError, Value};
use etcd_projections::ValueStore;
use zstd::bulk::{Compressor, Decompressor};

use super::disk_space::DiskSpace;

/// The compression level of zstd.
const LEVEL: i32 = 1;

/// A handle to the file. Clones share it.
#[derive(Clone)]
pub struct ValueFile {
    state: Arc<ValueFileState>,
}

struct ValueFileState {
    dir: PathBuf,
    disk: DiskSpace,
    open: Mutex<Option<OpenFile>>,
}

impl Drop for ValueFileState {
    fn drop(&mut self) {
        if let Some(open) = &*lock(&self.open) {
            self.disk.remove_unnamed(open.end);
        }
    }
}

struct OpenFile {
    file: File,
    end: u64,
    /// The offsets of the free slots, by their size.
    free: BTreeMap<usize, Vec<u64>>,
    compressor: Compressor<'static>,
    decompressor: Decompressor<'static>,
}

/// The place of a value. It is free once this is dropped.
pub struct Slot {
    state: Arc<ValueFileState>,
    offset: u64,
    compressed_length: usize,
    length: usize,
    is_text: bool,
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(open) = &mut *lock(&self.state.open) {
            open.free.entry(slot_size(self.compressed_length)).or_default().push(self.offset);
        }
    }
}

/// Rounds a length up by at most a quarter.
fn slot_size(length: usize) -> usize {
    length.next_multiple_of((length.next_power_of_two() / 8).max(1))
}

impl ValueFile {
    /// Returns a handle to a file that will be in a directory.
    pub fn new(dir: PathBuf, disk: DiskSpace) -> Self {
        Self { state: Arc::new(ValueFileState { dir, disk, open: Mutex::default() }) }
    }

    fn create(&self) -> io::Result<OpenFile> {
        fs::create_dir_all(&self.state.dir)?;
        let (file, mut compressor) =
            (tempfile::tempfile_in(&self.state.dir)?, Compressor::new(LEVEL)?);
        compressor.include_checksum(true)?;
        let decompressor = Decompressor::new()?;
        Ok(OpenFile { file, end: 0, free: BTreeMap::new(), compressor, decompressor })
    }

    fn write(&self, value: &Value) -> io::Result<Slot> {
        let mut guard = lock(&self.state.open);
        let open = match &mut *guard {
            Some(open) => open,
            none @ None => none.insert(self.create()?),
        };
        let compressed = open.compressor.compress(value.as_bytes())?;
        let size = slot_size(compressed.len());
        let offset = match open.free.get_mut(&size).and_then(Vec::pop) {
            Some(offset) => offset,
            None if self.state.disk.has_space_besides_reserve(size as u64) => {
                self.state.disk.add_unnamed(size as u64);
                open.end += size as u64;
                open.end - size as u64
            }
            None => return Err(io::ErrorKind::StorageFull.into()),
        };
        open.file.write_all_at(&compressed, offset)?;
        let state = Arc::clone(&self.state);
        let compressed_length = compressed.len();
        Ok(Slot { state, offset, compressed_length, length: value.len(), is_text: value.is_text() })
    }

    fn read(&self, slot: &Slot) -> io::Result<Value> {
        let mut guard = lock(&self.state.open);
        let open = guard.as_mut().expect("a slot is in a file");
        let mut compressed = vec![0; slot.compressed_length];
        open.file.read_exact_at(&mut compressed, slot.offset)?;
        let bytes = open.decompressor.decompress(&compressed, slot.length)?;
        if !slot.is_text {
            return Ok(Value::binary(bytes));
        }
        String::from_utf8(bytes).map(Value::from_encoded).map_err(io::Error::other)
    }
}

impl ValueStore for ValueFile {
    type Place = Arc<Slot>;
    type Error = IoError;

    /// An evicted value takes half as much memory.
    const LONG_BYTES: usize = 256;
    const RESIDENT_BYTES: usize = 8 << 20;

    fn store(&self, value: &Value) -> Result<Arc<Slot>, IoError> {
        let written = self.write(value).map(Arc::new);
        written.map_err(IoError::at("write a temporary file in", &self.state.dir))
    }

    fn load(&self, slot: &Arc<Slot>) -> Result<Value, IoError> {
        self.read(slot).map_err(IoError::at("read a temporary file in", &self.state.dir))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_they_were_written_and_slots_are_reused() {
        let dir = tempfile::tempdir().unwrap();
        let file = ValueFile::new(dir.path().join("new"), DiskSpace::default());
        let texts = ["", "text", "data:;base64,AP8=", "data:;base64,dGV4dA==", "data:;base64,ä"];
        let round = || {
            let slots = texts.map(|text| file.store(&text.into()).unwrap());
            let loaded = slots.each_ref().map(|slot| file.load(slot).unwrap());
            assert_eq!(loaded, texts.map(Value::from));
            slots.iter().map(|slot| slot.offset).max()
        };
        assert_eq!(round(), round());
        assert_eq!(fs::read_dir(dir.path().join("new")).unwrap().count(), 0, "it has no name");
    }

    #[test]
    fn damage_and_a_full_disk_are_errors() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), DiskSpace::default());
        let file = ValueFile::new(dir.path().to_owned(), disk.clone());
        let slot = file.store(&"a value that does not compress".into()).unwrap();
        lock(&file.state.open).as_ref().unwrap().file.write_all_at(b"#", 15).unwrap();
        assert!(file.load(&slot).is_err());
        disk.set_free(0);
        assert_eq!(
            file.store(&"text".into()).err().unwrap().source.kind(),
            io::ErrorKind::StorageFull
        );
    }
}
