//! A machine of which only the sizes exist, so that tests can write terabytes.

use std::time::Duration;

use etcd_base::retention_types::{Offer, Point, Settings};
use etcd_log::{Index, NodeId, RaftIndex, Retain};
use etcd_storage::checkpoint::CheckpointDistance;
use etcd_storage::directory::disk_space::Volume;

use super::*;

pub(super) const MIB: u64 = 1 << 20;
pub(super) const DAY: Duration = Duration::from_hours(24);

/// The size of a sealed file. It has one entry with one command.
pub(super) const FILE: u64 = 8 * MIB;

/// A machine whose values do not compress.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) settings: Settings,
    pub(super) has: Inventory,
    pub(super) volume: u64,
    /// What other programs take of the volume.
    pub(super) others: u64,
    /// The largest size of the directory.
    pub(super) peak: u64,
    /// What was deleted, oldest first.
    pub(super) steps: Vec<TrimStep>,
}

impl Machine {
    pub(super) fn new(retain: Option<Retain>, data_bytes: u64, volume: u64) -> Self {
        let distance = CheckpointDistance::growing(Retain::Forever).bytes(data_bytes);
        let has = Inventory {
            points: vec![Point::default()],
            data_bytes,
            distance,
            all_segments_bytes: 4 * FILE,
            ..Inventory::default()
        };
        Self {
            settings: Settings { retain, ..Settings::default() },
            has,
            volume,
            others: 0,
            peak: 0,
            steps: Vec::new(),
        }
    }

    pub(super) fn end(&self) -> RaftIndex {
        self.has.sealed.last().map_or(self.has.first, |file| file.entries.end)
    }

    /// Writes files at an interval, and follows the plans.
    pub(super) fn write(&mut self, files: u64, interval: Duration) {
        for _ in 0..files {
            let (start, has) = (self.end(), &mut self.has);
            has.now = has.now.plus_seconds(interval.as_secs());
            has.clock = has.clock.plus_seconds(interval.as_secs());
            has.sealed.iter_mut().for_each(|file| file.age += interval);
            has.sealed.push(LogPart {
                entries: start..start.next(),
                bytes: FILE,
                ..LogPart::default()
            });
            let allowed = self.tidy().max_distance;
            let growing = CheckpointDistance::growing(self.settings.policy());
            let distance = growing.bytes_within(self.has.data_bytes, allowed);
            if self.has.newest().log_after >= distance {
                let (entry, has) = (self.end(), &mut self.has);
                let bytes = has.data_bytes.min(entry.0 * FILE) + 8 * MIB;
                has.points.push(Point {
                    entry,
                    index: Index(entry.0),
                    time: has.now,
                    bytes,
                    ..Point::default()
                });
                self.tidy();
            }
        }
    }

    /// Deletes what the plans name. Returns the last one.
    pub(super) fn tidy(&mut self) -> TrimPlan {
        loop {
            self.measure();
            let plan = plan_trim(&self.settings, &self.has);
            let has = &mut self.has;
            if let Some(step) = &plan.step {
                assert_eq!(check_step(&self.settings, has, step), Ok(()), "{step:?}");
            }
            has.carryover = plan.carryover;
            match &plan.step {
                Some(TrimStep::RemoveCheckpoints(entries)) => {
                    assert!(
                        !entries.contains(&has.base().entry)
                            && !entries.contains(&has.newest().entry)
                    );
                    has.points.retain(|point| !entries.contains(&point.entry));
                }
                Some(TrimStep::Shorten { before, base, .. }) => {
                    has.points.retain(|point| point.entry >= *before);
                    let count = has.sealed.partition_point(|file| file.entries.end <= *before);
                    has.sealed.drain(..count.min(has.sealed.len() - 1));
                    has.first = has.sealed[0].entries.start;
                    assert_eq!(has.base(), *base);
                }
                _ => return plan,
            }
            self.steps.extend(plan.step);
        }
    }

    fn measure(&mut self) {
        let (end, has) = (self.end(), &mut self.has);
        for point in &mut has.points {
            point.log_after = (end.0 - point.entry.0) * FILE;
            point.sealed_after = point.log_after;
        }
        let sealed = has.sealed_bytes();
        has.events_bytes = sealed + has.base().bytes.min(sealed);
        let checkpoints: u64 = has.points.iter().map(|point| point.bytes).sum();
        let size = has.all_segments_bytes + sealed + has.events_bytes + checkpoints;
        let (free, reserve, ballast) =
            (self.volume.saturating_sub(size + self.others), 64 * MIB, 64 * MIB);
        has.volume = Some(Volume { total: self.volume, free, reserve, ballast });
        has.is_disk_full = free < reserve + ballast;
        self.peak = self.peak.max(size + ballast);
    }

    /// Returns what it fetches if this is the only other machine.
    pub(super) fn fetch_from(&self, source: &Self) -> Option<Fetch> {
        let (first, points) = (source.has.first, source.has.points.clone());
        let offer = Offer { entries: first..source.end(), before: Index(first.0), points };
        let offers = Offers { known: [(NodeId(2), offer)].into(), ..Offers::default() };
        plan_fetch(&self.settings, &self.has, &offers)
    }
}
