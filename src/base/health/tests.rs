//! The thresholds of the verdict, from both sides.

use std::time::Duration;

use chrono::{DateTime, TimeDelta};

use super::*;

fn texts(facts: &Facts) -> Vec<String> {
    conditions(facts).iter().map(|condition| format!("{}: {condition}", condition.code)).collect()
}

fn codes(facts: &Facts) -> Vec<String> {
    conditions(facts).into_iter().map(|condition| condition.code).collect()
}

#[test]
fn machine_without_backup_or_peers_is_healthy() {
    assert_eq!(conditions(&Facts::default()), []);
}

#[test]
fn election_is_no_condition_until_it_takes_long() {
    let after = |millis| {
        let leaderless_for = Some(Duration::from_millis(millis));
        codes(&Facts {
            leaderless_for,
            election_timeout: Duration::from_secs(2),
            ..Facts::default()
        })
    };
    assert_eq!(after(3999), [""; 0]);
    assert_eq!(after(4000), ["no-leader"]);
}

#[test]
fn voter_is_reported_after_three_missed_probes() {
    let after = |rounds| {
        let voter = MissedVoter { name: "two".to_owned(), peer_url: String::new(), rounds };
        let probes = ProbeFacts { missed_voters: vec![voter], ..ProbeFacts::default() };
        codes(&Facts { probes, ..Facts::default() })
    };
    assert_eq!(after(2), [""; 0]);
    assert_eq!(after(3), ["link-broken"]);
}

#[test]
fn machine_without_its_files_does_not_blame_the_others() {
    let facts = Facts {
        leaderless_for: Some(Duration::from_mins(1)),
        vanished_file: Some("wal".to_owned()),
        ..Facts::default()
    };
    assert_eq!(codes(&facts), ["files-vanished"]);
}

#[test]
fn full_disk_says_what_becomes_of_requests() {
    let of = |full_disk| {
        conditions(&Facts { full_disk: Some(full_disk), ..Facts::default() }).remove(0).facts
    };
    assert_eq!(of(FullDisk::RefusesWrites), "disk nearly full: writes are refused");
    assert!(of(FullDisk::ForwardsWrites).starts_with("disk nearly full: it forwards writes"));
    assert!(of(FullDisk::CannotCatchUp).ends_with("so requests are refused"));
}

#[test]
fn lower_retention_is_advised_only_if_that_makes_room() {
    let of = |retains_history| {
        let disk_for_data =
            Some(DiskForData { needed: 500, fixed: 100, available: 0, retains_history });
        let full_disk = Some(FullDisk::ForwardsWrites);
        texts(&Facts { full_disk, disk_for_data, ..Facts::default() }).join("\n")
    };
    assert!(of(true).contains("restart the machine with a lower --retain"));
    assert!(!of(false).contains("--retain"));
    assert!(of(false).contains("it needs about 500 B of disk and has 0 B outside the reserve"));
}

#[test]
fn deleting_keys_is_advised_only_if_that_makes_room() {
    let remedy = |available| {
        let disk_for_data =
            Some(DiskForData { needed: 500, fixed: 100, available, retains_history: false });
        conditions(&Facts { disk_for_data, ..Facts::default() }).remove(0).remedy
    };
    assert_eq!(remedy(101), "enlarge the volume, or delete keys");
    assert_eq!(remedy(100), "free some space, or enlarge the volume");
}

#[test]
fn backup_is_behind_five_minutes_after_it_was_due() {
    let after = |age_seconds, pending| {
        let backup = Some(BackupFacts {
            age_seconds,
            interval_seconds: 3600,
            pending,
            ..BackupFacts::default()
        });
        texts(&Facts { backup, ..Facts::default() })
    };
    assert_eq!(after(3900, false), [""; 0]);
    assert_eq!(
        after(3901, false),
        ["backup-behind: backup is 65m old; the machine's log names the reason"]
    );
    assert_eq!(after(300, true), [""; 0]);
    assert!(after(301, true)[0].contains("no backup has succeeded since the start 5m ago"));
}

#[test]
fn current_backup_needs_a_check() {
    let after = |unverified_seconds| {
        let backup =
            BackupFacts { unverified_seconds, check_seconds: 3600, ..BackupFacts::default() };
        codes(&Facts { backup: Some(backup), ..Facts::default() })
    };
    assert_eq!(after(7500), [""; 0]);
    assert_eq!(after(7501), ["backup-unusable"]);
}

#[test]
fn recurring_obstacle_to_cleaning_a_backup_is_only_a_warning() {
    let severity = |is_obstacle_recurring| {
        let backup_obstacle = Some("it is encrypted".to_owned());
        conditions(&Facts { backup_obstacle, is_obstacle_recurring, ..Facts::default() })[0]
            .severity
    };
    assert_eq!(severity(false), Severity::Problem);
    assert_eq!(severity(true), Severity::Warning);
}

#[test]
fn certificate_is_a_problem_a_week_ahead_and_a_ca_a_warning() {
    let expiring_in = |hours| {
        let expiry = [("peers".to_owned(), DateTime::default() + TimeDelta::hours(hours))];
        let certificates = expiry.clone().into();
        texts(&Facts { certificates, authorities: expiry.into(), ..Facts::default() })
    };
    assert_eq!(expiring_in(7 * 24), [""; 0]);
    assert_eq!(
        expiring_in(7 * 24 - 1),
        [
            "certificate-expires: certificate for peers expires in 6d; replace it",
            "ca-expires: a CA for peers expires in 6d; replace or remove it"
        ]
    );
    assert!(expiring_in(-3)[0].ends_with("certificate for peers expired 3h ago; replace it"));
}

#[test]
fn data_limit_refuses_writes_only_on_a_voter() {
    let using = |used_bytes, has_vote| {
        let data_limit = Some(Limit { kind: LimitKind::Memory, used_bytes, max_bytes: 100 });
        codes(&Facts { has_vote, data_limit, ..Facts::default() })
    };
    assert_eq!(using(79, true), [""; 0]);
    assert_eq!(using(80, true), ["data-limit-near"]);
    assert_eq!(using(100, true), ["data-limit-reached"]);
    assert_eq!(using(100, false), ["data-limit-near"]);
}

#[test]
fn remedy_names_the_limit_that_binds() {
    for (kind, expected) in [
        (LimitKind::Memory, "add memory"),
        (LimitKind::DataLimit, "a higher --data-limit"),
        (LimitKind::QuotaBackendBytes, "a higher --quota-backend-bytes"),
    ] {
        let data_limit = Some(Limit { kind, used_bytes: 9, max_bytes: 10 });
        let found = conditions(&Facts { data_limit, ..Facts::default() });
        assert!(found[0].remedy.ends_with(expected), "{found:?}");
    }
}

#[test]
fn quota_of_a_prefix_is_a_warning_like_that_of_all_keys() {
    let quota = |used_bytes| Some(Limit { kind: LimitKind::Quota, used_bytes, max_bytes: 100 });
    let using = |all, prefix| {
        let facts =
            Facts { root_quota: quota(all), prefix_quota: quota(prefix), ..Facts::default() };
        conditions(&facts).into_iter().map(|condition| condition.facts).collect::<Vec<_>>()
    };
    assert_eq!(using(90, 90), [""; 0]);
    assert_eq!(using(90, 91), ["quota of a prefix nearly reached: 91 B of 100 B used"]);
    assert_eq!(
        using(91, 100),
        [
            "quota nearly reached: 91 B of 100 B used",
            "quota of a prefix reached: 100 B of 100 B used"
        ]
    );
}

#[test]
fn logged_time_may_be_a_minute_ahead() {
    let ahead =
        |seconds| texts(&Facts { log_ahead: Duration::from_secs(seconds), ..Facts::default() });
    assert_eq!(ahead(60), [""; 0]);
    assert!(
        ahead(400 * 24 * 3600)[0].starts_with("clock-behind-log: the logged time is 400d ahead")
    );
}

#[test]
fn logged_time_may_be_a_minute_behind() {
    let behind =
        |seconds| texts(&Facts { log_behind: Duration::from_secs(seconds), ..Facts::default() });
    assert_eq!(behind(60), [""; 0]);
    assert!(behind(75)[0].starts_with("clock-ahead-of-log: the logged time is 75s behind"));
}

#[test]
fn mirror_has_one_condition_for_how_it_records() {
    let of =
        |mirror| codes(&Facts { mirror: Some(mirror), has_mirror_flag: true, ..Facts::default() });
    let lagging =
        |seconds| MirrorFacts { lag: Some(Duration::from_secs(seconds)), ..MirrorFacts::default() };
    let interrupted =
        |seconds| MirrorFacts { interruption: Some(String::new()), ..lagging(seconds) };

    assert_eq!(of(lagging(60)), [""; 0]);
    assert_eq!(of(lagging(61)), ["mirror-lagging"]);
    assert_eq!(of(interrupted(5)), [""; 0]);
    assert_eq!(of(interrupted(61)), ["mirror-interrupted"]);
    let since_comparison = Some(Duration::from_hours(49));
    assert_eq!(of(MirrorFacts { since_comparison, ..lagging(0) }), ["mirror-not-compared"]);
    let diverged = MirrorFacts { is_diverged: true, since_comparison, ..interrupted(61) };
    assert_eq!(of(diverged), ["mirror-diverged"]);
}
