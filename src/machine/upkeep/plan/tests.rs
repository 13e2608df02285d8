//! Plans over long times, and on large volumes.

use std::time::Duration;

use etcd_base::retention_types::{HistoryLimit, Offer, Point};
use etcd_log::{Index, LogFile, LogTime, NodeId, RaftIndex, Retain};
use proptest::prelude::*;

use super::model::{DAY, FILE, MIB, Machine};
use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn six_times_the_data_and_400_mib_last_for_ever(power in 0..12_u32, more in 0..MIB) {
        let data = (MIB + more) << power;
        let mut machine = Machine::new(None, data, 6 * data + 400 * MIB);
        machine.write(machine.volume / FILE, DAY);
        for _ in 0..200 {
            machine.write(1, DAY);
            prop_assert!(machine.has.points.len() > 1 && !machine.has.is_disk_full);
        }
        prop_assert!(machine.peak < machine.volume / 100 * 85);
        prop_assert_eq!(machine.tidy().status.limit, HistoryLimit::Disk);
    }

    #[test]
    fn whole_age_stays_readable(bursts in proptest::collection::vec(1..40_u64, 60..90)) {
        let mut machine = Machine::new(Some(Retain::Age(30 * DAY)), 100 * MIB, 1 << 40);
        for (day, files) in (1..).zip(bursts) {
            machine.write(1, DAY);
            machine.write(files, Duration::ZERO);
            let readable = machine.has.base().age(machine.has.now);
            prop_assert!((DAY * day.min(30)..DAY * 40).contains(&readable), "day {day}: {readable:?}");
        }
    }
}

#[test]
fn default_is_ten_gibibytes_where_that_fits() {
    let mut machine = Machine::new(None, 20 * MIB, 40 << 30);
    machine.write(1500, DAY);
    assert!((9 << 30..=10 << 30).contains(&machine.has.base().log_after));
    assert_eq!(machine.tidy().status.limit, HistoryLimit::Retain);
}

#[test]
fn logged_time_that_jumps_ahead_deletes_nothing() {
    let mut machine = Machine::new(Some(Retain::Age(30 * DAY)), MIB, 1 << 40);
    machine.write(100, DAY / 24);
    machine.has.now = LogTime::MAX;
    assert_eq!(machine.tidy().status.oldest_index, Index(1));
}

#[test]
fn other_program_takes_no_history() {
    let mut machine = Machine::new(None, 20 * MIB, 4 << 30);
    machine.write(100, DAY);
    while machine.others < machine.volume {
        machine.others += 16 * MIB;
        assert_eq!(machine.tidy().status.oldest_index, Index(1));
    }
}

#[test]
fn spare_checkpoints_go_before_history() {
    let mut machine = Machine::new(None, 20 * MIB, 4 << 30);
    machine.write(100, DAY);
    let headroom = machine.tidy().headroom;
    let points = machine.has.points.len();
    machine.has.all_segments_bytes += headroom + 1;
    assert_eq!(machine.tidy().status.oldest_index, Index(1));
    assert_eq!(machine.has.points.len(), points - 1);
}

#[test]
fn spare_checkpoints_that_an_erasure_needs_take_no_history_while_writes_continue() {
    let mut machine = Machine::new(None, 20 * MIB, 4 << 30);
    machine.write(100, DAY);
    let TrimPlan { headroom, space, .. } = machine.tidy();
    let points = machine.has.points.clone();
    machine.has.is_mixed = true;
    machine.has.all_segments_bytes += headroom + 1;
    assert_eq!(machine.tidy().status.oldest_index, Index(1));
    assert_eq!(machine.has.points, points);

    let mut squeezed = machine.clone();
    squeezed.others = space.ceiling - space.limit;
    assert!(squeezed.tidy().status.oldest_index > Index(1));

    machine.has.is_mixed = false;
    assert_eq!(machine.tidy().status.oldest_index, Index(1));
    assert_eq!(machine.has.points.len(), points.len() - 1);
}

#[test]
fn upgraded_directory_keeps_its_size_unless_writes_would_be_refused() {
    let mut old = Machine::new(Some(Retain::Forever), 20 * MIB, 1 << 40);
    old.write(300, DAY);
    (old.settings.retain, old.has.carryover) = (None, Carryover::default());
    let mut crowded = Machine { volume: old.peak + 300 * MIB, ..old.clone() };
    assert_eq!(crowded.tidy().status.oldest_index, Index(1));
    crowded.write(300, DAY);
    assert!(crowded.has.sealed.len() > 250 && !crowded.has.is_disk_full);
    let mut full = Machine { volume: old.peak - 64 * MIB, ..old };
    full.tidy();
    assert!(full.has.sealed.len() > 200 && !full.has.is_disk_full);
}

#[test]
fn history_that_the_backup_lacks_stays_until_writes_would_be_refused() {
    let mut machine = Machine::new(Some(Retain::Bytes(200 * MIB)), 20 * MIB, 2 << 30);
    machine.has.backed_up = Some(Index(0));
    machine.write(60, DAY);
    let status = machine.tidy().status;
    assert_eq!((status.oldest_index, status.limit), (Index(1), HistoryLimit::Backup));
    machine.write(200, DAY);
    assert!(machine.has.sealed.len() > 60 && !machine.has.is_disk_full);
}

#[test]
fn explicit_retention_is_kept_and_a_shortfall_is_reported_early() {
    let mut machine = Machine::new(Some(Retain::DEFAULT), 20 * MIB, 1 << 30);
    assert!(machine.tidy().status.shortfall.unwrap().starts_with("--retain 10GiB needs about 21."));
    machine.write(55, DAY);
    let plan = machine.tidy();
    assert_eq!((plan.status.oldest_index, plan.step), (Index(1), Some(TrimStep::ShedEvents)));

    let mut machine = Machine::new(Some(Retain::Age(30 * DAY)), 20 * MIB, 8 << 30);
    machine.write(23, DAY / 24);
    assert_eq!(machine.tidy().status.shortfall, None);
    machine.write(1, DAY / 24);
    assert!(machine.tidy().status.shortfall.unwrap().starts_with("--retain 30d"));
}

#[test]
fn formula_of_the_manual_fits_an_explicit_retention() {
    for (data, retain) in [(MIB, 100 * MIB), (200 * MIB, 1 << 30), (1 << 30, 2 << 30)] {
        let mut machine =
            Machine::new(Some(Retain::Bytes(retain)), data, 6 * data + 400 * MIB + 3 * retain);
        machine.write(3 * retain / FILE, DAY);
        assert_eq!(machine.tidy().status.shortfall, None);
        assert!(machine.peak < machine.volume / 100 * 85);
    }
}

/// A real directory has up to 400 MiB more, since it is sealed in steps.
#[test]
fn large_checkpoint_is_not_written_beside_the_longest_history() {
    let mut machine = Machine::new(Some(Retain::Bytes(1024 * MIB)), 200 * MIB, 6000 * MIB);
    machine.write(128, DAY);
    for _ in 0..400 {
        machine.write(1, DAY);
        assert!((342 * MIB..=896 * MIB).contains(&machine.has.sealed_bytes()));
        assert_eq!(machine.tidy().status.limit, HistoryLimit::Retain);
    }
    assert!(machine.peak < 2800 * MIB, "{} MiB", machine.peak / MIB);
}

#[test]
fn upgraded_directory_keeps_its_history_until_it_exceeds_an_explicit_size() {
    let mut machine = Machine::new(Some(Retain::Forever), 200 * MIB, 6000 * MIB);
    machine.write(120, DAY);
    machine.settings.retain = Some(Retain::Bytes(1024 * MIB));
    machine.has.carryover = Carryover::default();
    assert_eq!(machine.tidy().status.oldest_index, Index(1));
    machine.write(8, DAY);
    assert_eq!(machine.tidy().status.oldest_index, Index(1));
    for _ in 0..200 {
        machine.write(1, DAY);
        assert!(machine.has.sealed_bytes() <= 896 * MIB);
    }
}

#[test]
fn new_machine_fetches_what_its_disk_allows() {
    let mut source = Machine::new(None, 20 * MIB, 4 << 30);
    source.write(400, DAY);
    let start = |volume| {
        let (mut new, newest) = (Machine::new(None, 20 * MIB, volume), source.has.newest());
        new.tidy();
        new.has.points.push(newest);
        new.has.missing = Some(RaftIndex(0)..newest.entry);
        let Some(Fetch::Missing { start, checkpoints, .. }) = new.fetch_from(&source) else {
            panic!()
        };
        assert_eq!(checkpoints[0].entry, start.0);
        start.0
    };
    assert_eq!(start(4 << 30), source.has.base().entry);
    assert!((350..390).contains(&start(1 << 30).0));
}

/// A restore seals long files, so a base can lie near the end of one.
#[test]
fn new_machine_counts_only_the_entries_that_it_fetches() {
    let file = |start, end| LogFile {
        entries: RaftIndex(start)..RaftIndex(end),
        before: Index(start),
        bytes: (end - start) * MIB,
        sealed: Some("sealed".into()),
    };
    let point =
        |at| Point { entry: RaftIndex(at), index: Index(at), bytes: 20 * MIB, ..Point::default() };
    let mut points = vec![point(380), point(450)];
    add_lengths(&mut points, &[file(10, 400), file(400, 450)]);
    let offer = Offer { entries: RaftIndex(10)..RaftIndex(450), before: Index(10), points };
    let offers = Offers { known: [(NodeId(2), offer)].into(), ..Offers::default() };
    for retain in [None, Some(Retain::Bytes(100 * MIB))] {
        let mut new = Machine::new(retain, 20 * MIB, 1 << 30);
        new.tidy();
        new.has.points.push(point(450));
        new.has.missing = Some(RaftIndex(0)..RaftIndex(450));
        let fetch = plan_fetch(&new.settings, &new.has, &offers);
        assert!(
            matches!(fetch, Some(Fetch::Missing { start: (RaftIndex(380), _), .. })),
            "{fetch:?}"
        );
    }
}

#[test]
fn deleted_history_is_fetched_again_only_for_a_longer_retention() {
    let [mut short, mut long] =
        [500 * MIB, 1 << 40].map(|it| Machine::new(Some(Retain::Bytes(it)), MIB, 1 << 50));
    for _ in 0..200 {
        short.write(1, DAY);
        long.write(1, DAY);
        assert_eq!(short.fetch_from(&long), None);
    }
    (short.settings, short.has.carryover) = (long.settings, Carryover::default());
    assert_eq!(short.fetch_from(&long), Some(Fetch::Earlier(NodeId(2))));
}

#[test]
fn deleted_history_is_fetched_again_once_there_is_more_space() {
    let mut source = Machine::new(None, MIB, 1 << 40);
    let mut member = Machine { others: 3 << 30, ..Machine::new(None, MIB, 4 << 30) };
    for _ in 0..150 {
        source.write(1, DAY);
        member.write(1, DAY);
        assert_eq!(member.fetch_from(&source), None);
    }
    assert_eq!(member.tidy().status.limit, HistoryLimit::Disk);

    let enlarged = Machine { volume: 40 << 30, ..member.clone() };
    let relieved = Machine { others: 0, ..member };
    for mut member in [enlarged, relieved] {
        member.tidy();
        assert_eq!(member.fetch_from(&source), Some(Fetch::Earlier(NodeId(2))));
    }
}

#[test]
fn new_machine_fetches_the_whole_age_after_the_logged_time_has_jumped() {
    let retain = Some(Retain::Age(30 * DAY));
    for jump in [Duration::ZERO, 10 * DAY, 400 * DAY] {
        let mut source = Machine::new(retain, MIB, 1 << 40);
        source.write(100, DAY);
        source.has.now = source.has.now.plus_seconds(jump.as_secs());
        source.write(3, DAY);

        let newest = source.has.newest();
        let mut new = Machine::new(retain, MIB, 1 << 40);
        new.tidy();
        new.has.now = source.has.now;
        new.has.clock = source.has.clock;
        new.has.points.push(newest);
        new.has.missing = Some(RaftIndex(0)..newest.entry);
        let Some(Fetch::Missing { start: (start, _), .. }) = new.fetch_from(&source) else {
            panic!()
        };
        let days = source.end().0 - start.0;
        assert!((30..40).contains(&days), "{days} days after a jump of {jump:?}");
    }
}
