//! `clock.json`: the difference between the log clock and the wall clock.
//!
//! ```json
//! {"format":1,"wall":"2026-12-20T12:00:00Z","log":"2026-12-19T12:00:00Z","sum":"0f34…"}
//! ```
//!
//! While the clocks differ, the log clock approaches the wall clock at a known rate, so one reading
//! of both gives the log clock at any later time, also after a restart. The file exists only while
//! they differ. If it is missing or damaged, the log clock starts at the wall clock.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::if_found;
use etcd_log::{IoError, LogTime, format_of, sync_dir, write_durably};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const FORMAT: u32 = 1;

/// A simultaneous reading of both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// The wall clock.
    pub wall: LogTime,
    /// The log clock.
    pub log: LogTime,
}

/// A handle to `clock.json`. Clones refer to the same file.
#[derive(Clone, Debug)]
pub struct ClockFile(PathBuf);

/// The reason why a clock file is ignored.
#[derive(Debug, thiserror::Error)]
enum ClockFileError {
    #[error(transparent)]
    Io(#[from] IoError),
    #[error("{}: format {found} is newer than {FORMAT}, the newest that this program reads", path.display())]
    NewerFormat { path: PathBuf, found: u32 },
    #[error("{}", path.display())]
    Malformed { path: PathBuf, source: serde_json::Error },
    #[error("{}: wrong checksum", .0.display())]
    Checksum(PathBuf),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClockFileContents {
    format: u32,
    wall: LogTime,
    log: LogTime,
    /// A checksum of both times: a flipped digit could expire keys early.
    sum: String,
}

impl ClockReading {
    fn sum(self) -> String {
        let bytes = [self.wall.0.to_le_bytes(), self.log.0.to_le_bytes()].concat();
        format!("{:016x}", xxh3_64(&bytes))
    }
}

impl ClockFile {
    /// The file's name in a data directory.
    pub const NAME: &str = "clock.json";

    /// Returns the clock file of a data directory.
    pub fn of(dir: &Path) -> Self {
        Self(dir.join(Self::NAME))
    }

    /// Reads the file, if it exists. A damaged file is logged and ignored.
    pub fn read(&self) -> Option<ClockReading> {
        self.try_read().unwrap_or_else(|error| {
            tracing::warn!("ignoring the stored clock offset: {}", ErrorChain(&error));
            None
        })
    }

    fn try_read(&self) -> Result<Option<ClockReading>, ClockFileError> {
        let path = self.0.clone();
        let text = if_found(fs::read(&path)).map_err(IoError::at("read", &path))?;
        let Some(text) = text else { return Ok(None) };
        if let Some(found) = format_of(&text).filter(|format| *format > FORMAT) {
            return Err(ClockFileError::NewerFormat { path, found });
        }
        let contents = serde_json::from_slice(&text);
        let ClockFileContents { wall, log, sum, .. } =
            contents.map_err(|source| ClockFileError::Malformed { path: path.clone(), source })?;
        let reading = ClockReading { wall, log };
        if reading.sum() == sum { Ok(Some(reading)) } else { Err(ClockFileError::Checksum(path)) }
    }

    /// Writes a reading durably; `None` removes the file.
    ///
    /// # Errors
    ///
    /// If the file cannot be written or removed.
    ///
    /// # Panics
    ///
    /// Never: the path has a parent, and the contents always serialize.
    pub fn write(&self, reading: Option<ClockReading>) -> Result<(), IoError> {
        let path = &self.0;
        let Some(reading) = reading else {
            let removed = if_found(fs::remove_file(path)).map_err(IoError::at("remove", path))?;
            let dir = path.parent().expect("the file is in the data directory");
            return removed.map_or(Ok(()), |()| sync_dir(dir));
        };
        let ClockReading { wall, log } = reading;
        let contents = ClockFileContents { format: FORMAT, wall, log, sum: reading.sum() };
        let text = serde_json::to_string(&contents).expect("times serialize");
        write_durably(path, |mut file: &File| writeln!(file, "{text}"))
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const READING: ClockReading =
        ClockReading { wall: LogTime(86_400_000_000_001), log: LogTime(7) };

    #[test]
    fn reading_is_stored_until_removed() {
        let dir = TempDir::new().unwrap();
        let file = ClockFile::of(dir.path());
        file.write(None).unwrap();
        assert_eq!(file.read(), None);
        file.write(Some(READING)).unwrap();
        assert_eq!(ClockFile::of(dir.path()).read(), Some(READING));
        file.write(None).unwrap();
        assert_eq!(file.read(), None);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// A changed or missing byte never yields a different reading.
    #[test]
    fn damaged_file_is_ignored() {
        let dir = TempDir::new().unwrap();
        let (file, path) = (ClockFile::of(dir.path()), dir.path().join(ClockFile::NAME));
        file.write(Some(READING)).unwrap();
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&path, &bad).unwrap();
            assert!(matches!(file.read(), None | Some(READING)), "byte {at}");
            fs::write(&path, &good[..at]).unwrap();
            assert!(matches!(file.read(), None | Some(READING)), "cut at {at}");
        }
        let newer = String::from_utf8(good).unwrap().replace("\"format\":1", "\"format\":2");
        fs::write(&path, newer).unwrap();
        assert_eq!(file.read(), None);
    }
}
