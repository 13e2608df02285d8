//! Advice for operators when damage keeps a machine from starting.
//!
//! The error tells what is damaged. The remedy depends on what is left:
//!
//! | damaged | replacement |
//! |---|---|
//! | a sealed file | the same file, from a copy of the archive |
//! | a segment, or the end of the log | the other machines; for a single one, a copy of the directory |
//! | the checkpoint that replaces the beginning of the log | a copy of it; otherwise as above |
//! | `node.json` | a copy of it; otherwise as above |
//!
//! Data of another etcd is not damage, but also keeps a machine from starting. So does the cluster, if
//! it still has the machine whose disk was lost, and a directory that is an older or a second copy.

use std::io;
use std::path::Path;

use etcd_base::health::remedy::REPLACE;
use etcd_base::util::printable::Printable;
use etcd_cluster::consensus::Exclusion;
use etcd_cluster::members::taken_name;
use etcd_log::LogError;
use etcd_machine::join::JoinRefused;
use etcd_machine::operations::Outdated;
use etcd_server::process::ServeError;
use etcd_storage::backup::LaterBackup;
use etcd_storage::checkpoint::CheckpointError;
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::directory::recovery::RecoveryError;

/// How to keep the data of an etcd 3.
const TAKE_OVER: &str = "; to keep its keys, run etcdctl snapshot save on the previous cluster, stop it, move this directory away, run etcd restore SNAPSHOT -d DIR --name NAME --initial-cluster MEMBERS on each member, and start again";

/// The remedy for a machine without a cluster, if no single file can be restored.
const RESTORE_ALONE: &str = "if it is the only machine, use an intact copy of its directory (etcd log verify -d COPY), or restore a backup into a new directory (etcd restore BACKUPS -d DIR)";

/// The last resort for a damaged segment.
const KEEP_INTACT_PART: &str = "if this is all that is left, keep what precedes the damage as a new cluster (etcd recover --force-new-cluster --intact-part -d DIR)";

/// The remedy for a member without which the others cannot remove it.
const RECOVER: &str = "if the others are no majority without it, run etcd recover --force-new-cluster -d DIR on the one with the newest data";

/// How a sole member continues with an empty or an old store.
const KEEP_DATA: &str = "to keep this data instead, as a new cluster, run etcd recover --force-new-cluster -d DIR, and start it as before";

/// Returns both ways on for a sole member that has such a store.
fn join_or_keep(outdated: &Outdated) -> String {
    match outdated {
        Outdated::Listed(listed) => {
            let address = Printable(listed.address());
            format!("to join the cluster at {address}, {REPLACE}; {RECOVER}; {KEEP_DATA}")
        }
        Outdated::Backup(LaterBackup(url)) => format!(
            "to get those writes, move this directory away, and restore the backup (etcd restore {url} -d DIR); to join a cluster that has them, {REPLACE}; {KEEP_DATA}"
        ),
    }
}

/// Returns the remedy for a machine that has another history than its cluster.
fn save_writes() -> String {
    format!(
        "keep this directory, and find the writes that only it has (etcd log bisect DIR OTHER, with the directory of another member); then {REPLACE}"
    )
}

/// Returns the remedy if no single file can be restored.
fn replace_machine() -> String {
    format!("in a cluster, {REPLACE}; {RESTORE_ALONE}")
}

/// Returns the remedy for an error that prevents a start; `None` if none is known.
pub(crate) fn advice(error: &ServeError) -> Option<String> {
    match error {
        ServeError::DataDir(DataDirError::Unreadable { path, .. }) => {
            let path = path.display();
            Some(format!("restore {path} from a copy; otherwise, {}", replace_machine()))
        }
        ServeError::DataDir(DataDirError::OtherEtcd { dir, .. }) => Some(format!(
            "choose another directory with -d; or start once with -i, which moves that data into a subdirectory{}",
            if dir.join("member").is_dir() { TAKE_OVER } else { "" }
        )),
        ServeError::DataDir(DataDirError::MemberReplaced(dir)) => Some(format!(
            "to serve a snapshot, stop all members, move this directory away, run etcd restore SNAPSHOT -d DIR --name NAME --initial-cluster MEMBERS on each member, and start again; to serve the earlier data, move {} to another directory",
            dir.join("member").display()
        )),
        ServeError::DataDir(DataDirError::NextToRestored { dir, restored }) => Some(format!(
            "to serve the restored data, set --data-dir to {restored}, or move that directory away and restore into {}; for an empty cluster, move {restored} away",
            dir.display(),
            restored = restored.display()
        )),
        ServeError::DataDir(DataDirError::HidesData { data, .. }) => Some(format!(
            "{}; for an empty cluster, move {} away",
            if data.join("member").is_dir() {
                "to keep that data, follow docs/with-etcd/move.md"
            } else {
                "to serve that data, name its directory in --data-dir"
            },
            data.display()
        )),
        ServeError::DataDir(DataDirError::RestoredForOther(_, name)) => Some(format!(
            "start with --name {name}; if this is another member, remove the directory, and restore the snapshot with the name of this one; a backup is restored on one member only, and the others start empty"
        )),
        ServeError::Join(JoinRefused::Refused { why, .. }) => taken_name(why).map(|name| {
            format!(
                "if this machine replaces {name}, whose disk was lost, run etcd machine remove {name} -d DIR on a running machine, and then start this one again with the same command line; otherwise, choose another name with -n"
            )
        }),
        ServeError::Excluded(Exclusion::Contradiction { .. }) => Some(save_writes()),
        ServeError::WasExcluded { reason, .. } if Exclusion::is_contradiction(reason) => {
            Some(save_writes())
        }
        ServeError::Excluded(_) | ServeError::WasExcluded { .. } => Some(format!(
            "if this machine runs on its current directory elsewhere, delete this copy; otherwise, {REPLACE}; {RECOVER}"
        )),
        ServeError::Outdated(outdated) => Some(join_or_keep(outdated)),
        ServeError::Ownerless(_) => Some(format!(
            "restore node.json from a copy; to start anew, move the data away; otherwise, {}",
            replace_machine()
        )),
        ServeError::Log(error) | ServeError::Recovery(RecoveryError::Log(error)) => of_log(error),
        ServeError::Recovery(RecoveryError::NoStart { dir, .. }) => {
            let dir = dir.display();
            Some(format!("restore the files of {dir} from a copy; otherwise, {}", replace_machine()))
        }
        ServeError::Recovery(RecoveryError::Checkpoint(CheckpointError::Io(error))) => {
            let is_obstacle = error.source.kind() == io::ErrorKind::NotADirectory;
            is_obstacle.then(|| format!("move {} to another directory", error.path.display()))
        }
        ServeError::Recovery(
            RecoveryError::Checkpoint(CheckpointError::NewerFormat { .. })
            | RecoveryError::NewerLogFormat { .. },
        ) => None,
        ServeError::Recovery(_) | ServeError::Vanished(_) => Some(replace_machine()),
        _ => None,
    }
}

fn of_log(error: &LogError) -> Option<String> {
    match error {
        LogError::Damage(damage) => Some(of_file(&damage.path)),
        LogError::Gap(gap) => {
            let path = gap.path.display();
            Some(format!(
                "restore the file before {path} from a copy, if it is in archive/; otherwise, {}",
                replace_machine()
            ))
        }
        LogError::Missing(_) | LogError::Foreign { .. } => Some(replace_machine()),
        LogError::Stray(path) => Some(format!("move {} to another directory", path.display())),
        _ => None,
    }
}

fn of_file(path: &Path) -> String {
    if path.extension().is_some_and(|end| end == "sealed") {
        return format!(
            "restore {} from a copy of the archive, whose files never change; otherwise, {}",
            path.display(),
            replace_machine()
        );
    }
    format!("{}; {KEEP_INTACT_PART}", replace_machine())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_files_can_be_restored_from_a_copy() {
        let damaged = Path::new("d/archive/00000000000000000001-00000000000000000009.sealed");
        let what = of_file(damaged);
        assert!(what.starts_with("restore d/archive/0") && what.contains(" from a copy"), "{what}");
        assert_eq!(
            of_file(Path::new("d/wal/wal-1")),
            format!("{}; {KEEP_INTACT_PART}", replace_machine())
        );
    }
}
