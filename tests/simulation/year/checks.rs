//! Compares the responses and the files of the machines with the model.

use std::path::Path;

use etcd_log::Retain;
use etcd_machine::operations::{Freshness, HistoryQuery, PastError, PointInTime};

use super::Year;
use super::backups::follow_advice;
use super::cluster::{Cluster, TIMEOUT};
use super::host::{BACKUP_INTERVAL, DISTANCE, SEGMENT};
use super::model::{ALL, Model, PLAIN, key};
use super::volume::{bytes_in, files_in, number_of, secrets_in};
use crate::past::files_of;
use crate::past::history_once;

/// Reads the whole history of a machine, checks its contents, and returns its first write.
pub(super) fn read_history(cluster: &mut Cluster, model: &mut Model, name: &str) -> usize {
    let events = cluster.request(name, |client| async move {
        let query =
            HistoryQuery { key: key(ALL), recursive: true, from: None, to: None, reverse: false };
        history_once(&client, query, Freshness::Linearizable).await
    });
    model.release(cluster.setup, cluster.now());
    model.check_history(&events, cluster.now())
}

impl Year {
    /// Checks the history of a machine, and returns its first write. The machine may let the client wait,
    /// but its first response counts.
    pub(super) fn check_history(&mut self, name: &str) -> usize {
        let first = read_history(&mut self.cluster, &mut self.model, name);
        let promised = self.model.promised;
        assert!(first <= promised, "the history of {name} begins at write {first}, not {promised}");
        first
    }

    /// Checks the keys after the oldest write that is promised.
    pub(super) fn check_oldest_keys(&mut self, name: &str) {
        let write = self.model.promised;
        let Some(index) = self.model.writes.get(write).map(|it| it.index) else { return };
        let tree = self.cluster.request(name, |client| async move {
            let at = PointInTime::Index(index);
            match client.view_at(at, &key(PLAIN), Freshness::Linearizable, TIMEOUT, files_of).await
            {
                Err(PastError::Gone { .. }) => Ok(None),
                read => read.map(|(_, files)| Some(files)),
            }
        });
        self.model.release(self.cluster.setup, self.cluster.now());
        match tree {
            Some(tree) => self.model.check_keys(&tree, write),
            None => assert!(write < self.model.promised, "{name} says that write {write} is gone"),
        }
    }

    pub(super) fn check_machine(&mut self, name: &str) {
        self.check_oldest_keys(name);
        let first = self.check_history(name);
        if self.model.is_retention_due(first) {
            self.wait_for_retention(name);
        }
        self.check_sealed_bytes(name);
        eprintln!(
            "  {name} has writes {first}..{}, of which {}.. are promised: {}",
            self.model.writes.len(),
            self.model.promised,
            self.cluster.volumes[name].describe()
        );
    }

    pub(super) fn wait_for_retention(&mut self, name: &str) {
        self.cluster.until(|cluster| {
            cluster.run(TIMEOUT / 5);
            let first = read_history(cluster, &mut self.model, name);
            if self.model.is_retention_due(first) {
                Err((name, "shows outlived values"))
            } else {
                Ok(())
            }
        });
    }

    /// Waits until a machine has deleted what is well beyond an explicit retention.
    fn check_sealed_bytes(&mut self, name: &str) {
        let distance = DISTANCE.max(self.data_bytes()) + 2 * SEGMENT;
        let max = match self.cluster.setup.retain {
            Some(Retain::Bytes(max)) => max + distance,
            Some(Retain::Age(age)) => {
                // After a restart, the time without writes before it counts only an age later.
                let first = self.model.sent_before(self.cluster.now().saturating_sub(2 * age));
                self.model.bytes_since(first) / 8 * 9 + 3 * distance
            }
            Some(Retain::Forever) | None => return,
        };
        if self.model.restored.is_some_and(|restored| self.model.bytes_since(restored) <= max) {
            return;
        }
        self.cluster.until(|cluster| {
            let bytes = bytes_in(&cluster.volumes[name].data().join("archive"));
            (bytes <= max)
                .then_some(())
                .ok_or(format!("{name} has {bytes} sealed bytes, not {max}"))
        });
    }

    /// Waits until a machine says that all erasures are done, and searches its files.
    pub(super) fn check_files(&mut self, name: &str) {
        self.cluster.request(name, |client| async move {
            client.read(&key(ALL), Freshness::Linearizable, TIMEOUT).await.map(drop)
        });
        let last = self.cluster.serving(name).node.now().state.tree().erasures().last();
        self.cluster.until(|cluster| {
            let serving = cluster.serving(name);
            let done = serving.node.erased();
            let backup = serving.backup.cleanliness();
            if let Some(obstacle) = backup.as_ref().and_then(|it| it.obstacle.as_deref()) {
                follow_advice(obstacle, &cluster.volumes[name].backup());
                cluster.run(BACKUP_INTERVAL);
            }
            let is_done = done >= last && backup.as_ref().is_none_or(|it| it.done >= last);
            is_done
                .then_some(())
                .ok_or(format!("{name} has erased up to {done} of {last}; {backup:?}"))
        });
        let volume = &self.cluster.volumes[name];
        assert!(self.search(&volume.data()), "the search misses a value of {name}");
        if self.cluster.setup.has_backup {
            self.search(&volume.backup());
        }
    }

    /// Checks that no file has an erased value. Returns whether one has a current secret.
    pub(super) fn search(&self, dir: &Path) -> bool {
        let erased = self.model.erased_secrets();
        let current = number_of(self.model.guard().unwrap().as_bytes()).unwrap();
        let mut has_current = false;
        for file in files_in(dir) {
            let found = secrets_in(&file);
            assert!(found.is_disjoint(&erased), "{} has an erased value", file.display());
            has_current |= found.contains(&current);
        }
        has_current
    }
}
