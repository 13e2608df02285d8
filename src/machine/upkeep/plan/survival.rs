//! The check before each deletion: do the state and the promised history survive it?
//!
//! It shares no rule with the plan, so that one bug cannot deceive both. It ignores why a step is planned,
//! works out what would remain, and compares that with the promises of the manual. Its bounds are looser than those
//! of the plan, so a right plan always passes.

use etcd_base::retention_types::{Point, Settings};
use etcd_log::{RaftIndex, Retain};

use super::fetch::{Fetch, Offers};
use super::inventory::Inventory;
use super::planner::TrimStep;

/// What a deletion would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Loss {
    /// A start could no longer rebuild the state.
    #[error("the checkpoint or the log that a start needs")]
    State,
    /// The history would be shorter than the retention promises.
    #[error("history within its retention")]
    Retained,
    /// The continuous backup would get a gap, although writes can continue.
    #[error("history that its backup lacks")]
    NotBackedUp,
}

/// Checks a step before it is carried out.
pub(crate) fn check_step(
    settings: &Settings,
    has: &Inventory,
    step: &TrimStep,
) -> Result<(), Loss> {
    let (first_kept, removed): (RaftIndex, &[RaftIndex]) = match step {
        TrimStep::RemoveCheckpoints(entries) => (has.first, entries),
        TrimStep::CutLog(upto) => (upto.next(), &[]),
        TrimStep::Shorten { before, .. } => (*before, &[]),
        // The log can restore the events.
        TrimStep::ShedEvents | TrimStep::WriteCheckpoint => return Ok(()),
    };
    let remains = |point: &Point| point.entry >= first_kept && !removed.contains(&point.entry);

    let has_start = match has.points.last() {
        Some(newest) => remains(newest),
        // Without any checkpoint, no part of the log is known to be needless.
        None => first_kept <= has.first,
    };
    if !has_start {
        return Err(Loss::State);
    }

    // An erasure and an operator outrank the retention.
    let is_released = |point: &Point| {
        has.unerasable.checkpoints.contains(&point.entry)
            || Some(point.entry) <= has.unerasable.log_upto
            || Some(point.entry) < has.abandoned_before
    };
    let promised_base = has.points.iter().find(|point| !is_released(point));
    let new_base = has.points.iter().find(|point| remains(point));
    match (promised_base, new_base) {
        (Some(promised), Some(new)) if new.entry > promised.entry => {
            check_new_base(settings, has, new, first_kept)
        }
        _ => Ok(()),
    }
}

/// Checks a fetch of missing entries. Unless it continues the sealed files, it deletes them.
pub(crate) fn check_fetch(
    settings: &Settings,
    has: &Inventory,
    offers: &Offers,
    fetch: &Fetch,
) -> Result<(), Loss> {
    let Some(missing) = &has.missing else { return Ok(()) };
    let leaves_gap = match fetch {
        Fetch::Missing { start: (entry, _), .. } => *entry > missing.start,
        Fetch::GiveUp(_) => true,
        Fetch::Repair(..) | Fetch::Earlier(_) | Fetch::Checkpoint(..) => false,
    };
    if !leaves_gap || has.sealed.is_empty() {
        return Ok(());
    }

    if has.points.iter().all(|point| point.entry < missing.end) {
        return Err(Loss::State);
    }
    let is_offered = offers.known.values().any(|offer| offer.entries.start <= missing.start);
    let keeps_any_size = matches!(settings.policy(), Retain::Forever | Retain::Age(_));
    if is_offered && keeps_any_size && !has.is_disk_full {
        return Err(Loss::Retained);
    }
    Ok(())
}

/// Checks that the history may begin at a later point than it does.
fn check_new_base(
    settings: &Settings,
    has: &Inventory,
    base: &Point,
    first_kept: RaftIndex,
) -> Result<(), Loss> {
    let is_promise_kept = match settings.policy() {
        Retain::Forever => false,
        Retain::Bytes(max) => base.sealed_after >= max / 3,
        // By both clocks, since either may have jumped.
        Retain::Age(age) => {
            let newest_deleted = has.sealed.iter().rfind(|file| file.entries.end <= first_kept);
            base.age(has.now) >= age && newest_deleted.is_none_or(|file| file.age >= age)
        }
    };
    let room = room_for_writes(settings, has);
    let is_crowded = has.volume.is_some_and(|volume| room < volume.total / 4 + has.shed_bytes());
    // Only the default gives way to the disk.
    let gives_way = settings.retain.is_none() && is_crowded;
    if !is_promise_kept && !gives_way {
        return Err(Loss::Retained);
    }

    let is_backed_up = has.backed_up.is_none_or(|last| last >= base.index);
    if !is_backed_up && room > 0 {
        return Err(Loss::NotBackedUp);
    }
    Ok(())
}

/// Returns how many bytes can certainly be written before writes are refused.
fn room_for_writes(settings: &Settings, has: &Inventory) -> u64 {
    let Some(volume) = has.volume else { return u64::MAX };
    let next_checkpoint = has.newest().bytes.max(has.data_bytes);
    let kept_free = volume.reserve.saturating_mul(2).saturating_add(volume.ballast);
    volume
        .free
        .saturating_sub(kept_free)
        .saturating_sub(next_checkpoint + 4 * settings.segment_bytes)
}

#[cfg(test)]
mod tests {
    use etcd_base::retention_types::Offer;
    use etcd_log::{Index, NodeId};

    use super::*;
    use crate::upkeep::plan::Cause;
    use crate::upkeep::plan::model::{DAY, MIB, Machine};

    /// Returns a machine with 80 days of history, on a volume that is nearly empty.
    fn machine(retain: Option<Retain>) -> Machine {
        let mut machine = Machine::new(Some(Retain::Forever), MIB, 1 << 40);
        machine.write(80, DAY);
        machine.settings.retain = retain;
        machine
    }

    /// Checks a step that leaves at least so many days.
    fn shorten_to(machine: &Machine, days: u32) -> Result<(), Loss> {
        let has = &machine.has;
        let base = *has.points.iter().rfind(|it| it.age(has.now) >= DAY * days).unwrap();
        let step =
            TrimStep::Shorten { before: base.entry, base, cause: Cause::Disk, is_urgent: true };
        check_step(&machine.settings, has, &step)
    }

    #[test]
    fn newest_checkpoint_and_the_log_after_it_stay_even_for_an_erasure() {
        let Machine { settings, mut has, .. } = machine(None);
        let newest = has.newest().entry;
        has.unerasable.checkpoints = vec![newest];
        has.unerasable.log_upto = Some(newest);
        for step in [TrimStep::RemoveCheckpoints(vec![newest]), TrimStep::CutLog(newest)] {
            assert_eq!(check_step(&settings, &has, &step), Err(Loss::State));
        }
        has.points.clear();
        assert_eq!(check_step(&settings, &has, &TrimStep::CutLog(RaftIndex(1))), Err(Loss::State));
    }

    #[test]
    fn base_is_no_spare_checkpoint() {
        let Machine { settings, mut has, .. } = machine(Some(Retain::Forever));
        has.points.remove(0);
        let step = TrimStep::RemoveCheckpoints(vec![has.base().entry]);
        assert_eq!(check_step(&settings, &has, &step), Err(Loss::Retained));
        has.unerasable.checkpoints = vec![has.base().entry];
        assert_eq!(check_step(&settings, &has, &step), Ok(()));
    }

    #[test]
    fn explicit_retention_holds_even_on_a_full_disk() {
        for retain in [Retain::Age(DAY * 30), Retain::Bytes(720 * MIB)] {
            let mut machine = machine(Some(retain));
            machine.has.volume.as_mut().unwrap().free = 0;
            assert_eq!(shorten_to(&machine, 30), Ok(()));
            assert_eq!(shorten_to(&machine, 10), Err(Loss::Retained));
        }
    }

    #[test]
    fn age_must_have_passed_on_both_clocks() {
        let mut machine = machine(Some(Retain::Age(DAY * 100)));
        machine.has.now = machine.has.now.plus_seconds((DAY * 400).as_secs());
        assert_eq!(shorten_to(&machine, 410), Err(Loss::Retained));
    }

    #[test]
    fn default_gives_way_only_to_a_crowded_volume_and_a_backup_only_to_a_full_one() {
        let mut machine = machine(None);
        assert_eq!(shorten_to(&machine, 10), Err(Loss::Retained));
        machine.has.volume.as_mut().unwrap().free = 1 << 37;
        assert_eq!(shorten_to(&machine, 10), Ok(()));
        machine.has.backed_up = Some(Index(5));
        assert_eq!(shorten_to(&machine, 10), Err(Loss::NotBackedUp));
        machine.has.volume.as_mut().unwrap().free = 0;
        assert_eq!(shorten_to(&machine, 10), Ok(()));
    }

    #[test]
    fn sealed_files_before_a_gap_stay_while_it_can_be_closed_or_no_checkpoint_follows_it() {
        let Machine { settings, mut has, .. } = machine(Some(Retain::Forever));
        has.missing = Some(RaftIndex(80)..RaftIndex(90));
        let give_up = Fetch::GiveUp("");
        let mut offers = Offers::default();
        assert_eq!(check_fetch(&settings, &has, &offers, &give_up), Err(Loss::State));
        has.points.push(Point { entry: RaftIndex(90), ..Point::default() });
        assert_eq!(check_fetch(&settings, &has, &offers, &give_up), Ok(()));
        offers.known.insert(NodeId(2), Offer::default());
        assert_eq!(check_fetch(&settings, &has, &offers, &give_up), Err(Loss::Retained));
    }
}
