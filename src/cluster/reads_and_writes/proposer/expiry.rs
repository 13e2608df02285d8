//! Expiry: when a leader has to advance the logged time so that keys expire, and how far.
//!
//! ```text
//! clock    ────────────────────────────────────▶
//! deadlines      ·· ········ ········ ········ ·
//! logged      ────────────▲────────▲────────▲──▲  one batch each
//! ```
//!
//! If many keys are due at once, each batch expires only a limited number, so that no request waits
//! long for it. The logged time may therefore lag behind the clock until all of them have expired.

use std::time::Duration;

use etcd_log::{Command, LogTime, Restore, RestoreChange, Revert, SetBytes, TestAndSet, Ttl};
use etcd_projections::ExpiryIndex;

use super::leases::LeaseGuard;
use super::{BATCH_COMMANDS, ProposerContext};

/// The number of keys that a batch expires, in addition to those with the same deadline as the last
/// one: mostly keys written by one batch, or by batches with the same logged time. This takes as
/// long as a full batch of commands.
const EXPIRIES: usize = BATCH_COMMANDS;

/// The longest time to rely on a timer for the next deadline.
const MAX_TIMER: Duration = Duration::from_millis(500);

/// Returns the time of a batch that is made at `now`: earlier, if too many keys are due.
pub(super) fn batch_time(expiry: &ExpiryIndex, now: LogTime) -> LogTime {
    expiry.time_for(now, EXPIRIES)
}

/// Extends each time to live by the lag of the batch's time behind the clock, in whole seconds, so
/// that no key expires early.
pub(super) fn extend_ttls(lag: Duration, commands: &mut [Command]) {
    let seconds = lag.as_secs() + u64::from(lag.subsec_nanos() > 0);
    let extended = |ttl: Ttl| ttl.saturating_add(seconds);
    for command in commands.iter_mut().map(Command::inner_mut) {
        if let Command::RestoreStaged(revert) = command {
            revert.lag = seconds;
        }
        if let Command::Restore(Restore { changes, .. }) | Command::Revert(Revert { changes, .. }) =
            command
        {
            for change in changes {
                if let RestoreChange::Set { ttl: Some(ttl), .. }
                | RestoreChange::SetBytes { ttl: Some(ttl), .. }
                | RestoreChange::SetLeased { ttl: Some(ttl), .. } = change
                {
                    *ttl = extended(*ttl);
                }
            }
        }
        if let Command::Set { ttl: Some(ttl), .. }
        | Command::Create { ttl: Some(ttl), .. }
        | Command::TestAndSet(TestAndSet { ttl: Some(ttl), .. })
        | Command::SetBytes(SetBytes { ttl: Some(ttl), .. })
        | Command::Refresh { ttl, .. } = command
        {
            *ttl = extended(*ttl);
        }
    }
}

/// Waits until this machine leads, and a key or a batch for the leases is due.
pub(super) async fn wait_until_due(context: &ProposerContext, leases: &LeaseGuard) {
    let ProposerContext { consensus, published, clock, .. } = context;
    let heartbeat = consensus.timing.heartbeat;
    loop {
        leases.work();
        if !consensus.leads() {
            leases.interrupt();
        }
        if leases.is_held(context) {
            tokio::time::sleep(heartbeat).await;
            leases.interrupt();
            continue;
        }
        let (applied, next) = {
            let now = published.now();
            let until = |(deadline, _)| clock.until(deadline, now.state.position().time);
            let (of_keys, of_leases) =
                (now.state.expiry().next().map(until), leases.until_due(context, &now.state));
            (now.applied, of_keys.into_iter().chain(of_leases).min())
        };
        // The first entry of a new leader has no commands, and ends this wait too.
        let changed = published.wait_for(|now| now.applied != applied);
        match next {
            Some(Duration::ZERO) if consensus.leads() => return,
            // Another machine has to expire the key. Check again at the next heartbeat.
            Some(Duration::ZERO) => tokio::time::sleep(heartbeat).await,
            Some(wait) => {
                // Timers use the monotonic clock. The clock of the deadlines may be set, or advance
                // while the machine is suspended.
                let waiting = tokio::time::timeout(wait.min(MAX_TIMER), changed);
                let has_ended = matches!(waiting.await, Ok(None));
                if has_ended {
                    // No more entries will be applied: consensus has stopped.
                    return std::future::pending().await;
                }
            }
            None => {
                if changed.await.is_none() {
                    return std::future::pending().await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_log::{Batch, IdempotentCommand, Index, KeyPath, Restore};
    use etcd_projections::State;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn set(number: usize, ttl: u64) -> Command {
        let key = KeyPath::clean(&format!("/k/{number}")).unwrap();
        Command::Set { key, value: Arc::from("x"), ttl: Ttl::new(ttl) }
    }

    #[test]
    fn many_keys_that_are_due_at_once_expire_in_many_batches() {
        let keys = 50_000;
        let mut state = State::new(10);
        for first in (0..keys).step_by(BATCH_COMMANDS) {
            let numbers = first..keys.min(first + BATCH_COMMANDS);
            let commands = numbers.map(|number| set(number, 60)).collect();
            state.commit(&Batch::new(LogTime(first as u64 + 1), commands));
        }
        assert_eq!(state.expiry().len(), keys);
        let now = LogTime(100 * SECOND);
        let mut batches = 0;
        while state.position().time < now {
            // Writes continue in between.
            let batch = Batch::new(batch_time(state.expiry(), now), vec![set(batches, 600)]);
            let commits = state.commit(&batch).len();
            assert!(commits <= 2 * EXPIRIES, "{commits} at once");
            batches += 1;
        }
        assert!(batches <= keys / EXPIRIES + 2, "{batches} batches");
        assert_eq!(state.expiry().len(), batches);
    }

    #[test]
    fn batch_time_is_the_clocks_if_few_keys_are_due() {
        let mut state = State::new(10);
        assert_eq!(batch_time(state.expiry(), LogTime(SECOND)), LogTime(SECOND));
        state.commit(&Batch::new(LogTime(1), (0..EXPIRIES).map(|number| set(number, 1)).collect()));
        assert_eq!(batch_time(state.expiry(), LogTime(9 * SECOND)), LogTime(9 * SECOND));
        // One of them is one too many.
        state.commit(&Batch::new(LogTime(2), vec![set(EXPIRIES, 1)]));
        assert_eq!(batch_time(state.expiry(), LogTime(9 * SECOND)), LogTime(SECOND + 1));
        assert_eq!(batch_time(state.expiry(), LogTime(SECOND + 1)), LogTime(SECOND + 1));
    }

    fn revert(ttl: u64) -> Command {
        let set = |ttl| RestoreChange::Set { key: KeyPath::root(), value: Arc::from("x"), ttl };
        let changes = vec![set(Ttl::new(ttl)), set(None)];
        let (key, at, base) = (KeyPath::root(), Index(1), Index(2));
        Command::Restore(Restore { key, at, base, changes })
    }

    #[test]
    fn no_key_expires_early() {
        for (lag, ttl) in [(0, 5), (1, 6), (SECOND, 6), (SECOND + 1, 7)] {
            let mut commands = vec![
                set(1, 5),
                Command::Delete { key: KeyPath::root() },
                revert(5),
                Command::Create { key: KeyPath::root(), value: Arc::from("x"), ttl: Ttl::new(5) },
            ];
            // The request's hash stays that of the original command.
            let asked = IdempotentCommand::new("x".parse().unwrap(), Index(0), set(1, 5));
            commands.push(Command::As(asked.clone()));
            extend_ttls(Duration::from_nanos(lag), &mut commands);
            let create =
                Command::Create { key: KeyPath::root(), value: Arc::from("x"), ttl: Ttl::new(ttl) };
            let asked = Command::As(IdempotentCommand { command: Box::new(set(1, ttl)), ..asked });
            let compensated = [set(1, ttl), commands[1].clone(), revert(ttl), create, asked];
            assert_eq!(commands, compensated, "after {lag} ns");
        }
    }
}
