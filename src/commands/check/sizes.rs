//! Checks the size of the data against the memory and the disk of this computer.

use std::fs;
use std::path::Path;

use bytesize::ByteSize;
use etcd_base::health::Usage;
use etcd_base::memory::{Memory, MemoryPlan, limit_of_process};
use etcd_base::util::files::paths_in;
use etcd_cluster::reads_and_writes::data_limit::Limits;
use etcd_server::process::Options;
use etcd_storage::directory::file_system::measure_file_system;

use super::data::DataSize;
use super::report::Level::{Obstacle, Unchecked, Warning};
use super::report::Subject::Sizes;
use super::report::{Fact, Report};
use super::source::Process;

/// The volume that `docs/operate/disk.md` asks for, without history: so many times the data, and so many bytes.
const DISK_FACTOR: u64 = 6;
const DISK_BYTES: u64 = 400 << 20;

/// Checks the data against the limits of a machine with these options, in the place of a process or of this one.
pub(super) fn check_memory(
    size: DataSize,
    options: &Options,
    process: Option<Process>,
    report: &mut Report,
) {
    let of_process = process.and_then(|Process(id)| limit_of_process(id));
    let plan = MemoryPlan::of(of_process.unwrap_or_else(|| Memory::default().plan().total()));
    let limits =
        report.with_warnings(Sizes, || Limits::of(&plan, options.data_limit, options.quota));
    for warning in options.of_etcd.request_limits.warnings(&plan) {
        report.add(Warning, Sizes, warning);
    }
    report.state("footprint", Fact::Bytes(size.footprint));
    report.state("data limit", Fact::Bytes(limits.footprint));
    report.state("memory", Fact::Bytes(plan.total()));
    let remedy = if options.data_limit.is_some() { "raise --data-limit" } else { "add memory" };
    let of_memory = ("the footprint", size.footprint, "the data limit", limits.footprint, remedy);
    let of_quota = |quota| ("the data", size.bytes, "--quota-backend-bytes", quota, "raise that");
    for (what, used, limit, max, remedy) in
        [of_memory].into_iter().chain(limits.quota.map(of_quota))
    {
        let (level, relation) = match Usage::of(used, max) {
            Usage::Normal => continue,
            Usage::High => (Warning, "is close to"),
            Usage::Full => (Obstacle, "reaches"),
        };
        let (used, max) = (ByteSize(used), ByteSize(max));
        let message = format!(
            "{what} of {used} {relation} {limit} of {max}, at which new keys are refused; {remedy}, or delete keys"
        );
        report.add(level, Sizes, message);
    }
}

/// Checks the free space of the volume with the data directory of etcd, which stays there for the way back.
pub(super) fn check_disk(size: DataSize, options: &Options, dir: &Path, report: &mut Report) {
    let free = match measure_file_system(dir) {
        Ok((free, _)) => free,
        Err(error) => {
            let message = format!("cannot measure the disk of {}: {error}", dir.display());
            return report.add(Unchecked, Sizes, message);
        }
    };
    // A restore writes all history that etcd has. Retention trims it only later.
    let reserve = options.reserve.free.saturating_add(options.reserve.ballast);
    let needed =
        (DISK_FACTOR * size.bytes + DISK_BYTES).max(size.with_history.saturating_add(reserve));
    report.state("disk needed", Fact::Bytes(needed));
    report.state("disk free", Fact::Bytes(free));
    if free >= needed {
        return;
    }
    let (level, remedy) = if free + bytes_below(&dir.join("member")) >= needed {
        (Warning, "move the old data directory to another disk before the restore")
    } else {
        (Obstacle, "enlarge the volume, or use another one")
    };
    let (dir, free, needed) = (dir.display(), ByteSize(free), ByteSize(needed));
    let message = format!("the disk of {dir} has {free} free, and needs {needed}; {remedy}");
    report.add(level, Sizes, message);
}

fn bytes_below(path: &Path) -> u64 {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => {
            paths_in(path).unwrap_or_default().iter().map(|path| bytes_below(path)).sum()
        }
        found => found.map_or(0, |file| file.len()),
    }
}
