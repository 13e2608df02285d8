//! The backup task of a machine: its settings, its status, and its series at a destination.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{ClusterId, Index, Retain};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::BackupError;
use super::drafts::Drafts;
use super::encryption::Recipient;
use super::layout::Series;
use super::mount::Mount;
use super::part::PartSizes;
use super::reach_file::ReachFile;
use super::series::StoredSeries;
use super::shared::{BackupState, Checked, Cleanliness};
use super::source::BackupSource;
use super::store::{BackupStore, BackupUrl};

/// Opens a destination.
type Open = fn(&BackupUrl) -> Result<Arc<dyn BackupStore>, BackupError>;

/// The settings of a continuous backup.
#[derive(Clone, Debug)]
pub struct Continuous {
    /// Its destination.
    pub url: BackupUrl,
    /// The interval between copies. If all machines are lost, so are the writes of about one.
    pub interval: Duration,
    /// How much history it keeps.
    pub retain: Retain,
    /// The interval at which the newest chain is read back.
    pub check_interval: Duration,
}

/// A task that backs up the log of a machine. Clones share their state.
#[derive(Clone, Debug)]
pub struct BackupTask {
    pub(super) source: BackupSource,
    pub(super) drafts: Drafts,
    /// The public key for which the files are encrypted, if they are.
    pub recipient: Option<Recipient>,
    pub continuous: Option<Continuous>,
    pub started: Instant,
    pub(super) shared: Arc<BackupState>,
    pub(super) sizes: PartSizes,
    pub(super) open: Open,
}

/// The progress of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The backup's directory at its destination.
    pub folder: String,
    /// The last command in the backup.
    pub index: Index,
    /// Whether the backup contains all committed commands.
    #[serde(rename = "all")]
    pub is_all: bool,
    /// Whether the backup has an erasure whose values it may still have.
    #[serde(rename = "needsCleaning", default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_cleaning: bool,
}

/// The series of a machine's cluster at a destination.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) destination: Arc<dyn BackupStore>,
    /// Where it was mounted when it was opened.
    pub(super) mount: Option<Mount>,
    url: BackupUrl,
    source: BackupSource,
    drafts: Drafts,
}

impl BackupTask {
    /// Returns the task of a machine, with a place for temporary files.
    pub fn new(
        source: BackupSource,
        drafts: Drafts,
        recipient: Option<Recipient>,
        continuous: Option<Continuous>,
    ) -> Self {
        Self {
            source,
            drafts,
            recipient,
            continuous,
            started: Instant::now(),
            shared: Arc::default(),
            sizes: PartSizes::DEFAULT,
            open: BackupUrl::open,
        }
    }

    /// Replaces how destinations are opened, and the size at which short parts are joined.
    pub fn simulated(self, open: Open, long_bytes: u64) -> Self {
        Self { open, sizes: PartSizes::of(long_bytes), ..self }
    }

    /// Returns the last command in the continuous backup, if there is one.
    pub fn backed_up(&self) -> Option<Index> {
        self.continuous.as_ref().map(|_| self.shared.facts().copied)
    }

    /// Returns how far the continuous backup is with the erasures, if there is one.
    pub fn cleanliness(&self) -> Option<Cleanliness> {
        self.continuous.as_ref().map(|_| self.shared.facts().cleanliness.clone())
    }

    /// Returns what the last check of the continuous backup has found.
    pub fn checked(&self) -> Checked {
        self.shared.facts().checked.clone()
    }

    /// Makes the continuous backup copy at once.
    pub fn wake(&self) {
        self.shared.wake.notify_one();
    }

    /// Opens a destination, with the drafts of the calling thread. Fails if it is that of
    /// the continuous backup, and is no longer mounted.
    pub(super) fn place(&self, url: &BackupUrl, drafts: &Drafts) -> Result<Place, BackupError> {
        let mount = Mount::of(url);
        let recorded = ReachFile::read(&self.source, url);
        if let (Some(mount), Some(earlier)) = (&mount, recorded.mount_point()) {
            mount.require(earlier)?;
        }

        drafts.create_folder()?;
        Ok(Place {
            destination: (self.open)(url)?,
            mount,
            url: url.clone(),
            source: self.source.clone(),
            drafts: drafts.clone(),
        })
    }
}

impl Place {
    /// Returns the series of another cluster at the same destination.
    pub(super) fn of_cluster(&self, cluster: ClusterId) -> Self {
        Self { source: BackupSource { cluster, ..self.source.clone() }, ..self.clone() }
    }

    /// Reads what the machine has recorded of this destination.
    pub(super) fn reach_file(&self) -> ReachFile {
        ReachFile::read(&self.source, &self.url)
    }

    /// Returns all series, by machine and oldest first.
    pub(super) fn all(&self) -> Result<Vec<Series>, BackupError> {
        let names = self.destination.folders(&self.source.cluster.to_string())?;
        let mut all: Vec<_> = names.iter().filter_map(|name| Series::parse(name)).collect();
        all.sort();
        Ok(all)
    }

    /// Returns those of this machine, oldest first.
    pub(super) fn own(&self) -> Result<Vec<Series>, BackupError> {
        let mut own = self.all()?;
        own.retain(|series| series.node == self.source.node);
        Ok(own)
    }

    /// Fails if the destination has an encrypted series of this cluster, or of one that it replaces. A series that
    /// cannot be read is skipped: it may belong to another user.
    pub(super) fn refuse_plain_beside_encrypted(&self) -> Result<(), BackupError> {
        for cluster in iter::once(&self.source.cluster).chain(&self.source.replaces) {
            let place = self.of_cluster(*cluster);
            let all = place.all().unwrap_or_default();
            let mut opened = all.into_iter().filter_map(|series| place.open(series).ok());
            if let Some(encrypted) = opened.find(|series| series.recipient.is_some()) {
                return Err(BackupError::BesideEncrypted(encrypted.location));
            }
        }
        Ok(())
    }

    pub(super) fn open(&self, series: Series) -> Result<StoredSeries, BackupError> {
        let destination = Arc::clone(&self.destination);
        let folder = series.folder(self.source.cluster);
        let stored = StoredSeries::open(destination, &self.url, folder, &self.drafts)?;
        let disk = self.source.checkpoints.disk().clone();
        Ok(StoredSeries { disk, mount: self.mount.clone(), ..stored })
    }
}
