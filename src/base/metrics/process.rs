//! The metrics of the process itself, as Prometheus's client libraries name them.

use std::fs;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::{Readings, catalog};

/// What `/proc/self/stat` has of this process; see `proc_pid_stat(5)`.
#[derive(Debug, PartialEq)]
struct Stat {
    /// User and system time, in clock ticks.
    cpu: u64,
    threads: u64,
    /// When the process started, in clock ticks after boot.
    started: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl Stat {
    fn read(text: &str) -> Option<Self> {
        // The name of the program, in parentheses, may contain anything. The state is field 3.
        let (_, fields) = text.rsplit_once(") ")?;
        let fields: Vec<_> = fields.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu: field(14)? + field(15)?,
            threads: field(20)?,
            started: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

/// Returns when the system booted, in seconds since 1970.
fn boot_time() -> Option<u64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

impl Readings {
    /// Adds the metrics of this process. Those that the system does not provide are missing.
    pub(super) fn process(&mut self) {
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            let open = files.count() as u64;
            self.count(&catalog::OPEN_FDS, open);
            self.count(&catalog::OS_FD_USED, open);
        }
        if let Some(max) = getrlimit(Resource::Nofile).current {
            self.count(&catalog::MAX_FDS, max);
            self.count(&catalog::OS_FD_LIMIT, max);
        }
        let max = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
        self.count(&catalog::VIRTUAL_MEMORY_MAX, max);
        let stat = fs::read_to_string("/proc/self/stat").ok();
        let Some(stat) = stat.and_then(|text| Stat::read(&text)) else { return };
        let ticks = clock_ticks_per_second();
        self.count(&catalog::CPU_SECONDS, stat.cpu / ticks);
        self.count(&catalog::THREADS, stat.threads);
        self.count(&catalog::VIRTUAL_MEMORY, stat.virtual_bytes);
        let resident = stat.resident_pages * page_size() as u64;
        self.count(&catalog::RESIDENT_MEMORY, resident);
        if let Some(boot) = boot_time() {
            self.count(&catalog::START_TIME, boot + stat.started / ticks);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_for_any_program_name() {
        let text = "7 (a) b) S 1 7 7 0 -1 4194560 900 0 0 0 31 11 0 0 20 0 5 0 8600 \
                    541000000 2500 18446744073709551615 1 1 0\n";
        let expected = Stat {
            cpu: 42,
            threads: 5,
            started: 8600,
            virtual_bytes: 541_000_000,
            resident_pages: 2500,
        };
        assert_eq!(Stat::read(text), Some(expected));
        assert_eq!(Stat::read("7 (a) S 1"), None);
    }

    #[test]
    fn all_process_metrics_exist() {
        let mut readings = Readings::default();
        readings.process();
        assert_eq!(readings.families.len(), 10);
    }
}
