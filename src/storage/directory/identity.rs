//! `node.json`: the identity of a data directory's machine, and the log format in use there.
//!
//! ```text
//! {"format":1,"node":"…","name":"node1","cluster":"…"}                  log formats 1 to 5
//! {"format":2,…,"logFormat":7,"writtenBy":"0.4.0"}                      later ones
//! ```
//!
//! Versions up to etcd 0.1.0 do not check the log format, but they refuse a `node.json` of format
//! 2. So the file is changed to format 2 before the first command that needs a log format above 5
//! is applied, and keeps format 1 until then.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use etcd_base::util::files::if_found;
use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, IoError, LogFormat, NodeId, format_of, write_durably};
use serde::{Deserialize, Serialize};

use super::data_dir::DataDirError;

/// The first format of `node.json`.
pub const FIRST_FORMAT: u32 = 1;

/// The newest format of `node.json` that this version reads.
pub const NEWEST_FORMAT: u32 = 2;

/// The newest log format that `node.json` does not record.
const LAST_UNMARKED: LogFormat = LogFormat(5);

/// The identity of a machine. It is created with the data directory and never reused: a machine
/// with an emptied directory is a new machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The format of `node.json`.
    pub format: u32,
    /// The machine's random ID.
    pub node: NodeId,
    /// The machine's name in the cluster.
    pub name: Arc<str>,
    /// The cluster's random ID.
    pub cluster: ClusterId,
    /// Whether the machine joined an existing cluster.
    #[serde(default, skip_serializing_if = "is_false")]
    pub joined: bool,
    /// Whether the machine was removed from the cluster.
    #[serde(default, skip_serializing_if = "is_false")]
    pub removed: bool,
    /// The log format that a program must read to open the directory (format 2).
    #[serde(default, rename = "logFormat", skip_serializing_if = "Option::is_none")]
    pub log_format: Option<LogFormat>,
    /// The version of the program that raised the log format (format 2).
    #[serde(default, rename = "writtenBy", skip_serializing_if = "Option::is_none")]
    pub written_by: Option<Arc<str>>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

impl Identity {
    /// Creates the identity of a machine that creates a new cluster.
    pub fn founder(name: &str) -> Self {
        Self {
            format: FIRST_FORMAT,
            node: NodeId::random(),
            name: Arc::from(name),
            cluster: ClusterId::random(),
            joined: false,
            removed: false,
            log_format: None,
            written_by: None,
        }
    }

    /// Raises the recorded log format. Never lowers it.
    #[must_use]
    pub fn requiring(self, log_format: LogFormat) -> Self {
        if log_format <= self.log_format.unwrap_or(LAST_UNMARKED) {
            return self;
        }
        let written_by = Some(Arc::from(env!("CARGO_PKG_VERSION")));
        Self { format: NEWEST_FORMAT, log_format: Some(log_format), written_by, ..self }
    }

    /// Checks that a program that reads log formats up to `reads` may open the directory.
    pub fn check(&self, reads: LogFormat, path: &Path) -> Result<(), DataDirError> {
        let Some(found) = self.log_format.filter(|format| *format > reads) else { return Ok(()) };
        let too_new = NewerLogFormat { found, reads, read_by: self.written_by.clone() };
        Err(DataDirError::NewerLogFormat { path: path.to_owned(), too_new })
    }
}

/// The log is in a later format than this program reads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster uses log format {found}, and this program reads up to {reads}; upgrade to {}",
    reader_of(*found, read_by.as_deref())
)]
pub struct NewerLogFormat {
    /// The log's format.
    pub found: LogFormat,
    /// The newest format that this program reads.
    pub reads: LogFormat,
    /// A version that reads the log's format, if known.
    pub(crate) read_by: Option<Arc<str>>,
}

impl NewerLogFormat {
    /// Checks that a program that reads log formats up to `reads` can read the format `found`.
    ///
    /// # Errors
    ///
    /// If it cannot.
    pub fn check(found: LogFormat, reads: LogFormat) -> Result<(), Self> {
        if found <= reads { Ok(()) } else { Err(Self { found, reads, read_by: None }) }
    }
}

/// Names the versions that read a log format.
pub fn reader_of(format: LogFormat, read_by: Option<&str>) -> String {
    match format.read_since().or(read_by) {
        Some(version) => format!("etcd {version} or later"),
        None => "the version of the other machines, or later".to_owned(),
    }
}

/// Records in `node.json` which log format a program must read to open the directory. Clones share
/// their state.
#[derive(Clone, Debug, Default)]
pub struct RequiredFormat {
    /// `None` if there is no data directory.
    noted: Option<Arc<NotedFormat>>,
}

#[derive(Debug)]
struct NotedFormat {
    /// The path of `node.json`.
    path: PathBuf,
    /// The highest format that this process has recorded.
    format: Mutex<LogFormat>,
}

impl RequiredFormat {
    /// Records the format in the `node.json` of this data directory.
    pub fn of(dir: &Path) -> Self {
        let (path, format) = (dir.join("node.json"), Mutex::default());
        Self { noted: Some(Arc::new(NotedFormat { path, format })) }
    }

    /// Returns whether [`Self::note`] would write to the disk.
    pub fn must_note(&self, format: LogFormat) -> bool {
        self.noted.as_ref().is_some_and(|noted| {
            let known = *lock(&noted.format);
            format > known.max(LAST_UNMARKED)
        })
    }

    /// Records durably that this log format is in use, unless the file already says so. Formats
    /// that all released versions read are not recorded.
    ///
    /// # Errors
    ///
    /// If `node.json` cannot be read or written.
    pub fn note(&self, format: LogFormat) -> Result<(), DataDirError> {
        let Some(noted) = self.noted.as_ref().filter(|_| self.must_note(format)) else {
            return Ok(());
        };
        let mut written = lock(&noted.format);
        if let Some(known) = read(noted.path.clone())? {
            let identity = known.clone().requiring(format);
            if identity != known {
                write(&noted.path, &identity)?;
            }
        }
        *written = format;
        Ok(())
    }
}

/// Reads an identity; `None` if the file does not exist.
pub fn read(path: PathBuf) -> Result<Option<Identity>, DataDirError> {
    let text = if_found(fs::read(&path)).map_err(IoError::at("read", &path))?;
    let Some(text) = text else { return Ok(None) };
    let identity = serde_json::from_slice::<Identity>(&text);
    match format_of(&text) {
        Some(found) if found > NEWEST_FORMAT => {
            Err(DataDirError::NewerFormat { path, found, known: NEWEST_FORMAT })
        }
        _ => identity.map(Some).map_err(|source| DataDirError::Unreadable { path, source }),
    }
}

/// Writes an identity durably.
pub(crate) fn write(path: &Path, identity: &Identity) -> Result<(), DataDirError> {
    let text = serde_json::to_string(identity).expect("an identity serializes");
    let write = |mut file: &File| writeln!(file, "{text}");
    Ok(write_durably(path, write)?)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn formats(dir: &TempDir) -> (u32, Option<LogFormat>) {
        let identity = read(dir.path().join("node.json")).unwrap().unwrap();
        (identity.format, identity.log_format)
    }

    /// Released versions refuse a later format as well as an unknown field.
    #[test]
    fn node_file_changes_only_for_log_formats_beyond_the_fifth() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("node.json");
        write(&path, &Identity::founder("node1").requiring(LogFormat(5))).unwrap();
        let before = fs::read_to_string(&path).unwrap();
        let required = RequiredFormat::of(dir.path());
        for format in 1..=5 {
            required.note(LogFormat(format)).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), before);
        assert!(before.starts_with(r#"{"format":1,"#) && !before.contains("ogFormat"), "{before}");

        required.note(LogFormat(7)).unwrap();
        assert_eq!(formats(&dir), (2, Some(LogFormat(7))));
        required.note(LogFormat(6)).unwrap();
        RequiredFormat::of(dir.path()).note(LogFormat(6)).unwrap();
        assert_eq!(formats(&dir), (2, Some(LogFormat(7))), "the format is never lowered");
    }

    #[test]
    fn later_log_format_is_refused_with_the_version_that_reads_it() {
        let identity = Identity::founder("node1").requiring(LogFormat(7));
        let path = Path::new("node1/node.json");
        identity.check(LogFormat(7), path).unwrap();
        let refused = identity.check(LogFormat(6), path).unwrap_err().to_string();
        let expected = concat!(
            "node1/node.json: the cluster uses log format 7, and this program reads up to 6; upgrade to etcd ",
            "0.4.0 or later"
        );
        assert_eq!(refused, expected);
    }
}
