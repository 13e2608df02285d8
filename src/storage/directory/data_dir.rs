//! The data directory: its lock, its identity and the paths of its files.
//!
//! ```text
//! default.etcd/
//!   LOCK              locked by the process that uses the directory
//!   admin.sock        the admin socket: root access for the directory's owner while the machine runs
//!   node.json         the machine's identity: changes only on removal and recovery
//!   joining.json      the identity under which a join is pending
//!   founding.json     the machines that a new cluster waits for
//!   restored.json     after a restore from a snapshot of etcd, until the first start: the other members
//!   restoring         exists while a restore fills the directory
//!   unstarted         exists after a restore from a backup, until the first start
//!   replaces          the clusters before a restore or recovery, whose backups no erasure reaches
//!   forced            the last start had --force-new-cluster, which therefore has no effect
//!   member            a file that keeps etcd out; `guarded` records that it was written
//!   excluded          the directory is an older or a second copy, or has another history: no machine may start on it
//!   wal/              the tail of the log: segments, and their high-water mark
//!   archive/          sealed files with the older part of the log
//!   checkpoints/      the state at some positions of the log, the terms of its entries, and the sizes that the directory may keep
//!   events/           the event store: a cache, which may be deleted while the machine is stopped
//!   damaged/          what recover --intact-part has cut off
//!   drafts/           temporary files of a backup, or of adopting the member/ of etcd
//!   clock.json        the difference between log clock and wall clock, if any
//!   tls/              the CA and the certificate of the client port, with --auto-tls
//!   peer-tls/         the CA and the certificate of the peer port, with --peer-auto-tls
//!   tls-required      written by restore and recover, if the lost cluster used TLS between its machines
//!   was-tls-only      the last start had closed the peer port to machines without TLS
//!   is-mirror         the machine is of a mirror, and leaves port 2379 to etcd
//!   is-protected      the source of that mirror needs credentials, so the peer port needs TLS
//!   backup-recipient  the public key of the last start, if backups are encrypted
//!   backup.json       how far back the continuous backup has reached, and where its destination was mounted
//!   ballast           disk space that is released when the disk is nearly full
//! ```
//!
//! The directory has mode 0700. The id of a machine is random and created with its directory, so a machine with an
//! emptied directory is a new machine.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use etcd_base::util::files::if_found;
use etcd_log::{IoError, LogFormat, sync_dir, write_durably};

use super::etcd_guard;
use super::identity::{self, NewerLogFormat};
use super::lock::{lock_now, lock_to_read};
use super::marker::Marker;

pub use super::data_dir_error::DataDirError;
pub use super::etcd_guard::check_other_etcd;
pub use super::identity::Identity;

/// Returns the path of the admin socket, which gives the directory's owner root access.
pub fn admin_socket_path(dir: &Path) -> PathBuf {
    dir.join("admin.sock")
}

/// The file that makes a machine use TLS between machines, whatever its flags are.
const TLS_REQUIRED: &str = "tls-required";
const TLS_ONLY: &str = "was-tls-only";
const MIRROR: &str = "is-mirror";
const PROTECTED: &str = "is-protected";

/// The entries that [`DataDir::move_aside`] moves, besides those of another etcd.
pub(super) const CONTENTS: [&str; 16] = [
    "node.json",
    "joining.json",
    "founding.json",
    "restored.json",
    "wal",
    "archive",
    "checkpoints",
    "events",
    "clock.json",
    TLS_REQUIRED,
    MIRROR,
    PROTECTED,
    Marker::Unstarted.name(),
    Marker::Forced.name(),
    Marker::Excluded.name(),
    Marker::Replaces.name(),
];

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: Option<File>,
    /// The newest log format that this process reads.
    reads: LogFormat,
    /// What [`Self::open`] created, innermost first, for [`Self::remove_created`] to remove.
    created: Vec<PathBuf>,
}

impl DataDir {
    /// The name of the directory that [`Self::drafts`] returns.
    pub const DRAFTS: &str = "drafts";

    /// Locks a directory for writing, and creates it if it does not exist.
    ///
    /// # Errors
    ///
    /// If another process uses it, or it cannot be written.
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        let mut created = missing_dirs(path);
        fs::create_dir_all(path).map_err(IoError::at("create", path))?;
        // The log contains password hashes, so only the owner may read it. This fails if the
        // directory belongs to another user, who then controls its permissions.
        let _set = fs::set_permissions(path, fs::Permissions::from_mode(0o700));
        let lock_path = path.join("LOCK");
        let lock = loop {
            let is_new = !lock_path.exists();
            let lock = OpenOptions::new().create(true).write(true).truncate(false).open(&lock_path);
            let lock = lock.map_err(IoError::at("write", &lock_path))?;
            lock_now(&lock, path)?;
            // The previous holder may have removed the file between open and lock.
            if is_same(&lock, &lock_path) {
                created.splice(0..0, is_new.then_some(lock_path));
                break lock;
            }
        };
        // An earlier process may have been killed before it synced the names of its files.
        sync_dir(path)?;
        sync_parent(path)?;
        let (path, reads) = (path.to_owned(), LogFormat::NEWEST);
        Ok(Self { path, _lock: Some(lock), reads, created })
    }

    /// Limits the log formats that are accepted; the default is the newest one.
    #[must_use]
    pub fn with_log_format(self, reads: LogFormat) -> Self {
        Self { reads, ..self }
    }

    /// Locks the directory of a stopped machine, or a copy of its archive, for reading. Changes
    /// nothing in it.
    ///
    /// # Errors
    ///
    /// If another process uses it, or it contains no data of a machine.
    pub fn open_read_only(path: &Path) -> Result<Self, DataDirError> {
        let lock = lock_to_read(path)?;
        let (path, reads) = (path.to_owned(), LogFormat::NEWEST);
        let dir = Self { path, _lock: lock, reads, created: Vec::new() };
        if dir.identity()?.is_none() && !dir.archive().exists() {
            let exists = dir.path.exists();
            let error = if exists { DataDirError::Empty } else { DataDirError::Missing };
            return Err(error(dir.path));
        }
        Ok(dir)
    }

    /// Removes what [`Self::open`] created, unless it has been filled since. The lock file is
    /// removed first, while it is still locked.
    pub fn remove_created(&self) {
        for created in &self.created {
            let removed =
                if created.is_dir() { fs::remove_dir(created) } else { fs::remove_file(created) };
            if removed.is_err() {
                // Not empty, or already removed.
                return;
            }
        }
    }

    /// Checks that this process reads a log format in use in the directory.
    pub(crate) fn check_log_format(&self, found: LogFormat) -> Result<(), NewerLogFormat> {
        NewerLogFormat::check(found, self.reads)
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns where a machine has data, its identity first.
    pub fn data_paths(&self) -> impl Iterator<Item = PathBuf> {
        CONTENTS.into_iter().chain([Self::DRAFTS]).map(|name| self.path.join(name))
    }

    /// Returns the path of the log's segments.
    pub fn wal(&self) -> PathBuf {
        self.path.join("wal")
    }

    /// Returns the path of the sealed files.
    pub fn archive(&self) -> PathBuf {
        self.path.join("archive")
    }

    /// Returns the path of the checkpoints.
    pub fn checkpoints(&self) -> PathBuf {
        self.path.join("checkpoints")
    }

    /// Returns the path of temporary files that will be moved or sent elsewhere.
    pub fn drafts(&self) -> PathBuf {
        self.path.join(Self::DRAFTS)
    }

    /// Returns the path of the event store.
    pub fn events(&self) -> PathBuf {
        self.path.join("events")
    }

    /// Returns whether [`Self::note_mirror`] has marked it. Unlike the log, this can be read before ports are bound.
    pub fn is_of_mirror(&self) -> bool {
        self.path.join(MIRROR).exists()
    }

    /// Returns whether the source of that mirror needs credentials.
    pub fn is_of_protected_mirror(&self) -> bool {
        self.path.join(PROTECTED).exists()
    }

    /// Records durably that the machine is of a mirror, and if its source needs credentials, that too.
    pub fn note_mirror(&self, is_protected: bool) -> Result<(), DataDirError> {
        let note = |name: &str, text: &str| {
            let path = self.path.join(name);
            if path.exists() {
                Ok(())
            } else {
                write_durably(&path, |mut file: &File| writeln!(file, "{text}"))
            }
        };
        note(MIRROR, "This machine is of a mirror, and listens on 2379 only if a flag says so.")?;
        if is_protected {
            note(
                PROTECTED,
                "The source of this mirror needs credentials, so its machines need TLS.",
            )?;
        }
        Ok(())
    }

    /// Records whether the peer port is closed to machines without TLS, so that an outdated URL does not open it.
    pub fn note_tls_only(&self, is_tls_only: bool) -> Result<(), IoError> {
        let path = self.path.join(TLS_ONLY);
        match (path.exists(), is_tls_only) {
            (false, true) => write_durably(&path, |_: &File| Ok(())),
            (true, false) => fs::remove_file(&path).map_err(IoError::at("remove", &path)),
            _ => Ok(()),
        }
    }

    /// Returns the path of the file that [`Self::require_peer_tls`] writes.
    pub fn tls_required(&self) -> PathBuf {
        self.path.join(TLS_REQUIRED)
    }

    /// Records durably that the machine must use TLS between machines.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn require_peer_tls(&self) -> Result<(), DataDirError> {
        let text = "This machine replaces a cluster with TLS between machines, and keeps it on.";
        Ok(write_durably(&self.tls_required(), |mut file: &File| writeln!(file, "{text}"))?)
    }

    /// Reads the identity of the directory's machine; `None` if the directory is new.
    ///
    /// # Errors
    ///
    /// If `node.json` cannot be read or has a later format, or if the log is in a later format than
    /// this process reads.
    pub fn identity(&self) -> Result<Option<Identity>, DataDirError> {
        let identity = identity_of(&self.path)?;
        if let Some(identity) = &identity {
            identity.check(self.reads, &self.path.join("node.json"))?;
        }
        Ok(identity)
    }

    /// Reads the identity under which a join is pending, if one is. Its cluster is zero until the
    /// join succeeds.
    ///
    /// # Errors
    ///
    /// As [`Self::identity`].
    pub fn pending_join(&self) -> Result<Option<Identity>, DataDirError> {
        identity::read(self.path.join("joining.json"))
    }

    /// Writes the identity and the log format of a new machine durably.
    ///
    /// # Errors
    ///
    /// If the directory already belongs to a machine or cannot be written, or if this process does
    /// not read the log format.
    pub fn claim(&self, identity: &Identity, log_format: LogFormat) -> Result<(), DataDirError> {
        if self.identity()?.is_some() {
            return Err(DataDirError::NotEmpty(self.path.clone()));
        }
        let identity = identity.clone().requiring(log_format);
        identity.check(self.reads, &self.path.join("node.json"))?;
        etcd_guard::write(&self.path)?;
        self.update_identity(&identity)?;
        self.restore_ownership();
        self.clear_pending_join()
    }

    /// Deletes the identity under which a join was pending.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    pub fn clear_pending_join(&self) -> Result<(), DataDirError> {
        let joining = self.path.join("joining.json");
        if_found(fs::remove_file(&joining)).map_err(IoError::at("remove", &joining))?;
        Ok(())
    }

    /// Replaces the identity of the directory's machine durably. The log format that it requires is
    /// never lowered.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn update_identity(&self, identity: &Identity) -> Result<(), DataDirError> {
        let path = self.path.join("node.json");
        let required = identity_of(&self.path)?.and_then(|known| known.log_format);
        identity::write(&path, &identity.clone().requiring(required.unwrap_or_default()))
    }

    /// Writes the identity under which a join is pending, durably.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn save_pending_join(&self, identity: &Identity) -> Result<(), DataDirError> {
        identity::write(&self.path.join("joining.json"), identity)
    }
}

/// Reads the identity in a directory without locking it; `None` if there is none.
///
/// # Errors
///
/// If `node.json` cannot be read or has a later format.
pub fn identity_of(dir: &Path) -> Result<Option<Identity>, DataDirError> {
    identity::read(dir.join("node.json"))
}

/// Returns whether a directory has a machine, and no mark that it needs TLS between machines.
pub fn may_have_plain_peers(dir: &Path) -> bool {
    let is_marked = [TLS_REQUIRED, TLS_ONLY, PROTECTED].iter().any(|mark| dir.join(mark).exists());
    !is_marked && matches!(identity_of(dir), Ok(Some(_)))
}

/// Syncs the parent directory, so that a new directory survives a crash. A parent that this user
/// may not open was not changed by this user either.
fn sync_parent(path: &Path) -> Result<(), IoError> {
    let path = path.canonicalize().map_err(IoError::at("find", path))?;
    let Some(parent) = path.parent() else { return Ok(()) };
    match sync_dir(parent) {
        Err(error) if error.source.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Returns the directories that have to be created, innermost first.
fn missing_dirs(path: &Path) -> Vec<PathBuf> {
    let missing_dirs =
        path.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists());
    missing_dirs.map(Path::to_owned).collect()
}

/// Returns whether an open file still has this path.
fn is_same(file: &File, path: &Path) -> bool {
    let (Ok(open), Ok(named)) = (file.metadata(), fs::metadata(path)) else { return false };
    (open.dev(), open.ino()) == (named.dev(), named.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remove_created_keeps_existing_directories() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join("not/yet/there");
        let left = |path: &Path| DataDir::open(path).unwrap().remove_created();
        left(&path);
        assert!(!dir.path().join("not").exists());
        fs::create_dir_all(&path).unwrap();
        left(&path);
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
        fs::write(path.join("wal"), "x").unwrap();
        left(&path);
        assert_eq!(fs::read_dir(&path).unwrap().count(), 1);
        // An existing lock file belongs to another process.
        fs::write(path.join("LOCK"), "").unwrap();
        left(&path);
        assert!(path.join("LOCK").exists());
    }

    #[test]
    fn removed_lock_file_is_replaced_and_excludes_others() {
        let dir = tempfile::TempDir::new().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::InUse(_))));
        first.remove_created();
        let second = DataDir::open(dir.path()).unwrap();
        drop(first);
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::InUse(_))));
        drop(second);
    }
}
