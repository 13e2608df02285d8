//! The conditions of this machine: gathering the facts for the verdict.

use std::collections::BTreeMap;
use std::time::SystemTime;

use chrono::{DateTime, Utc};
use etcd_base::health::{
    self, AbsentLimit, Condition, Facts, FullDisk, Limit, LimitKind, Member, MemberFault,
};
use etcd_cluster::consensus::Role;
use etcd_log::{KeyPath, SecretHash, UserName};
use etcd_projections::Access;
use etcd_storage::backup::BackupTask;
use etcd_storage::etcd_files::snapshot::passwords_without_bcrypt;

use super::Node;

impl Node {
    /// Returns the conditions of this machine now, the most severe first.
    pub fn conditions(&self) -> Vec<Condition> {
        if self.is_replay() { Vec::new() } else { health::conditions(&self.facts()) }
    }

    /// Returns what sets the data limit of the cluster.
    pub fn kind_of_data_limit(&self) -> LimitKind {
        self.inner.data_limits.kind_of_lowest(self.memory().plan())
    }

    /// Returns the facts of this machine. It waits for nothing, and reads no file.
    pub(super) fn facts(&self) -> Facts {
        let inner = &self.inner;
        let consensus = &inner.consensus;
        let access = self.access();
        let vanished_file = inner
            .log
            .vanished_file()
            .map(|path| path.file_name().unwrap_or_default().to_string_lossy().into_owned());
        let cleanliness = inner.backup_task.as_ref().and_then(BackupTask::cleanliness);
        let release = inner.members.identity.compatible_with;
        Facts {
            name: self.own_name().to_owned(),
            now: SystemTime::now().into(),
            leaderless_for: consensus.leaderless_for(),
            election_timeout: consensus.timing.election.1,
            is_founding: self.is_founding(),
            is_undelivered: consensus.leads() && !consensus.delivers_to_majority(),
            faulty_members: self.faulty_members(),
            probes: inner.members.probe_facts(),
            has_vote: consensus.is_voter(consensus.me()),
            vanished_file,
            full_disk: self.full_disk(),
            disk_for_data: inner.upkeep.disk_for_data(),
            is_disk_hanging: inner.log.is_hanging(),
            lacks_event_store: !inner.past.stores_events(),
            damaged_file: inner.log.damaged_file(),
            refused_deletion: inner.upkeep.refused_deletion().map(|loss| loss.to_string()),
            retain_shortfall: inner.upkeep.history_status().shortfall,
            erasure_failure: inner.upkeep.erasure_failure(),
            is_retention_stalled: self.is_retention_stalled(),
            is_obstacle_recurring: cleanliness.as_ref().is_some_and(|backup| backup.is_recurring),
            backup_obstacle: cleanliness.and_then(|backup| backup.obstacle),
            backup: self.backup_facts(),
            data_limit: Some(inner.data_limits.binding(self.memory().plan())),
            absent_limit: self.absent_limit(),
            root_quota: self.fullest_quota(KeyPath::is_root),
            prefix_quota: self.fullest_quota(|prefix| !prefix.is_root()),
            certificates: dates(inner.metrics.certificate_expiries()),
            authorities: dates(inner.metrics.authority_expiries()),
            log_ahead: inner.log_clock.ahead_of_wall(inner.published.logged()),
            log_behind: self.leader_lag(),
            has_lost_root_password: has_lost_root_password(&access),
            passwords_without_bcrypt: self.passwords_without_bcrypt(&access),
            open_joins: inner.members.join_warning().map(str::to_owned),
            compatible_with: release.map(|release| (release.to_string(), release.log_format)),
            log_format: inner.published.format(),
            has_mirror_flag: inner.recorder.get().is_some(),
            mirror: self.mirror_facts(),
        }
    }

    /// Returns what a lack of disk space means for requests; `None` if there is space.
    pub(super) fn full_disk(&self) -> Option<FullDisk> {
        let consensus = &self.inner.consensus;
        if consensus.lacks_space_to_catch_up() {
            return Some(FullDisk::CannotCatchUp);
        }
        if !self.inner.disk.is_low() {
            return None;
        }
        let forwards = match consensus.role() {
            Role::Leader | Role::LeaderWithoutQuorum => false,
            Role::Follower(_) => true,
            // As after a start. The others are elected first, if they have space.
            Role::NoLeader => self.inner.published.machines().iter().count() > 1,
        };
        Some(if forwards { FullDisk::ForwardsWrites } else { FullDisk::RefusesWrites })
    }

    pub(super) fn own_name(&self) -> &str {
        &self.inner.members.identity.machine.name
    }

    /// Returns the members that fail this machine, if it leads.
    fn faulty_members(&self) -> Vec<Member> {
        let consensus = &self.inner.consensus;
        if !consensus.leads() {
            return Vec::new();
        }
        let mut faulty = Vec::new();
        for machine in self.inner.published.machines().iter() {
            // The first two stop a member, and starting it again would not help.
            let fault = if consensus.has_other_history(machine.node) {
                MemberFault::OtherHistory
            } else if consensus.has_lost_entries(machine.node) {
                MemberFault::SetBack
            } else if consensus.is_silent(machine.node) {
                MemberFault::Unreachable
            } else if consensus.is_undelivered(machine.node) {
                MemberFault::Undelivered
            } else {
                continue;
            };
            let name = machine.name.to_string();
            faulty.push(Member { name, peer_url: machine.peer_url.to_string(), fault });
        }
        faulty
    }

    fn absent_limit(&self) -> Option<AbsentLimit> {
        let consensus = &self.inner.consensus;
        let lowest = self.inner.data_limits.lowest();
        if !consensus.leads() || !consensus.is_silent(lowest.machine) {
            return None;
        }
        let machines = self.inner.published.machines();
        let machine = machines.iter().find(|it| it.node == lowest.machine)?.name.to_string();
        Some(AbsentLimit { machine, used_bytes: lowest.used, max_bytes: lowest.max })
    }

    /// Returns the fullest of the quotas whose prefix `counts`.
    fn fullest_quota(&self, counts: fn(&KeyPath) -> bool) -> Option<Limit> {
        let now = self.current();
        let quotas = now.state.quotas().iter().filter(|quota| counts(&quota.prefix));
        let limits = quotas.map(|quota| Limit {
            kind: LimitKind::Quota,
            used_bytes: quota.used,
            max_bytes: quota.most,
        });
        limits.reduce(Limit::fuller)
    }

    fn passwords_without_bcrypt(&self, access: &Access) -> (usize, bool) {
        if !access.is_enabled() {
            return (0, false);
        }
        let users = passwords_without_bcrypt(access).map(UserName::as_str);
        let users: Vec<_> = users.filter(|user| self.inner.logins.hashes_for_etcd(user)).collect();
        (users.len(), users.contains(&UserName::ROOT))
    }
}

/// Returns whether the state is as after a restore from a snapshot that lacked the password of `root`.
fn has_lost_root_password(access: &Access) -> bool {
    let password = access.user(UserName::ROOT).and_then(|root| root.password.as_ref());
    password.is_some_and(SecretHash::is_locked) && !access.is_enabled()
}

fn dates(times: BTreeMap<String, SystemTime>) -> BTreeMap<String, DateTime<Utc>> {
    times.into_iter().map(|(port, until)| (port, until.into())).collect()
}
