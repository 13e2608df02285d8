//! What the commands can still do without a majority.

use std::thread;

use tempfile::TempDir;

use super::erasing::{run, set};
use crate::support::cluster::Cluster;
use crate::support::metrics::Metrics;
use crate::support::{etcd, eventually};

#[test]
#[ignore = "slow_cluster"]
fn commands_that_only_look_name_stale_and_work_with_it() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("saved.db");
    let mut cluster = Cluster::start(3, &[]);
    set(cluster.server(0), "/app/port", "80");
    cluster.kill(1);
    cluster.kill(2);
    let server = cluster.server(0);
    eventually("the survivor reports the outage", || {
        Metrics::of(server).sum("etcd_condition", &[("code", "no-leader")]) == 1
    });

    thread::scope(|scope| {
        for (command, expected) in [
            (vec!["get", "/app/port"], "80\n"),
            (vec!["list", "/", "--recursive"], "/app/port\n"),
            (vec!["history", "/app", "--from", "-1h"], "set /app/port = \"80\""),
            (vec!["top"], "/app/port"),
            (vec!["snapshot", file.to_str().unwrap()], "1 key,"),
        ] {
            scope.spawn(move || {
                let line = [&command[..], &["-u", &server.url]].concat();
                let refused = etcd(&line).output().unwrap();
                let error = String::from_utf8(refused.stderr).unwrap();
                assert!(
                    !refused.status.success() && error.ends_with("add --stale\n"),
                    "{line:?}: {error}"
                );

                let output = run(&[&line[..], &["--stale"]].concat());
                assert!(output.contains(expected), "{line:?}: {output}");
            });
        }
    });
}
