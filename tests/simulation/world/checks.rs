//! The invariants of a world: at every tick, and at the end.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::consensus::Consensus;
use etcd_log::{Batch, Command, Digest, LogFormat};
use etcd_machine::operations::Node;
use etcd_projections::{Position, State};

use super::super::real_log::RealDisk;
use super::{Inner, MAX_DETECTION_COMMANDS, SETTLING, World};

/// Whether a batch has commands that the current format does not allow, except those that raise it,
/// and those that an erasure has rewritten later.
fn exceeds_format(batch: &Batch, in_force: LogFormat) -> bool {
    let mut commands = batch.commands.iter().filter(|command| !command.is_redacted());
    commands.any(|command| {
        !matches!(command, Command::Sync { .. } | Command::Upgrade { .. })
            && command.format() > in_force
    })
}

impl Inner {
    /// Checks that a state equals that of all other machines at its position, or that its damage is found in time.
    fn check_digest(&mut self, name: &str, state: &State) -> Result<(), String> {
        let Position { index, event, time } = state.position();
        let digest = state.digest();
        if let Some((lost, since)) = &self.damaged
            && *lost == name
        {
            let is_late = index.0 > since + MAX_DETECTION_COMMANDS;
            let known = self.digests.get(&(index.0, event.0, time.0));
            if is_late && known == Some(&digest) {
                // The machine installed the checkpoint of another one, which replaced the
                // damaged state.
                self.damaged = None;
                self.trace
                    .push(format!("{} {name} is repaired at {index}", self.elapsed.as_millis()));
            } else if is_late && known.is_some() {
                return Err(format!("{name} lost a key before #{since}, but continues at {index}"));
            }
            return Ok(());
        }
        // A machine that was behind may get entries from which values are erased. The erasure itself restores its digest.
        if digest == Digest::ERASED {
            return Ok(());
        }
        let known = *self.digests.entry((index.0, event.0, time.0)).or_insert(digest);
        if known != digest {
            return Err(format!("{name} has digest {digest} at {index}, another machine {known}"));
        }
        Ok(())
    }
}

impl World {
    /// Whether all running machines have the whole history, or none.
    pub(crate) fn history_is_fetched(&self) -> bool {
        let up = self.machines_up();
        let whole = up.iter().filter(|(name, ..)| self.stored(name).disk().history().is_some());
        [0, up.len()].contains(&whole.count())
    }

    /// Checks the invariants of every tick.
    pub(crate) fn check(&self, elapsed: Duration) -> Result<(), String> {
        self.lock().elapsed = elapsed;
        self.probes.set_elapsed(elapsed);
        let changed = self.machines_that_changed();
        if self.config.has_copies {
            self.check_histories(&changed)?;
        }
        let has_split = self.has_split();
        for (name, node, consensus) in changed {
            let published = node.now();
            self.check_format(&name, &published.state)?;
            let mut inner = self.lock();
            if let Some(applied) = published.applied
                && inner.stored[&name].disk().may_lose(applied)
            {
                return Err(format!("{name} has applied {applied} before its disk has it"));
            }
            if let Some(term) = consensus.leads_in() {
                let vote = (term.0, consensus.me().0);
                let overruled = inner.leaders.range((Bound::Excluded(vote), Bound::Unbounded));
                let first = overruled.map(|(_, (_, since))| *since).min();
                // A machine that is paused after its election shows that only when it runs again.
                let paused = inner.last_paused.get(&name).copied().unwrap_or_default();
                if !has_split
                    && !inner.leaders.contains_key(&vote)
                    && first.is_some_and(|first| first.max(paused) + SETTLING < elapsed)
                {
                    return Err(format!("{name} becomes leader in the past {term}"));
                }
                if let Entry::Vacant(new) = inner.leaders.entry(vote) {
                    new.insert((name.clone(), elapsed));
                    self.count("leaders", 1);
                    inner.trace.push(format!("{} {name} becomes leader", elapsed.as_millis()));
                }
            }
            if has_split {
                continue;
            }
            if let Some(applied) = published.applied {
                let known = *inner.applied.entry(applied.index).or_insert(applied);
                if known != applied {
                    return Err(format!("{name} has applied {applied}, another machine {known}"));
                }
            }
            inner.check_digest(&name, &published.state)?;
        }
        self.lock().violation.clone().map_or(Ok(()), Err)
    }

    /// The machines that are up and show something else than at the last tick, or may be damaged.
    fn machines_that_changed(&self) -> Vec<(String, Node, Consensus)> {
        let mut inner = self.lock();
        let Inner { up, checked, damaged, .. } = &mut *inner;
        let mut changed = Vec::new();
        for (name, (node, consensus)) in up {
            let now = node.now();
            let shown =
                (consensus.leads_in(), now.applied, now.state.position(), now.state.digest());
            let is_new = checked.get(name) != Some(&shown);
            if is_new || damaged.as_ref().is_some_and(|(lost, _)| lost == name) {
                checked.insert(name.clone(), shown);
                changed.push((name.clone(), node.clone(), consensus.clone()));
            }
        }
        changed
    }

    /// Checks that all members read the format in force.
    fn check_format(&self, name: &str, state: &State) -> Result<(), String> {
        let mut members = state.machines().iter();
        match members.find(|member| self.stored(&member.name).reads() < state.format()) {
            Some(member) => Err(format!(
                "{name} has format {} in force, which {} does not read",
                state.format(),
                member.name
            )),
            None => Ok(()),
        }
    }

    /// Whether all machines that are up have the same state.
    pub(crate) fn has_converged(&self) -> bool {
        let up = self.machines_up();
        let states = up.iter().map(|(_, node, _)| {
            let now = node.now();
            (now.state.position().index, now.state.position().event, now.state.digest().0)
        });
        let states: Vec<_> = states.collect();
        states.windows(2).all(|pair| pair[0] == pair[1])
    }

    /// Checks that the logs of all machines that are up contain the same applied entries, and that
    /// a replay of each gives the state of its machine.
    pub(crate) fn check_logs(&self) -> Result<(), String> {
        let mut known = BTreeMap::new();
        for (name, node, _) in self.machines_up() {
            let now = node.now();
            let applied = now.applied.map(|id| id.index);
            let history = self.stored(&name).disk.lock().unwrap().history();
            let Some(history) = history else { continue };
            let mut state = State::new(now.state.ring().len().max(1));
            for entry in history.iter().filter(|entry| Some(entry.id.index) <= applied) {
                let other = known.entry(entry.id.index).or_insert_with(|| Arc::clone(entry));
                if !other.agrees_with(entry) {
                    return Err(format!("{name} has {entry:?}, another machine {other:?}"));
                }
                if let Some(batch) = entry.batch() {
                    if exceeds_format(batch, state.format()) {
                        return Err(format!(
                            "{name} has {entry:?}, in log format {}",
                            state.format()
                        ));
                    }
                    state.commit(batch);
                }
            }
            if (state.position(), state.digest()) != (now.state.position(), now.state.digest()) {
                let (here, there) = (now.state.position(), state.position());
                return Err(format!("{name} is at {here:?}, its log leads to {there:?}"));
            }
        }
        if known.is_empty() { Err("no log is complete".to_owned()) } else { Ok(()) }
    }

    /// The number of sealed log files on the machines that are up.
    pub(crate) fn sealed(&self) -> usize {
        let up = self.machines_up().into_iter();
        let sealed = |name: &str| {
            let stored = self.stored(name);
            stored.disk().real.as_ref().map_or(0, RealDisk::sealed)
        };
        up.map(|(name, ..)| sealed(&name)).sum()
    }

    /// Checks that no waiting task keeps a reference to the state, which would force a copy at
    /// every change.
    pub(crate) fn check_no_state_is_retained(&self) -> Result<(), String> {
        for (name, node, _) in self.machines_up() {
            // One reference is the publisher's, one is `now`'s.
            let retained = Arc::strong_count(&node.now()) - 2;
            if retained > 0 {
                return Err(format!("{name} is idle, but a task retains its state"));
            }
        }
        Ok(())
    }
}
