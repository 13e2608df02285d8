//! The memory and the cores that are available to this process.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use crate::util::os::total_memory;

/// The assumed limit if the system does not report one.
const UNKNOWN: u64 = 1 << 30;

/// The address space that the allocator of glibc reserves for each of its arenas.
const ARENA_BYTES: u64 = 64 << 20;

/// The arenas for each core, at most.
const ARENAS_PER_CORE: u64 = 8;

/// The threads of a busy machine besides one for each core. A thread uses one arena.
const OTHER_THREADS: u64 = 16;

/// Returns the memory limit of this process, in bytes: the lowest of the memory of the computer, the
/// limits of its control group and the groups above it, `ulimit -d`, and what `ulimit -v` leaves.
pub fn limit() -> u64 {
    let of_system = of_system(total_memory(), |path| fs::read_to_string(path).unwrap_or_default());
    let of_data = getrlimit(Resource::Data).current;
    let of_addresses = getrlimit(Resource::As).current.map(|bytes| usable(bytes, arenas()));
    [of_data, of_addresses].into_iter().flatten().fold(of_system.unwrap_or(UNKNOWN), u64::min)
}

/// Returns the lowest of the memory of the computer, and the limits of the control groups of another process.
pub fn limit_of_process(id: u32) -> Option<u64> {
    of_system(total_memory(), |path| {
        let own = path.strip_prefix("/proc/self");
        let path = own.map_or(path.into(), |file| Path::new(&format!("/proc/{id}")).join(file));
        fs::read_to_string(path).unwrap_or_default()
    })
}

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the most arenas that the allocator may use.
fn arenas() -> u64 {
    let cores = cores() as u64;
    let set = std::env::var("MALLOC_ARENA_MAX").ok().and_then(|text| text.parse().ok());
    set.filter(|set| *set > 0).unwrap_or(ARENAS_PER_CORE * cores).min(cores + OTHER_THREADS)
}

/// Returns how much of an address space can hold data. Arenas take addresses that they may never use.
fn usable(addresses: u64, arenas: u64) -> u64 {
    addresses.saturating_sub(arenas * ARENA_BYTES).max(addresses / 8)
}

/// Returns the lowest of the `total` memory and the limits of the control groups. `read` returns the text
/// of a file, which is empty if there is none.
fn of_system(total: Option<u64>, read: impl Fn(&Path) -> String) -> Option<u64> {
    let memberships = read(Path::new("/proc/self/cgroup"));
    let group = |controller: &str| {
        memberships.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(group)
        })
    };
    // Version 2 names no controller. Above `memory.high`, the kernel all but stops a process.
    let files = [
        ("/sys/fs/cgroup", group(""), "memory.max"),
        ("/sys/fs/cgroup", group(""), "memory.high"),
        ("/sys/fs/cgroup/memory", group("memory"), "memory.limit_in_bytes"),
        ("/sys/fs/cgroup/memory", group("memory"), "memory.stat"),
    ];
    // The last ancestor is the root, at which a container has its own group.
    let paths = files.into_iter().flat_map(|(mount, group, file)| {
        let groups = Path::new(group.unwrap_or_default()).ancestors();
        groups.map(move |group| Path::new(mount).join(group).join(file))
    });
    let of_groups = paths.filter_map(|path| limit_in(&read(&path)));
    of_groups.chain(total).min()
}

/// Reads a file with one number, or the statistics of version 1. Only these have the limits of the groups above a container.
fn limit_in(text: &str) -> Option<u64> {
    let inherited = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit on a computer with 1 MiB, and with these files in `/sys/fs/cgroup`.
    fn limit_with(memberships: &str, files: &[(&str, &str)]) -> Option<u64> {
        of_system(Some(1 << 20), |path| match path.to_str().unwrap() {
            "/proc/self/cgroup" => memberships.to_owned(),
            path => {
                let name = path.strip_prefix("/sys/fs/cgroup/").unwrap();
                let found = files.iter().find(|(file, _)| *file == name);
                found.map_or_else(String::new, |(_, text)| format!("{text}\n"))
            }
        })
    }

    #[test]
    fn computer_is_the_limit_without_a_lower_one() {
        assert_eq!(limit_with("0::/a\n", &[("a/memory.max", "max")]), Some(1 << 20));
        assert_eq!(limit_with("0::/a\n", &[("a/memory.max", "9999999")]), Some(1 << 20));
        assert_eq!(of_system(None, |_| String::new()), None);
        assert!(limit() > 1 << 20);
    }

    #[test]
    fn every_group_above_the_process_limits_it() {
        for group in ["", "a/", "a/b/"] {
            for file in ["memory.max", "memory.high"] {
                let files = [(&*format!("{group}{file}"), "500"), ("a/c/memory.max", "1")];
                assert_eq!(limit_with("0::/a/b\n", &files), Some(500), "{group}{file}");
            }
            let files = [(&*format!("memory/{group}memory.limit_in_bytes"), "600")];
            assert_eq!(limit_with("5:cpu:/c\n4:blkio,memory:/a/b\n0::/\n", &files), Some(600));
        }
    }

    #[test]
    fn group_outside_the_container_limits_it() {
        let stat = "cache 1\nhierarchical_memory_limit 700\nhierarchical_memsw_limit 2";
        let files =
            [("memory/memory.limit_in_bytes", "9223372036854771712"), ("memory/memory.stat", stat)];
        assert_eq!(limit_with("4:memory:/pod/container\n", &files), Some(700));
    }

    #[test]
    fn arenas_take_a_part_of_the_address_space() {
        assert_eq!(usable(4 << 30, 16), 3 << 30);
        assert_eq!(usable(16 << 30, 32), 14 << 30);
        assert_eq!(usable(1 << 30, 1), 960 << 20);
        assert_eq!(usable(1 << 30, 16), 128 << 20);
    }
}
