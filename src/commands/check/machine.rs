//! Checks what the settings of a member name: its certificates, its data directory, and its place in the cluster.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use etcd_base::tls::{TlsFileError, objection_to_client};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::paths_in;
use etcd_base::v3_messages::Member;
use etcd_server::process::{Options, client_tls, peer_tls};
use etcd_storage::directory::data_dir::identity_of;

use super::report::Level::{Obstacle, Unchecked, Warning};
use super::report::Subject::{Certificates, Directory, Members};
use super::report::{Fact, Report};
use super::source::{DATABASE, Process};

/// Loads the certificates as a start does, and verifies those of clients as their port would. A member that
/// `is_alone` needs no valid one for peers.
pub(super) fn check_certificates(
    options: &Options,
    clients: &[PathBuf],
    is_alone: bool,
    report: &mut Report,
) {
    let invalid = |error: TlsFileError| format!("{}; replace that file", ErrorChain(&error));
    let port = report.with_warnings(Certificates, || client_tls(options));
    match (port, &options.tls.clients) {
        (Err(error), _) => report.add(Obstacle, Certificates, invalid(error)),
        (Ok(_), Some(port)) => {
            for client in clients {
                let objection = objection_to_client(port, client);
                if let Some(objection) = objection.unwrap_or_else(|error| Some(invalid(error))) {
                    report.add(Obstacle, Certificates, objection);
                }
            }
        }
        (Ok(_), None) => {}
    }
    let Some(files) = options.tls.peers.clone() else { return };
    match report.with_warnings(Certificates, || peer_tls(options, files)) {
        Err(error) => report.add(Obstacle, Certificates, invalid(error)),
        Ok(tls) => {
            if let Some(objection) = tls.objection_of_peers(&options.peer_address()) {
                report.add(if is_alone { Warning } else { Obstacle }, Certificates, objection);
            }
        }
    }
}

/// Checks that the data directory of the options is the one that etcd uses. Elsewhere, a start would create an
/// empty cluster. Returns the real one, if it is found.
pub(super) fn check_directory(
    options: &Options,
    process: Option<Process>,
    report: &mut Report,
) -> Option<PathBuf> {
    let dir = std::path::absolute(&options.data_dir).unwrap_or_else(|_| options.data_dir.clone());
    let (shown, database) = (dir.display(), dir.join(DATABASE));
    if matches!(identity_of(&dir), Ok(Some(_))) && !database.exists() {
        let message = format!("{shown} has the data of this store; compare it with --snapshot");
        report.add(Warning, Directory, message);
        return Some(dir);
    }
    if let Some(error) = fs::metadata(&database).err()
        && error.kind() == ErrorKind::PermissionDenied
    {
        let message = format!("cannot read {shown}: {error}; run this as root, or as its owner");
        report.add(Unchecked, Directory, message);
        return None;
    }
    let real = match process.and_then(|process| Some((process, process.database()?))) {
        Some((_, open)) if is_same_file(&open, &database) => Some(dir.clone()),
        Some((process, _)) if !is_same_file(&process.root(), Path::new("/")) => {
            let message = format!(
                "the process is in a container, whose {shown} is not that of this computer, and other files may differ too; run this in that container"
            );
            report.add(Unchecked, Directory, message);
            return None;
        }
        Some((_, open)) => fs::read_link(open).ok()?.ancestors().nth(3).map(Path::to_owned),
        None => find_data(&dir, &options.name),
    };
    match &real {
        Some(real) if *real == dir => check_movable(real, report),
        Some(real) => {
            let real = real.display();
            let message = format!(
                "the data is in {real}, but with these settings this store would use {shown}; set --data-dir to {real}"
            );
            report.add(Obstacle, Directory, message);
        }
        None => {
            let message = format!(
                "{shown} has no {DATABASE}, so it is not the data directory of this member; give all of its settings, or use --pid"
            );
            report.add(Obstacle, Directory, message);
        }
    }
    real
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    id(one).is_some_and(|one| Some(one) == id(other))
}

/// Looks for the data of etcd in a directory, and where a missing setting would put it: under the name of the
/// member, and one level below or above.
fn find_data(dir: &Path, name: &str) -> Option<PathBuf> {
    let near = [dir.to_owned(), dir.with_file_name(format!("{name}.etcd"))].into_iter();
    let mut near =
        near.chain(paths_in(dir).unwrap_or_default()).chain(dir.parent().map(Into::into));
    near.find(|dir| dir.join(DATABASE).exists())
}

/// Warns of a directory that cannot be renamed to make room for the restored one.
fn check_movable(dir: &Path, report: &mut Report) {
    let device = |path: &Path| fs::metadata(path).ok().map(|it| it.dev());
    if device(dir) != device(&dir.join("..")) {
        let message = format!(
            "{} is a mount point, and cannot be moved away before the restore; move its contents to another disk instead",
            dir.display()
        );
        report.add(Warning, Directory, message);
    }
}

/// Checks the options against the members that the cluster has now. etcd ignores some of them after its first start.
pub(super) fn check_members(options: &Options, members: &[Member], report: &mut Report) {
    for Member { id, name, is_learner, .. } in members {
        if name.is_empty() {
            let message = format!(
                "member {id:x} was added and has never started; start it, or remove it with etcdctl member remove {id:x}"
            );
            report.add(Warning, Members, message);
        } else if *is_learner {
            let message = format!(
                "{name} is a learner, and would get a vote; to prevent that, omit it from the restore, and add it afterwards"
            );
            report.add(Warning, Members, message);
        }
    }
    let (name, address) = (&options.name, options.peer_address());
    let has_address = |url: &String| url.split_once("://").is_some_and(|(_, it)| it == address);
    let is_alone = is_alone(members);
    match members.iter().find(|member| member.name == *name) {
        None => {
            let message = format!(
                "the cluster has no member {name}; set --name to the name that etcdctl member list shows"
            );
            report.add(if is_alone { Warning } else { Obstacle }, Members, message);
        }
        Some(own) if !is_alone && !own.peer_urls.iter().any(has_address) => {
            let message = format!(
                "the other members reach {name} at {}, but this store would announce {address}; correct --initial-advertise-peer-urls",
                own.peer_urls.join(",")
            );
            report.add(Obstacle, Members, message);
        }
        Some(_) => {}
    }
    if options.force_new_cluster {
        let message = "--force-new-cluster is still set, and the first start would act on it, or stop; remove it";
        report.add(if is_alone { Warning } else { Obstacle }, Members, message);
    }
    if is_alone && options.lists_others() {
        let message = "the cluster has one member, but the settings list others, so the first start would stop; remove them from --initial-cluster";
        report.add(Obstacle, Members, message);
    }
}

fn started(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| !member.name.is_empty())
}

pub(super) fn is_alone(members: &[Member]) -> bool {
    started(members).count() == 1
}

/// Returns the value of `--initial-cluster` for the restore, which is the same on all members.
pub(super) fn member_list(members: &[Member]) -> Fact {
    let urls = started(members).flat_map(|member| {
        member.peer_urls.iter().map(move |url| format!("{}={url}", member.name))
    });
    let mut urls: Vec<_> = urls.collect();
    urls.sort();
    Fact::Text(urls.join(","))
}
