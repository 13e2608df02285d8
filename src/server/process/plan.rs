//! Decides what a start does with its data directory. It only reads, and needs no lock; `prepare` acts.
//!
//! | the directory has | the start |
//! |---|---|
//! | no machine, or the start has `-i` | creates or joins a cluster |
//! | a machine | continues with it. With `--force-new-cluster`, it first drops all other members |
//! | a `member/` that `etcdutl snapshot restore` has just made | converts it, and sets earlier data aside |
//! | any other `member/`, or data of etcd 0.x | is refused |
//!
//! A `member/` on which etcd has run is never converted. A rolling change of the program would otherwise
//! split the cluster: the other members would continue without this one.

use std::error::Error;
use std::path::{Path, PathBuf};

use etcd_base::util::error_chain::ErrorChain;
use etcd_storage::directory::data_dir::{DataDirError, check_other_etcd, identity_of};
use etcd_storage::directory::marker::was_forced;
use etcd_storage::directory::restored_file::RestoredFile;
use etcd_storage::etcd_files::member::{EtcdMember, RestoredMember, UnusableMember};

use super::error::ServeError;
use super::options::Options;

/// What a start does with its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StartPlan {
    /// Create or join a cluster, as a new machine.
    New,
    /// Continue with the machine that is there.
    Resume,
    /// Make the machine that is there the only member of a new cluster.
    ForceNewCluster,
    /// Convert a restored member of etcd.
    Adopt(RestoredMember),
}

/// Why a start cannot adopt a member of etcd, force a new cluster, or run a mirror. The data is unchanged, or the
/// start can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// `member/` is not a fresh restore.
    #[error(
        "cannot adopt {dir}/member: {}; a start only adopts the unused output of etcdutl snapshot restore; to keep its keys, stop all members with SIGTERM, move {dir} away, copy the directory with the highest revision to each member as OLD, and run etcd restore OLD -d DIR --name NAME --initial-cluster MEMBERS there; to start without them, move {dir}/member away",
        ErrorChain(why),
        dir = dir.display()
    )]
    Unadoptable {
        /// The data directory.
        dir: PathBuf,
        /// The reason.
        why: UnusableMember,
    },
    /// A member of the cluster that the restore replaces responds at this address.
    #[error(
        "cannot adopt member/: a member of the earlier cluster still runs at {0}; stop all of its members, restore each from the same snapshot, and start again"
    )]
    EarlierCluster(String),
    /// Another member responds at this address.
    #[error(
        "cannot force a new cluster: another member still runs at {0}; stop it, or start without --force-new-cluster; if it is of an unrelated cluster, run etcd recover --force-new-cluster -d DIR"
    )]
    Survivor(String),
    /// Other members use TLS, so this machine cannot ask whether they run.
    #[error(
        "cannot force a new cluster: its members use TLS between each other, and these settings do not; start with the previous settings, or run etcd recover --force-new-cluster -d DIR"
    )]
    WithoutTls,
    /// The flag may be left over on all restored members, which would each become a cluster.
    #[error(
        "cannot force a new cluster: this machine was just restored as one of several members; start without --force-new-cluster, or restore it as the only member"
    )]
    RestoredWithOthers,
    /// `--mirror` names the directory of an etcd.
    #[error("{} has the data of etcd; give the mirror a directory of its own with -d", .0.display())]
    MirrorInEtcd(PathBuf),
    /// TLS on one machine would cut it off from the others.
    #[error(
        "a mirror with credentials needs TLS between its machines, and this one has none; if the others have TLS, give it its flags; otherwise start each with --cluster-secret and --peer-plain-too, and then without --peer-plain-too"
    )]
    MirrorWithoutTls,
    /// Any process could join it.
    #[error(
        "a mirror with credentials must verify its machines; add --cluster-secret, or give them certificates"
    )]
    MirrorWithUnverifiedPeers,
    /// The conversion or the recovery has failed.
    #[error("cannot {0}")]
    Failed(&'static str, #[source] Box<dyn Error + Send + Sync>),
}

impl StartPlan {
    /// Returns what a start with these options would do. It may still be refused because of what responds at
    /// the addresses of other members.
    ///
    /// # Errors
    ///
    /// With the error of the start, if that refuses the directory.
    pub(crate) fn of(options: &Options) -> Result<Self, ServeError> {
        let dir = &options.data_dir;
        if options.start_empty {
            return Ok(Self::New);
        }
        match check_other_etcd(dir) {
            Err(_) if EtcdMember::is_in(dir) => adoptable(options).map(Self::Adopt),
            Err(error) => Err(error.into()),
            Ok(()) if forces_new_cluster(options) && is_restored_with_others(dir)? => {
                Err(PlanError::RestoredWithOthers.into())
            }
            Ok(()) if identity_of(dir)?.is_none() => Ok(Self::New),
            Ok(()) if forces_new_cluster(options) => Ok(Self::ForceNewCluster),
            Ok(()) => Ok(Self::Resume),
        }
    }
}

/// Returns whether `--force-new-cluster` is set, and was not left over from the last start.
pub(super) fn forces_new_cluster(options: &Options) -> bool {
    options.force_new_cluster && !was_forced(&options.data_dir)
}

fn is_restored_with_others(dir: &Path) -> Result<bool, DataDirError> {
    Ok(RestoredFile::read(dir)?.is_some_and(|restored| !restored.others.is_empty()))
}

/// Returns the restored member in the directory, if the settings fit it.
fn adoptable(options: &Options) -> Result<RestoredMember, ServeError> {
    let dir: &Path = &options.data_dir;
    let restored = EtcdMember::open(dir).and_then(|member| member.as_restored());
    let member = restored.map_err(|why| PlanError::Unadoptable { dir: dir.to_owned(), why })?;
    let (is_forced, is_alone) = (forces_new_cluster(options), member.members.len() == 1);
    if is_forced && !is_alone {
        return Err(PlanError::RestoredWithOthers.into());
    } else if !is_forced && is_alone && options.lists_others() {
        return Err(ServeError::RestoredAlone);
    } else if !is_alone && options.is_named && options.name != member.name {
        return Err(DataDirError::RestoredForOther(dir.to_owned(), member.name).into());
    }
    Ok(member)
}
