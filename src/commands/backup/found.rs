//! Finding the series at a place.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytesize::ByteSize;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::Index;
use etcd_storage::backup::{
    BackupError, BackupStore, BackupUrl, Drafts, Identities, Listing, Series, StoredSeries,
};

use super::BackupCommandError;
use crate::log::ToolError;

/// How often a series that keeps changing is read.
const MAX_ATTEMPTS: usize = 3;

/// The interval between lines that show the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A series that has files.
#[derive(Clone)]
pub(crate) struct Found {
    pub cluster: String,
    pub machine: String,
    pub(crate) series: StoredSeries,
    pub listing: Listing,
    /// The command after which it should have every state, if that is recorded.
    pub(crate) expected_reach: Option<Index>,
}

/// The directory of a series.
struct Folder {
    cluster: String,
    machine: String,
    /// The path below the URL.
    path: String,
}

impl Found {
    /// Returns the series at a URL: all of a destination, those of a cluster (`URL/CLUSTER`), or one
    /// (`URL/CLUSTER/MACHINE`). Their files will be fetched to `drafts`.
    pub(crate) fn all(
        url: &BackupUrl,
        identities: &Identities,
        drafts: &Drafts,
    ) -> Result<Vec<Self>, BackupCommandError> {
        let destination = url.open()?;
        let on_progress = Arc::new(progress_lines());
        let mut all = Vec::new();
        for Folder { cluster, machine, path } in folders(&*destination, url)? {
            let mut series = StoredSeries::open(Arc::clone(&destination), url, path, drafts)?;
            series.identities = identities.clone();
            series.on_progress = Arc::clone(&on_progress) as _;
            let listing = series.list()?;
            if !listing.is_empty() {
                let expected_reach = series.expected_reach()?;
                all.push(Self { cluster, machine, series, listing, expected_reach });
            }
        }
        if all.is_empty() { Err(BackupCommandError::Nothing(url.clone())) } else { Ok(all) }
    }

    /// Returns the last command that it is known to have had.
    pub(crate) fn known_last(&self) -> Index {
        Index(self.listing.last().0 + u64::from(self.listing.lacks_end(self.expected_reach)))
    }

    /// Fails if its newest parts are known to be missing.
    pub(crate) fn check_end(&self) -> Result<(), ToolError> {
        if self.listing.lacks_end(self.expected_reach) {
            Err(self.missing_after(self.listing.last()))
        } else {
            Ok(())
        }
    }

    pub(super) fn missing_after(&self, last: Index) -> ToolError {
        let why = format!("files are missing after command {last} in {}", self.series.location);
        BackupError::Damaged(why).into()
    }

    /// Reads the series. What seems to be damage may be a change by its machine, so it is read again after one.
    pub(crate) fn read<T>(
        &self,
        mut read: impl FnMut(&Self) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        let mut found = self.clone();
        for _ in 1..MAX_ATTEMPTS {
            let error = match read(&found) {
                Err(error) if is_damage(&error) => error,
                result => return result,
            };
            let now = self.series.list()?;
            let files: HashSet<_> = now.files().collect();
            if found.listing.files().all(|it| files.contains(it))
                || now.last() < self.listing.last()
            {
                return Err(error);
            }
            tracing::warn!("the backup has changed while it was read; fetching it again");
            found.listing = now;
        }
        read(&found)
    }
}

/// Returns whether an error is the fault of the files of a series. A full disk or a lost connection is not.
pub(crate) fn is_damage(error: &ToolError) -> bool {
    match error {
        ToolError::Backup(error) => error.is_fault_of_file(),
        other => matches!(other, ToolError::Replay(_) | ToolError::Differs { .. }),
    }
}

/// Returns what logs the progress of long reads. Unlike a bar, lines also reach the log of a service or a pod.
fn progress_lines() -> impl Fn(&'static str, u64, u64) {
    let limit = RateLimit::every(PROGRESS_INTERVAL);
    let _first = limit.is_due();
    move |what, done, total| {
        if limit.is_due() {
            tracing::info!("reading {what}: {} of {}", ByteSize(done), ByteSize(total));
        }
    }
}

/// Ignores directories with other names, which do not belong to backups and may not even be readable.
fn folders(
    destination: &dyn BackupStore,
    url: &BackupUrl,
) -> Result<Vec<Folder>, BackupCommandError> {
    let is_series =
        |names: &[String]| names.iter().any(|it| it == "archive" || it == "checkpoints");
    let url = url.absolute()?.to_string();
    let mut above = url.trim_end_matches('/').rsplit('/').map(str::to_owned);
    let last = above.next().unwrap_or_default();
    let top = destination.folders("")?;
    if is_series(&top) && (top.iter().any(|it| it == "archive") || Series::parse(&last).is_some()) {
        let cluster = above.next().unwrap_or_default();
        return Ok(vec![Folder { cluster, machine: last, path: ".".to_owned() }]);
    }

    let mut found = Vec::new();
    for name in top.into_iter().filter(|name| Series::parse(name).is_some()) {
        let below = destination.folders(&name)?;
        if is_series(&below) {
            found.push(Folder { cluster: last.clone(), machine: name.clone(), path: name });
            continue;
        }
        for machine in below.into_iter().filter(|name| Series::parse(name).is_some()) {
            found.push(Folder {
                cluster: name.clone(),
                path: format!("{name}/{machine}"),
                machine,
            });
        }
    }
    Ok(found)
}
