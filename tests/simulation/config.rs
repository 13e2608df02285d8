//! The configuration of a run: the cluster, its sizes and limits, the clients, and the weights of faults.
//!
//! A seed leaves many kinds of faults out and favours others. With all kinds in every run, each would be
//! rare, and they would hide each other.

use std::time::Duration;

use etcd_cluster::consensus::Timing;

use super::dice::Dice;
use super::schedule::KINDS;

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are drawn independently")]
pub(crate) struct Config {
    pub(crate) seed: u64,
    /// The number of machines at the start.
    pub(crate) machines: usize,
    /// Whether they read only the log format of the last release, until they restart.
    pub(crate) is_old: bool,
    pub(crate) timing: Timing,
    /// The capacity of the event ring.
    pub(crate) ring: usize,
    /// The size of the batches after which a checkpoint is written.
    pub(crate) checkpoint_bytes: u64,
    pub(crate) data_limit: u64,
    /// The size of a segment of the real log; `None` for the log in memory.
    pub(crate) segment_bytes: Option<u32>,
    /// The longest sync of a healthy disk.
    pub(crate) max_sync: Duration,
    /// The shortest and the longest latency. On long links, batches overlap.
    pub(crate) latency_ms: (u64, u64),
    /// Whether connections, and attempts to connect, outlast a cut link.
    pub(crate) retransmits: bool,
    /// The number of clients of each API on a machine, and their longest pause between requests.
    pub(crate) clients: usize,
    pub(crate) v3_clients: usize,
    pub(crate) client_pause_ms: u64,
    pub(crate) max_value_bytes: usize,
    pub(crate) has_auth: bool,
    pub(crate) has_erasures: bool,
    /// The weight of each of [`KINDS`].
    pub(crate) weights: Vec<usize>,
    /// The longest time between two faults, and the longest fault.
    pub(crate) fault_pause_ms: u64,
    pub(crate) fault_ms: u64,
    /// The kind of the fault that lasts long, if one does.
    pub(crate) lasting: Option<usize>,
    /// The longest time between two actions of the operator.
    pub(crate) action_pause_ms: u64,
    /// Whether there are only handovers and late proposals, so that every outcome must be known.
    pub(crate) is_calm: bool,
    /// Whether disks are set back and members are cloned at any time, so that writes may be lost.
    pub(crate) has_copies: bool,
    /// Whether only the probes send requests. The other clients expect the whole history on each machine.
    pub(crate) has_only_probes: bool,
    /// Whether the leader gets bursts of writes.
    pub(crate) has_bursts: bool,
}

impl Config {
    /// Draws the configuration of a seed.
    pub(crate) fn draw(seed: u64) -> Self {
        let dice = Dice::new(!seed);
        let heartbeat = Duration::from_millis(*dice.pick(&[50, 100, 100, 100]));
        let may_last: Vec<_> = (0..KINDS.len()).filter(|at| KINDS[*at].may_last).collect();
        let drawn = Self {
            seed,
            machines: *dice.pick(&[1, 2, 3, 3, 3, 3, 4, 5]),
            is_old: dice.one_in(6),
            timing: Timing { heartbeat, election: (6 * heartbeat, 12 * heartbeat), seed: None },
            ring: *dice.pick(&[1, 5, 20, 1000]),
            checkpoint_bytes: *dice.pick(&[5_000, 20_000, 20_000, 200_000]),
            data_limit: *dice.pick(&[15_000, 30_000, u64::MAX, u64::MAX, u64::MAX]),
            segment_bytes: dice.one_in(6).then(|| *dice.pick(&[16 << 10, 32 << 10, 128 << 10])),
            max_sync: Duration::from_millis(*dice.pick(&[1, 4, 4, 40])),
            latency_ms: *dice.pick(&[(1, 1), (1, 8), (3, 8), (10, 40)]),
            retransmits: dice.one_in(2),
            clients: 1 + dice.below(2),
            v3_clients: dice.below(3),
            client_pause_ms: *dice.pick(&[60, 120, 250]),
            max_value_bytes: *dice.pick(&[1, 1, 100, 1000]),
            has_auth: dice.one_in(2),
            has_erasures: dice.one_in(4),
            weights: KINDS.iter().map(|kind| kind.weight * dice.pick(&[0, 0, 1, 1, 6])).collect(),
            fault_pause_ms: *dice.pick(&[600, 1500, 3000]),
            fault_ms: *dice.pick(&[400, 1500, 3000, 4500]),
            lasting: dice.one_in(3).then(|| *dice.pick(&may_last)),
            action_pause_ms: *dice.pick(&[800, 3000, 6000]),
            is_calm: false,
            has_copies: false,
            has_only_probes: false,
            has_bursts: false,
        };
        if seed % 6 == 4 {
            return drawn.with_copies(&dice);
        }
        if drawn.machines == 1 || !dice.one_in(12) {
            // Near the data limit, batches do not overlap.
            return Self { has_bursts: drawn.data_limit == u64::MAX && dice.one_in(3), ..drawn };
        }
        Self {
            is_calm: true,
            weights: Vec::new(),
            lasting: None,
            action_pause_ms: 800,
            // An erasure or a received checkpoint makes outcomes unknown.
            has_erasures: false,
            checkpoint_bytes: 1 << 20,
            ..drawn
        }
    }

    /// Adds copies. Only the log in memory can be copied, and histories are compared by digests that erasures would reset.
    fn with_copies(self, dice: &Dice) -> Self {
        Self {
            has_copies: true,
            machines: *dice.pick(&[2, 3, 3, 3, 3, 3, 4, 5]),
            segment_bytes: None,
            has_erasures: false,
            // A copy would not know the version of its machine, and a data limit would be a problem of its own.
            is_old: false,
            data_limit: u64::MAX,
            ..self
        }
    }

    /// Three machines with few requests, for tests that choose their faults.
    pub(crate) fn plain() -> Self {
        Self {
            machines: 3,
            ring: 20,
            checkpoint_bytes: 10_000,
            data_limit: u64::MAX,
            max_sync: Duration::from_millis(4),
            latency_ms: (1, 8),
            clients: 1,
            client_pause_ms: 600,
            max_value_bytes: 1,
            has_auth: true,
            ..Self::default()
        }
    }

    /// The same with requests in progress most of the time.
    pub(crate) fn busy() -> Self {
        Self { clients: 2, client_pause_ms: 60, checkpoint_bytes: 20_000, ..Self::plain() }
    }
}
