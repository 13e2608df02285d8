//! A lease lasts for its whole lifetime in real time, however the wall clock jumps, and without the
//! time in which its computer is suspended. The tests run a real machine on the runtime's paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_base::health::Code;
use etcd_base::util::clock::Clock;
use etcd_cluster::authentication::Principal;
use etcd_log::{LeaseId, LogTime, Ttl};
use etcd_machine::operations::{Client, Node, assemble};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::durability::clock::{bootstrapped_log, parts};
use crate::support::{WAIT_TIMEOUT, timeout};

const LEASE: LeaseId = LeaseId(1);
const LIFETIME: Duration = Duration::from_secs(40);

/// Jumps in seconds: less than a tenth of the lifetime; more; one that logged time catches up with
/// during the lifetime; a day.
const JUMPS: [u64; 4] = [2, 30, 62, 86_400];

struct Machine {
    node: Node,
    client: Client,
    clock: Clock,
    /// How many seconds the wall clock has jumped ahead.
    ahead: Arc<AtomicU64>,
    /// For how many seconds the computer was suspended.
    suspended: Arc<AtomicU64>,
    _dir: TempDir,
}

impl Machine {
    async fn start() -> Self {
        let (dir, ahead) = (TempDir::new().unwrap(), Arc::new(AtomicU64::new(0)));
        let (begun, jumped) = (Instant::now(), Arc::clone(&ahead));
        let clock = Clock::new(move || {
            let passed = LogTime(begun.elapsed().as_nanos().try_into().unwrap());
            passed.plus_seconds(1_373_500_000 + jumped.load(Ordering::Relaxed))
        });
        let suspended = Arc::new(AtomicU64::new(0));
        let slept = Arc::clone(&suspended);
        let clock = clock.with_uptime(move || {
            begun.elapsed() + Duration::from_secs(slept.load(Ordering::Relaxed))
        });
        let parts = parts(dir.path(), bootstrapped_log(), clock.clone());
        let (node, _) = assemble::start(parts).await.unwrap();
        node.introduce().await;
        Self { client: node.client(Principal::Owner), node, clock, ahead, suspended, _dir: dir }
    }

    async fn jump(&self, seconds: u64) {
        sleep(Duration::from_secs(1)).await;
        self.ahead.store(seconds, Ordering::Relaxed);
    }

    /// The clock of the runtime stands still meanwhile, as the monotonic one does.
    async fn suspend(&self, seconds: u64) {
        self.jump(seconds).await;
        self.suspended.store(seconds, Ordering::Relaxed);
    }

    async fn grant(&self) -> Instant {
        let (asked, ttl) = (Instant::now(), Ttl::new(LIFETIME.as_secs()).unwrap());
        self.client.grant_lease(LEASE, ttl, WAIT_TIMEOUT).await.unwrap();
        asked
    }

    async fn keep_alive(&self) -> Instant {
        let asked = Instant::now();
        assert!(self.client.keep_lease_alive(LEASE, WAIT_TIMEOUT).await.unwrap().is_some());
        asked
    }

    /// Checks that the lease ends soon after its lifetime, and not within it.
    async fn lease_ends_in_time(&self, since: Instant, jump: u64) {
        while self.node.now().state.tree().leases().get(LEASE).is_some() {
            assert!(since.elapsed() < LIFETIME * 3 / 2, "no end after a jump of {jump} s");
            sleep(Duration::from_millis(100)).await;
        }
        let lived = since.elapsed();
        assert!(lived >= LIFETIME, "the lease lived for {lived:?} after a jump of {jump} s");
    }
}

#[tokio::test(start_paused = true)]
async fn lease_granted_before_a_jump_keeps_its_lifetime() {
    timeout::begin();
    for jump in JUMPS {
        let machine = Machine::start().await;
        let granted = machine.grant().await;
        machine.jump(jump).await;
        machine.lease_ends_in_time(granted, jump).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lease_granted_after_a_jump_keeps_its_lifetime() {
    timeout::begin();
    for jump in JUMPS {
        let machine = Machine::start().await;
        machine.jump(jump).await;
        let granted = machine.grant().await;
        sleep(LIFETIME / 4).await;
        let status = machine.client.lease(LEASE, false, WAIT_TIMEOUT).await.unwrap().unwrap();
        assert!(status.left <= LIFETIME * 3 / 4, "{status:?} after a jump of {jump} s");
        machine.lease_ends_in_time(granted, jump).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lease_extended_while_logged_time_catches_up_keeps_its_lifetime() {
    timeout::begin();
    let machine = Machine::start().await;
    let mut extended = machine.grant().await;
    machine.jump(86_400).await;
    for _ in 0..4 {
        sleep(LIFETIME / 2).await;
        extended = machine.keep_alive().await;
    }
    machine.lease_ends_in_time(extended, 86_400).await;
}

#[tokio::test(start_paused = true)]
async fn jumps_on_an_idle_machine_do_not_double_a_lifetime() {
    timeout::begin();
    let machine = Machine::start().await;
    let granted = machine.grant().await;
    let jumping = async {
        for seconds in 1..u64::MAX {
            sleep(LIFETIME / 4).await;
            machine.jump(seconds).await;
        }
    };
    tokio::select! {
        () = jumping => {}
        () = machine.lease_ends_in_time(granted, 1) => {}
    }
}

/// Ever further ahead; ahead and back; the same by a day; and ahead by a day and then by two.
#[tokio::test(start_paused = true)]
async fn abandoned_lease_ends_on_a_busy_machine_whose_clock_keeps_stepping() {
    timeout::begin();
    let steps: [fn(u64) -> u64; 4] =
        [|step| step * 5, |step| step % 2 * 30, |step| step % 2 * 86_400, |step| step % 3 * 86_400];
    for ahead in steps {
        let machine = Machine::start().await;
        let granted = machine.grant().await;
        let stepping = async {
            for step in 1..u64::MAX {
                machine.jump(ahead(step)).await;
                let (other, ttl) = (LeaseId(1 + step), Ttl::MIN);
                machine.client.grant_lease(other, ttl, WAIT_TIMEOUT).await.unwrap();
            }
        };
        tokio::select! {
            () = stepping => {}
            () = machine.lease_ends_in_time(granted, ahead(1)) => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn logged_time_catches_up_although_a_lease_is_kept_alive() {
    timeout::begin();
    let machine = Machine::start().await;
    machine.grant().await;
    machine.jump(65).await;
    for _ in 0..8 {
        sleep(LIFETIME / 2).await;
        machine.keep_alive().await;
    }
    let behind = machine.clock.now().0 - machine.node.now().state.position().time.0;
    assert!(Duration::from_nanos(behind) < Duration::from_secs(1), "{behind} ns");
}

#[tokio::test(start_paused = true)]
async fn suspension_counts_for_logged_time_but_not_for_a_lease() {
    timeout::begin();
    for time in JUMPS {
        let machine = Machine::start().await;
        let granted = machine.grant().await;
        machine.suspend(time).await;
        let woken = machine.clock.now();
        machine.client.grant_lease(LeaseId(2), Ttl::MIN, WAIT_TIMEOUT).await.unwrap();
        assert!(machine.node.now().state.position().time >= woken, "after {time} s");
        machine.lease_ends_in_time(granted, time).await;
    }
}

#[tokio::test(start_paused = true)]
async fn client_has_time_to_reconnect_after_a_suspension() {
    timeout::begin();
    let machine = Machine::start().await;
    machine.grant().await;
    sleep(LIFETIME.saturating_sub(Duration::from_secs(3))).await;
    machine.suspend(86_400).await;
    // The lease had two seconds left.
    sleep(Duration::from_secs(4)).await;
    machine.keep_alive().await;
}

#[tokio::test(start_paused = true)]
async fn jump_is_reported_until_logged_time_has_caught_up_and_a_suspension_is_not() {
    timeout::begin();
    let is_reported = async |machine: &Machine| {
        sleep(Duration::from_secs(2)).await;
        machine.node.conditions().iter().any(|it| it.is_any(&[Code::ClockAheadOfLog]))
    };
    let suspended = Machine::start().await;
    suspended.suspend(75).await;
    assert!(!is_reported(&suspended).await);

    let jumped = Machine::start().await;
    jumped.jump(75).await;
    assert!(is_reported(&jumped).await);
    sleep(Duration::from_secs(150)).await;
    assert!(!is_reported(&jumped).await);
}
