//! The arguments of `etcd restore`, which include all flags of `etcdutl snapshot restore`.

use std::error::Error;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Args, value_parser};
use etcd_base::util::point_in_time::PointInTime;
use etcd_storage::backup::BackupUrl;

use super::take_over::SnapshotRestore;
use super::{Restore, Room, Target};
use crate::backup::args::IdentityArg;
use crate::flags::values::{parse_name, parse_size};
use crate::flags::when::WhenParser;
use crate::recover::args::CompatibleArg;
use crate::restore;
use crate::serve::default_names::DEFAULT_NAME;
use crate::serve::etcd_settings::{Members, parse_members, parse_switch};
use crate::shared::output::wait;

/// Half of the revisions that can be taken over, which leaves the rest to the snapshot.
const MAX_BUMP: u64 = 1 << 61;

/// What to restore.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
#[command(after_help = "\
After the loss of all machines, restore one, and start it as before.
The others then join it, with empty directories:
  etcd restore /mnt/backups -d node1

Replace etcd, on each of its members:
  etcd restore snapshot.db -d /var/lib/etcd --name a \\
    --initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380

Go back to an older snapshot of etcd, so that watching clients notice it:
  etcd restore old.db -d node1 --bump-revision 1000000000 --mark-compacted

To bring back earlier values of keys while the cluster runs, use etcd undo.")]
pub(crate) struct RestoreArgs {
    /// Backups, or a snapshot or data directory of etcd
    #[arg(value_name = "PATH|URL")]
    from: BackupUrl,
    /// Further places with backups of the same cluster
    #[arg(value_name = "PLACE")]
    others: Vec<BackupUrl>,
    /// Restore the state at this point in time: an index, a
    /// date and time, or a duration before the end (-1h30m)
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, value_parser = WhenParser, verbatim_doc_comment)]
    at: Option<PointInTime>,
    /// Accept a point in time before authentication
    /// was enabled: any client can read and write
    #[arg(long, requires = "at", verbatim_doc_comment)]
    allow_open: bool,
    /// If the newest state is damaged, restore the last
    /// intact one, and lose all later writes
    #[arg(long, conflicts_with = "at", verbatim_doc_comment)]
    intact_part: bool,
    /// Bring at most this much history; 0 for the state
    /// alone [default: what fits on the volume]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, verbatim_doc_comment)]
    history: Option<u64>,
    /// Data directory of the new machine (new or empty)
    /// [default for a snapshot: NAME.etcd]
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'd', long = "data-dir", value_name = "DIR")]
    into: Option<PathBuf>,
    /// Name of the new machine [default: that of the machine
    /// in the backup]
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'n', long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    #[command(flatten)]
    identity: IdentityArg,
    #[command(flatten)]
    compatible: CompatibleArg,
    #[command(flatten)]
    snapshot: SnapshotArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Snapshot of etcd")]
struct SnapshotArgs {
    /// Members of the new cluster
    #[arg(long, value_name = "NAME=URL,...", value_parser = parse_members)]
    initial_cluster: Option<Members>,
    /// Accept a snapshot without a hash
    #[arg(long, value_name = "BOOL", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    skip_hash_check: Option<bool>,
    /// Add this to the revision
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(..=MAX_BUMP))]
    bump_revision: Option<u64>,
    /// Compact at the raised revision
    #[arg(long, value_name = "BOOL", value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    mark_compacted: Option<bool>,
    /// Ignored: the log is in the data directory
    #[arg(long, hide = true)]
    wal_dir: Option<String>,
    /// Ignored: a machine registers its address when it starts
    #[arg(long, hide = true)]
    initial_advertise_peer_urls: Option<String>,
    /// Ignored: each restore creates another cluster id
    #[arg(long, hide = true)]
    initial_cluster_token: Option<String>,
    /// Ignored: it is a setting of bbolt
    #[arg(long, hide = true)]
    initial_memory_map_size: Option<u64>,
}

impl RestoreArgs {
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let Self {
            from,
            others,
            at,
            allow_open,
            intact_part,
            history,
            into,
            name,
            identity,
            compatible,
            snapshot,
        } = self;
        let revision_bump = snapshot.revision_bump()?;
        let without_hash = snapshot.skip_hash_check == Some(true);
        let is_for_snapshot =
            snapshot.initial_cluster.is_some() || without_hash || revision_bump > 0;
        if snapshot.wal_dir.is_some_and(|dir| !dir.is_empty()) {
            tracing::warn!(
                "ignoring the WAL directory: the log is in the data directory; start the machine without that setting"
            );
        }
        match from {
            BackupUrl::Folder(file) if SnapshotRestore::takes(&file) || is_for_snapshot => {
                if at.is_some() {
                    return Err(usage("--at is for backups; a snapshot has no times").into());
                }
                if compatible.release.is_some() {
                    return Err(usage(
                        "--compatible-with is for backups; restore a snapshot with that release",
                    )
                    .into());
                }
                if intact_part || history.is_some() || !others.is_empty() {
                    return Err(usage(
                        "--intact-part, --history and further places are for backups",
                    )
                    .into());
                }
                let name = name.unwrap_or_else(|| DEFAULT_NAME.to_owned());
                let into = into.unwrap_or_else(|| format!("{name}.etcd").into());
                let members = snapshot.initial_cluster.map_or_default(|it| it.0);
                let what =
                    SnapshotRestore { file, without_hash, revision_bump, into, name, members };
                wait(async |out| what.run(out))
            }
            from => {
                let missing = || {
                    usage(&format!("{from} is not a snapshot file, and backups need --data-dir"))
                };
                let into = into.ok_or_else(missing)?;
                let newest = if intact_part { Target::LastIntact } else { Target::Newest };
                let what = Restore {
                    from: [from].into_iter().chain(others).collect(),
                    target: at.map_or(newest, Target::At),
                    room: history.map(Room::Log),
                    into,
                    name,
                    identities: identity.read()?,
                    compatible_with: compatible.release,
                    allows_open: allow_open,
                };
                wait(async |out| restore::restore(&what, out))
            }
        }
    }
}

impl SnapshotArgs {
    /// Returns what is added to the revision. Without the compaction, a watch would continue across the
    /// lost writes.
    fn revision_bump(&self) -> Result<u64, clap::Error> {
        let bump = self.bump_revision.unwrap_or(0);
        if (bump > 0) != (self.mark_compacted == Some(true)) {
            return Err(usage("--mark-compacted and a --bump-revision above 0 require each other"));
        }
        Ok(bump)
    }
}

fn usage(text: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::ArgumentConflict, format!("{text}\n"))
}
