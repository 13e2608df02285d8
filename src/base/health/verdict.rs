//! The rules that turn facts into conditions, with all their thresholds.

use std::time::Duration;

use bytesize::ByteSize;
use chrono::{DateTime, Utc};

use super::condition::{Code, Condition};
use super::facts::{
    AbsentLimit, DiskForData, Facts, Limit, LimitKind, Member, MemberFault, MirrorFacts, Usage,
};
use super::probes;
use super::remedy::{REPLACE, START_EMPTY};

/// For how many election timeouts there may be no leader. Usually one is elected before.
const ELECTIONS: u32 = 2;

/// The shortest such time. After it, the machines that are missing are known.
const MIN_LEADERLESS: Duration = Duration::from_secs(3);

/// How long before its expiry a certificate or a CA is reported.
const CERTIFICATE_MARGIN: Duration = Duration::from_hours(7 * 24);

/// How long after it was due a backup is reported, in seconds.
const BACKUP_MARGIN_SECONDS: u64 = 300;

/// How far the logged time may be from a clock. Followers refuse a leader that is further ahead.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_mins(1);

/// The lag from which an interruption of a mirror counts. An election in the source is shorter.
const MAX_INTERRUPTION: Duration = Duration::from_secs(5);

/// The lag that a mirror may have while it follows.
const MAX_MIRROR_LAG: Duration = Duration::from_mins(1);

/// For how long a gap of a mirror is new.
const NEW_GAP: Duration = Duration::from_hours(1);

/// How long a restore of the source of a mirror is reported.
const NEW_RESTORE: Duration = Duration::from_hours(24);

/// The age of a mirror's last comparison from which it has missed its daily one.
const MAX_COMPARISON_AGE: Duration = Duration::from_hours(2 * 24);

/// Returns the conditions of a machine, the most severe first.
pub fn conditions(facts: &Facts) -> Vec<Condition> {
    let mut verdict = Verdict { facts, found: Vec::new() };
    verdict.leadership();
    for member in &facts.faulty_members {
        verdict.found.push(of_member(member));
    }
    verdict.found.extend(probes::conditions(&facts.name, &facts.probes));
    verdict.disk();
    verdict.history();
    verdict.backup();
    verdict.backup_check();
    verdict.limits();
    verdict.certificates();
    verdict.security();
    verdict.clock();
    verdict.way_back();
    verdict.mirror();

    verdict.found.sort_by_key(|condition| std::cmp::Reverse(condition.severity));
    verdict.found
}

/// Returns a duration in the largest unit of which it has at least two.
pub fn duration_text(seconds: u64) -> String {
    let units = [(24 * 3600, 'd'), (3600, 'h'), (60, 'm')];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

fn of_member(Member { name, peer_url, fault }: &Member) -> Condition {
    match fault {
        MemberFault::Unreachable => Code::MachineUnreachable.of(
            name,
            format!("unreachable at {peer_url}"),
            "start it, or remove it if it cannot return; if it runs already, ask it with etcd status",
        ),
        MemberFault::Undelivered => Code::MachineStuck.of(
            name,
            format!("responds to heartbeats at {peer_url}, but gets no entries"),
            "check whether the network drops large packets (MTU)",
        ),
        MemberFault::SetBack => Code::MachineSetBack.of(
            name,
            "has lost entries that it had acknowledged: it runs on an older copy of its directory",
            format!("remove it (etcd machine remove NAME -d DIR, on a running machine), and {START_EMPTY}"),
        ),
        MemberFault::OtherHistory => Code::MachineContradicts.of(
            name,
            "has another history than the leader: it may have the only copy of some writes",
            format!("stop it, keep its directory, and find those writes (etcd log bisect DIR OTHER); then remove it (etcd machine remove NAME -d DIR, on a running machine), and {START_EMPTY}"),
        ),
    }
}

/// Takes the removal of a member out of a remedy, for a cluster that has no majority to commit it.
pub fn advise_without_majority(condition: &mut Condition) {
    if condition.is_any(&[Code::MachineUnreachable]) {
        "start it".clone_into(&mut condition.remedy);
    } else if condition.is_any(&[Code::MachineSetBack]) {
        "stop it, and replace it once the others have a majority".clone_into(&mut condition.remedy);
    } else if condition.is_any(&[Code::MachineContradicts]) {
        "stop it, and keep its directory".clone_into(&mut condition.remedy);
    }
}

/// The conditions that were found so far.
struct Verdict<'f> {
    facts: &'f Facts,
    found: Vec<Condition>,
}

impl Verdict<'_> {
    fn add(&mut self, code: Code, facts: impl Into<String>, remedy: impl Into<String>) {
        self.found.push(code.of(&self.facts.name, facts, remedy));
    }

    fn leadership(&mut self) {
        let facts = self.facts;
        let is_long =
            |time: Duration| time >= MIN_LEADERLESS.max(facts.election_timeout * ELECTIONS);
        // A machine without its files listens to no leader, so it cannot know whether there is one.
        let listens = facts.vanished_file.is_none();
        if listens && facts.leaderless_for.is_some_and(is_long) {
            self.add(
                Code::NoLeader,
                "reaches no leader with a majority; writes fail",
                "start the machines that are down, and check the network between them; if a majority cannot return, stop the survivor with the newest data, and run etcd recover --force-new-cluster -d DIR",
            );
        } else if facts.is_founding {
            self.add(
                Code::NewCluster,
                "the cluster is new, and a majority has not joined yet",
                "start the other machines in -C",
            );
        }
        if facts.is_undelivered {
            self.add(
                Code::WritesStuck,
                "its heartbeats reach a majority, but its entries do not; writes fail",
                "check whether the network drops large packets (MTU)",
            );
        }
    }

    fn disk(&mut self) {
        let facts = self.facts;
        if let Some(file) = &facts.vanished_file {
            self.add(
                Code::FilesVanished,
                format!("{file} has vanished from its data directory: writes are refused"),
                format!(
                    "if no other machine has the data, save it before you stop this one (etcd snapshot FILE --stale -u URL, with --ca-file and --user root if clients need those); otherwise, {REPLACE}; if the others are no majority, run etcd recover --force-new-cluster -d DIR on one of them"
                ),
            );
        }
        if let Some(full_disk) = facts.full_disk {
            let remedy = if facts.disk_for_data.is_some_and(|disk| disk.retains_history) {
                "free some space, or restart the machine with a lower --retain"
            } else {
                "free some space, or enlarge the volume"
            };
            self.add(Code::DiskFull, full_disk.text(), remedy);
        }
        if let Some(DiskForData { needed, fixed, available, .. }) = facts.disk_for_data
            && needed > available
        {
            let (subject, remedy) = if fixed < available {
                ("its data", "enlarge the volume, or delete keys")
            } else {
                // It would not fit without any key either.
                ("it", "free some space, or enlarge the volume")
            };
            self.add(
                Code::DataOutgrowsDisk,
                format!(
                    "{subject} needs about {} of disk and has {} outside the reserve",
                    ByteSize(needed),
                    ByteSize(available)
                ),
                remedy,
            );
        }
        if facts.is_disk_hanging {
            self.add(
                Code::DiskStalled,
                "disk stalled: a write has not finished",
                "check the disk, and the programs that share it",
            );
        }
    }

    fn history(&mut self) {
        let facts = self.facts;
        if facts.lacks_event_store {
            self.add(
                Code::EventsNotStored,
                "the event store cannot be opened or written",
                "remove the cause that its log names, and restart the machine",
            );
        }
        if let Some(file) = &facts.damaged_file {
            self.add(
                Code::ArchiveDamaged,
                format!("sealed file damaged: {file}"),
                "start the machines that are down, from which it is fetched; if none has it, restore it from a copy, or run etcd machine drop-damaged -d DIR",
            );
        }
        if let Some(loss) = &facts.refused_deletion {
            self.add(
                Code::DeletionRefused,
                format!("does not delete old files, since it would lose {loss}"),
                "watch its free disk space, and check its files with etcd log verify",
            );
        }
        if facts.is_retention_stalled {
            self.add(
                Code::RetentionStalled,
                "retention by prefix erases nothing, since nothing compacts",
                "start the machines with --auto-compaction-retention, or remove the settings that etcd retain lists",
            );
        }
        if let Some(why) = &facts.erasure_failure {
            self.add(
                Code::NotErased,
                format!("cannot remove erased values: {why}"),
                "remove that cause, and the machine continues",
            );
        }
        if let Some(shortfall) = &facts.retain_shortfall {
            self.add_text(Code::RetainDoesNotFit, shortfall);
        }
    }

    fn backup(&mut self) {
        match &self.facts.backup_obstacle {
            Some(why) if self.facts.is_obstacle_recurring => {
                self.add_text(Code::BackupNotCleaned, &format!("a backup is not cleaned: {why}"));
            }
            Some(why) => {
                self.add_text(Code::NotErased, &format!("its backup keeps erased values: {why}"));
            }
            None => {}
        }

        let Some(backup) = &self.facts.backup else { return };
        let age = duration_text(backup.age_seconds);
        // The first one is due when the machine starts.
        let due = if backup.pending { 0 } else { backup.interval_seconds };
        if backup.age_seconds <= due.saturating_add(BACKUP_MARGIN_SECONDS) {
            return;
        }
        let facts = if backup.pending {
            format!("no backup has succeeded since the start {age} ago")
        } else {
            format!("backup is {age} old")
        };
        self.add(Code::BackupBehind, facts, "the machine's log names the reason");
    }

    fn backup_check(&mut self) {
        let Some(backup) = &self.facts.backup else { return };
        let elsewhere = "if this lasts, write one to another place with etcd backup make";
        let overdue = backup.check_seconds.saturating_mul(2).saturating_add(BACKUP_MARGIN_SECONDS);
        if let Some(why) = &backup.unusable {
            self.add(Code::BackupUnusable, format!("backup cannot be restored: {why}"), elsewhere);
        } else if backup.unverified_seconds > overdue && !backup.pending {
            let facts =
                format!("backup was not verified for {}", duration_text(backup.unverified_seconds));
            self.add(Code::BackupUnusable, facts, "run etcd backup verify");
        }
        if let Some(damage) = &backup.damage {
            let runbook = "see \"The backup is damaged\" in the runbooks";
            let (facts, remedy) = damage.split_once("; ").unwrap_or((damage.as_str(), runbook));
            self.add(Code::BackupDamaged, format!("backup {facts}"), remedy);
        }
        if let Some(why) = &backup.failure {
            let usual = "check the mount, the space and the permissions of its destination";
            let (why, remedy) = why.split_once("; ").unwrap_or((why.as_str(), usual));
            let facts = format!("cannot check, repair or shorten the backup: {why}");
            self.add(Code::BackupUpkeepFails, facts, remedy);
        }
    }

    fn limits(&mut self) {
        let facts = self.facts;
        if let Some(Limit { kind, used_bytes, max_bytes }) = facts.data_limit {
            let found = of_data_limit(used_bytes, max_bytes, facts.has_vote);
            self.found.extend(found.map(|(code, text)| code.of(&facts.name, text, remedy(kind))));
        }
        if let Some(AbsentLimit { machine, used_bytes, max_bytes }) = &facts.absent_limit {
            let remedy = "delete keys, start it with a higher limit, or remove it";
            let found = of_data_limit(*used_bytes, *max_bytes, true);
            self.found.extend(found.map(|(code, text)| code.of(machine, text, remedy)));
        }
        if let Some(usage) = facts.root_quota.and_then(of_quota) {
            self.add(Code::QuotaNear, format!("quota {usage}"), remedy(LimitKind::Quota));
        }
        if let Some(usage) = facts.prefix_quota.and_then(of_quota) {
            self.add(
                Code::QuotaNear,
                format!("quota of a prefix {usage}"),
                "find it with etcd quota list; delete keys there, or raise it with etcd quota set KEY SIZE",
            );
        }
    }

    fn certificates(&mut self) {
        let facts = self.facts;
        for (port, expiry) in &facts.certificates {
            if let Some(when) = expiry_text(*expiry, facts.now) {
                self.add(
                    Code::CertificateExpires,
                    format!("certificate for {port} {when}"),
                    "replace it",
                );
            }
        }
        for (port, expiry) in &facts.authorities {
            if let Some(when) = expiry_text(*expiry, facts.now) {
                self.add(
                    Code::CaExpires,
                    format!("a CA for {port} {when}"),
                    "replace or remove it",
                );
            }
        }
    }

    fn security(&mut self) {
        let facts = self.facts;
        if facts.has_lost_root_password {
            self.add(
                Code::RootPasswordLost,
                "authentication is disabled and root has no password, as after a restore of an older snapshot",
                "run etcd user password root, and etcd auth enable",
            );
        }
        if let Some(warning) = &facts.open_joins {
            self.add_text(Code::JoinsOpen, warning);
        }
        match facts.passwords_without_bcrypt {
            (0, _) => {}
            (_, true) => self.add(
                Code::PasswordsNotPortable,
                "root could not log in after etcdutl has restored a snapshot: its password has no bcrypt hash",
                "set it again with etcd user password root, once all machines are upgraded",
            ),
            (count, false) => self.add(
                Code::PasswordsNotPortable,
                format!("etcdutl would restore a snapshot without the passwords that have no bcrypt hash ({count})"),
                "set them again once all machines are upgraded",
            ),
        }
    }

    fn clock(&mut self) {
        const REMEDY: &str =
            "set the clocks of all machines, and name points in time by their index";
        if self.facts.log_ahead > MAX_CLOCK_DIFFERENCE {
            let ahead = duration_text(self.facts.log_ahead.as_secs());
            self.add(
                Code::ClockBehindLog,
                format!("the logged time is {ahead} ahead of its clock, so the times of changes are wrong"),
                REMEDY,
            );
        }
        if self.facts.log_behind > MAX_CLOCK_DIFFERENCE {
            let behind = duration_text(self.facts.log_behind.as_secs());
            self.add(
                Code::ClockAheadOfLog,
                format!("the logged time is {behind} behind its clock, so the times of changes are wrong"),
                REMEDY,
            );
        }
    }

    fn way_back(&mut self) {
        let Facts { name, log_format, .. } = self.facts;
        if let Some((release, reads)) = &self.facts.compatible_with
            && log_format > reads
        {
            self.add(
                Code::NoWayBack,
                format!(
                    "{name} cannot go back to release {release}: the log already has format {log_format}, and that release reads up to {reads}"
                ),
                "remove --compatible-with, or name a later release",
            );
        }
    }

    fn mirror(&mut self) {
        const SEE_STATUS: &str = "for the reason, run etcd mirror status";
        let Some(mirror) = &self.facts.mirror else {
            if self.facts.has_mirror_flag {
                let facts = "started with --mirror, but its cluster is not a mirror";
                self.add(Code::MirrorInterrupted, facts, "remove that flag");
            }
            return;
        };
        if mirror.is_exposed {
            self.add(
                Code::MirrorOpen,
                "the mirror needs no credentials, but its source has a private socket",
                "run etcd user add root and etcd auth enable, and use TLS between machines",
            );
        }
        if mirror.is_diverged {
            let facts = "the mirror has stopped, because its source has another history";
            return self.add(Code::MirrorDiverged, facts, SEE_STATUS);
        }

        match &mirror.interruption {
            Some(facts) if !self.facts.has_mirror_flag => {
                self.add(Code::MirrorInterrupted, facts, "restart it with that flag");
            }
            Some(facts) if mirror.lag.map_or(mirror.has_failed, |lag| lag > MAX_INTERRUPTION) => {
                self.add(Code::MirrorInterrupted, facts, SEE_STATUS);
            }
            Some(_) | None if mirror.is_copying || mirror.lag > Some(MAX_MIRROR_LAG) => {
                self.add(
                    Code::MirrorLagging,
                    "the mirror has not caught up with its source",
                    SEE_STATUS,
                );
            }
            Some(_) | None => {}
        }
        self.history_of_mirror(mirror);
    }

    fn history_of_mirror(&mut self, mirror: &MirrorFacts) {
        if mirror.since_restore.is_some_and(|since| since < NEW_RESTORE) {
            self.add(
                Code::MirrorSourceRestored,
                "the source of the mirror was restored from a snapshot",
                "to see the writes that it has lost, run etcd undo --lost --dry-run",
            );
        }
        if mirror.since_gap.is_some_and(|since| since < NEW_GAP) {
            self.add(
                Code::MirrorGap,
                "the history of the mirror has a new gap",
                "if this recurs, let the source compact later, or raise --mirror-backlog",
            );
        }
        if let Some(since) = mirror.since_comparison.filter(|since| *since > MAX_COMPARISON_AGE) {
            let since = duration_text(since.as_secs());
            self.add(
                Code::MirrorNotCompared,
                format!("the mirror was not compared with its source for {since}"),
                "run etcd mirror verify",
            );
        }
    }

    /// Adds a condition whose text has its remedy after a semicolon, as errors have.
    fn add_text(&mut self, code: Code, text: &str) {
        let (facts, remedy) = text.split_once("; ").unwrap_or((text, ""));
        self.add(code, facts, remedy);
    }
}

/// Returns the code and the facts for the use of a data limit. It refuses writes only if its machine has a vote.
fn of_data_limit(used: u64, max: u64, has_vote: bool) -> Option<(Code, String)> {
    let sizes = sizes(used, max);
    match Usage::of(used, max) {
        Usage::Normal => None,
        Usage::High => Some((Code::DataLimitNear, format!("data limit nearly reached: {sizes}"))),
        Usage::Full if !has_vote => {
            Some((Code::DataLimitNear, format!("data limit reached: {sizes}")))
        }
        Usage::Full => {
            let facts = format!("data limit reached: {sizes}, writes that add data are refused");
            Some((Code::DataLimitReached, facts))
        }
    }
}

/// Describes the use of a quota; `None` unless it is over 90 %.
fn of_quota(Limit { used_bytes, max_bytes, .. }: Limit) -> Option<String> {
    if used_bytes >= max_bytes {
        Some(format!("reached: {}", sizes(used_bytes, max_bytes)))
    } else if used_bytes > max_bytes - max_bytes / 10 {
        Some(format!("nearly reached: {}", sizes(used_bytes, max_bytes)))
    } else {
        None
    }
}

fn sizes(used: u64, max: u64) -> String {
    format!("{} of {} used", ByteSize(used), ByteSize(max))
}

/// Returns what raises a limit. More memory does nothing for one that a setting has fixed.
fn remedy(kind: LimitKind) -> &'static str {
    match kind {
        LimitKind::Memory => "delete keys, or add memory",
        LimitKind::DataLimit => "delete keys, or restart the machine with a higher --data-limit",
        LimitKind::QuotaBackendBytes => {
            "delete keys, or restart the machine with a higher --quota-backend-bytes"
        }
        LimitKind::Quota => "delete keys, or raise it with etcd quota set",
    }
}

/// Describes an expiry; `None` if it is far away.
fn expiry_text(expiry: DateTime<Utc>, now: DateTime<Utc>) -> Option<String> {
    let left = (expiry - now).num_seconds();
    let time = duration_text(left.unsigned_abs());
    if left <= 0 {
        Some(format!("expired {time} ago"))
    } else if left.unsigned_abs() < CERTIFICATE_MARGIN.as_secs() {
        Some(format!("expires in {time}"))
    } else {
        None
    }
}
