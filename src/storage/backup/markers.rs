//! The small files at the top of a series. Each is one line, and a restore works without it.

use etcd_log::{Index, NodeId};
use etcd_projections::Erasure;
use serde::{Deserialize, Serialize};

use super::BackupError;
use super::encryption::Recipient;
use super::series::StoredSeries;

/// The public key for which the series is encrypted.
const RECIPIENT: &str = "recipient";

/// A random token of the process that continues the series, or [`CLOSED`].
const WRITER: &str = "writer";

/// No process may continue the series.
const CLOSED: &str = "closed";

/// The last command of the base at which the series begins. Writing it shortens the series atomically.
const START: &str = "start";

/// The command after which the series once had every state. It shows the loss of the oldest files.
const REACH: &str = "reach";

/// The newest erasure whose values have left the series.
const ERASED: &str = "erased";

/// The same as [`Done`]. If one of the two is damaged, the lower number counts.
const ERASURES: &str = "erasures";

/// In a versioned bucket, up to two [`OldVersion`]s, oldest first.
const OLD_VERSIONS: &str = "old-versions";

/// The erasures that are done.
#[derive(Serialize, Deserialize)]
struct Done {
    newest: Index,
    /// A later erasure of the same keys need not repeat these. They name keys, so an encrypted series lists none.
    all: Vec<Erasure>,
}

/// The last version that some erasures have replaced. Versions cannot be listed, but they expire in order.
#[derive(Serialize, Deserialize)]
struct OldVersion {
    /// The erasure before those.
    after: Index,
    /// A version of [`ERASURES`].
    version: String,
}

impl StoredSeries {
    /// Returns the line in a file, which is empty if the file is missing or unreadable.
    pub(super) fn read_text(&self, path: &str) -> Result<String, BackupError> {
        match self.read_text_strictly(path) {
            Err(error) if error.refusal_of(path).is_some() => Ok(String::new()),
            read => read,
        }
    }

    /// The same, but fails for an unreadable file. Without its line, a series would pass for unowned or clean.
    fn read_text_strictly(&self, path: &str) -> Result<String, BackupError> {
        let mut bytes = Vec::new();
        let read = self.destination.read(&self.below(path), &mut |piece| {
            bytes.extend_from_slice(piece);
            Ok(())
        });
        match read {
            Err(error) if !error.is_missing() && !error.is_bad_sector_in(path) => Err(error),
            _ => Ok(String::from_utf8_lossy(&bytes).trim().to_owned()),
        }
    }

    pub(super) fn write_text(&self, path: &str, line: &str) -> Result<(), BackupError> {
        self.writable()?.write_text(&self.below(path), line, &self.drafts)
    }

    fn read_index(&self, path: &str) -> Result<Option<Index>, BackupError> {
        Ok(self.read_text(path)?.parse().ok().map(Index))
    }

    pub(super) fn stored_recipient(&self) -> Result<Option<Recipient>, BackupError> {
        Ok(self.read_text(RECIPIENT)?.parse().ok())
    }

    /// Names the key for which the next files are encrypted, unless the series does.
    pub(super) fn set_recipient(
        &mut self,
        recipient: Option<&Recipient>,
    ) -> Result<(), BackupError> {
        if let Some(recipient) = recipient.filter(|_| self.recipient.is_none()) {
            self.write_text(RECIPIENT, &recipient.to_string())?;
            self.recipient = Some(recipient.clone());
        }
        Ok(())
    }

    /// Makes this process the writer. Returns its token.
    pub(super) fn take_ownership(&self) -> Result<String, BackupError> {
        let token = NodeId::random().to_string();
        self.write_text(WRITER, &token)?;
        Ok(token)
    }

    /// Fails if the series no longer has a token: it was emptied or swapped, or has another writer.
    pub(super) fn check_owner(&self, token: &str) -> Result<(), BackupError> {
        if self.read_text_strictly(WRITER)? == token {
            Ok(())
        } else {
            // A bare mount point looks like an emptied destination.
            self.writable()?;
            Err(BackupError::Replaced(self.location.clone()))
        }
    }

    pub(super) fn close(&self) -> Result<(), BackupError> {
        if self.is_closed()? { Ok(()) } else { self.write_text(WRITER, CLOSED) }
    }

    pub(super) fn is_closed(&self) -> Result<bool, BackupError> {
        Ok(self.read_text_strictly(WRITER)? == CLOSED)
    }

    pub(super) fn start(&self) -> Result<Index, BackupError> {
        Ok(self.read_index(START)?.unwrap_or_default())
    }

    pub(super) fn set_start(&self, base: Index) -> Result<(), BackupError> {
        self.write_text(START, &base.0.to_string())
    }

    /// Returns the command after which it should have every state, if that is recorded.
    pub fn expected_reach(&self) -> Result<Option<Index>, BackupError> {
        let Some(reach) = self.read_index(REACH)? else { return Ok(None) };
        Ok(Some(reach.max(self.start()?)))
    }

    pub(super) fn set_reach(&self, reach: Index) -> Result<(), BackupError> {
        self.write_text(REACH, &reach.0.to_string())
    }

    pub fn erased(&self) -> Result<Index, BackupError> {
        let Some(erased) = self.read_index(ERASED)? else { return Ok(Index(0)) };
        Ok(self.done()?.map_or(erased, |done| erased.min(done.newest)))
    }

    fn done(&self) -> Result<Option<Done>, BackupError> {
        Ok(serde_json::from_str(&self.read_text(ERASURES)?).ok())
    }

    /// Takes back that the erasures after one are done.
    pub(super) fn limit_erased(&self, erasure: Index) -> Result<(), BackupError> {
        if self.erased()? > erasure {
            self.write_text(ERASED, &erasure.0.to_string())?;
        }
        Ok(())
    }

    /// Returns the erasures that are known to be done.
    pub(super) fn done_erasures(&self) -> Result<Vec<Erasure>, BackupError> {
        let erased = self.erased()?;
        let mut done = self.done()?.map_or_default(|done| done.all);
        done.retain(|erasure| erasure.command.index <= erased);
        Ok(done)
    }

    /// Records that no current file has the values of some erasures. Old versions may, also of another series.
    pub(super) fn set_erased(&self, done: &[Erasure]) -> Result<(), BackupError> {
        let Some(newest) = done.iter().map(|it| it.command.index).max() else { return Ok(()) };
        let all = if self.recipient.is_none() { done.to_vec() } else { Vec::new() };
        let line = serde_json::to_string(&Done { newest, all }).expect("erasures are plain data");
        self.write_text(ERASURES, &line)?;
        if let Some(version) = self.destination.version_of(&self.below(ERASURES))? {
            let mut old = self.old_versions()?;
            // The first one stays, so that it expires however frequent erasures are.
            match old.get_mut(1) {
                Some(second) => second.version = version,
                None => old.push(OldVersion { after: self.erased()?, version }),
            }
            self.write_text(OLD_VERSIONS, &serde_json::to_string(&old).expect("plain data"))?;
            self.write_text(ERASURES, &line)?;
        }
        self.write_text(ERASED, &newest.0.to_string())
    }

    /// Fails while the destination keeps versions from before the end of an erasure.
    pub fn check_old_versions(&self) -> Result<(), BackupError> {
        match self.old_versions()?.first() {
            Some(oldest) => Err(BackupError::OldVersions(self.location.clone(), oldest.after)),
            None => Ok(()),
        }
    }

    /// Returns those that have not expired.
    fn old_versions(&self) -> Result<Vec<OldVersion>, BackupError> {
        let recorded: Vec<OldVersion> =
            serde_json::from_str(&self.read_text_strictly(OLD_VERSIONS)?).unwrap_or_default();
        let mut kept = Vec::new();
        for old in recorded {
            if self.destination.has_version(&self.below(ERASURES), &old.version)? {
                kept.push(old);
            }
        }
        Ok(kept)
    }
}
