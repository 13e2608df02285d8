//! `--workers`: the number of threads that serve requests.

use tempfile::TempDir;

use crate::support::metrics::Metrics;
use crate::support::process::process_number;
use crate::support::{Server, etcd, etcd_with_memory};

#[test]
fn workers_follow_their_setting_as_far_as_the_memory_allows() {
    let dir = TempDir::new().unwrap();
    let flags = ["-c", "0", "-s", "0", "--workers", "40", "-d", dir.path().to_str().unwrap()];
    let threads = |server: &Server| process_number(server.pid(), "status", "Threads:");

    let mut small = Server::launch(&mut etcd_with_memory(512, &flags));
    small.wait_for_log("--workers is 40, but the memory allows only 3");
    drop(small);

    let flags = flags.map(|word| if word == "40" { "12" } else { word });
    let large = Server::start_command(&mut etcd_with_memory(4096, &flags));
    assert!(threads(&large) > 12);
    assert_eq!(large.post("/v1/keys/a", &[("value", "1")]).status, 200);
}

/// Other workers queue writes while a batch is packed. That once counted as a queue that does not get empty.
#[test]
fn writes_that_fit_into_one_batch_are_no_overload() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_command(
        etcd(&["-c", "0", "-s", "0", "--workers", "8", "-d"]).arg(dir.path()),
    );
    let flags = ["bench", "put", "--connections", "1500", "--duration", "3s", "-u", &server.url];
    let output = etcd(&flags).output().unwrap();
    let metrics = Metrics::of(&server);
    assert!(metrics.sum("etcd_mvcc_put_total", &[]) > 0, "{output:?}");
    assert_eq!(metrics.sum("etcd_shed_total", &[("why", "overloaded")]), 0);
}
