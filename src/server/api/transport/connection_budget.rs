//! Divides the limit on open files between the log, the other machines and the clients.
//!
//! ```text
//! log: a quarter │ machines: a sixteenth │ reserve slots, twice │ clients: the rest
//! ```
//!
//! Clients must not exhaust the files that the machine itself needs: the log has one open for each
//! segment and stops the process if it cannot open another, and the other machines must always be
//! able to connect.

/// The minimum for the log: a few segments, and the files that every process has open.
const MIN_LOG: u64 = 48;

/// The maximum for the log: 32 GiB of segments, which accumulate while none can be sealed.
const MAX_LOG: u64 = 4096;

/// The maximum number of connections from other machines; each needs a few.
const MAX_PEERS: u64 = 256;

/// The maximum number of reserve slots.
const MAX_RESERVE: u64 = 16;

/// The maximum number of client connections, whatever the operating system allows. Each uses about
/// 13 KiB.
const MAX_CLIENTS: u64 = 50_000;

/// The assumed limit on open files if the system does not report one.
const UNKNOWN: u64 = 1024;

/// The maximum number of connections of each type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct ConnectionBudget {
    /// Connections from other machines.
    pub(in crate::api) peers: usize,
    /// Client connections with full service.
    pub(in crate::api) regular: usize,
    /// Client connections that are only served health and metrics.
    pub(in crate::api) reserve: usize,
}

impl ConnectionBudget {
    /// Divides the limit on open files of this process.
    pub(in crate::api) fn divide() -> Self {
        Self::of(rlimit::Resource::NOFILE.get_soft().unwrap_or(UNKNOWN))
    }

    fn of(files: u64) -> Self {
        let log = (files / 4).clamp(MIN_LOG, MAX_LOG);
        let peers = (files / 16).min(MAX_PEERS);
        let reserve = (files / 32).clamp(2, MAX_RESERVE);
        // An evicted connection keeps its file until it is closed.
        let kept = log + peers + 2 * reserve;
        let regular = files.saturating_sub(kept).clamp(1, MAX_CLIENTS);
        let count = |number| usize::try_from(number).unwrap_or(usize::MAX);
        Self { peers: count(peers), regular: count(regular), reserve: count(reserve) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_files_are_for_clients() {
        for (files, regular) in [(128, 64), (1024, 672), (4096, 2784), (1 << 20, 50_000)] {
            assert_eq!(ConnectionBudget::of(files).regular, regular, "{files}");
        }
    }

    #[test]
    fn files_for_the_machine_are_reserved() {
        for files in (128..70_000).step_by(61) {
            let ConnectionBudget { peers, regular, reserve } = ConnectionBudget::of(files);
            let given = (peers + regular + 2 * reserve) as u64;
            assert!(reserve > 1 && given + MIN_LOG <= files, "{files}: {regular}, {reserve}");
        }
    }
}
