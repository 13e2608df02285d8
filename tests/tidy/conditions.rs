//! Checks that the alerts have the conditions that the program has, and that their runbooks exist.

use etcd_base::health::{Code, Severity};

use crate::pages::{anchors, read};

#[test]
fn each_condition_that_makes_a_cluster_unhealthy_has_an_alert() {
    let alerts = read("ops/alerts.yml");
    let selectors = alerts.split("etcd_condition{").skip(1);
    let alerted: Vec<_> =
        selectors.flat_map(|it| it.split('"').nth(1).unwrap().split('|')).collect();
    for name in &alerted {
        assert!(Code::ALL.iter().any(|code| code.name() == *name), "there is no condition {name}");
    }
    // Only `etcd status` makes that one, about its own arguments.
    for code in Code::ALL.iter().filter(|code| **code != Code::DifferentClusters) {
        assert!(code.severity() == Severity::Warning || alerted.contains(&code.name()), "{code:?}");
    }
}

#[test]
fn each_alert_links_its_runbook() {
    let alerts = read("ops/alerts.yml");
    let sections = anchors(&read("docs/runbooks.md"));
    for alert in alerts.split("- alert: ").skip(1) {
        let link =
            alert.lines().find_map(|line| line.trim().strip_prefix("runbook: docs/runbooks.md#"));
        assert!(link.is_some_and(|section| sections.contains(section)), "{alert}");
    }
}
