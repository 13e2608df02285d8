//! No accident is too large to look at, or to undo.

use std::iter::once;
use std::process::Stdio;

use tempfile::TempDir;

use crate::clients::grpc::{Grpc, below};
use crate::clients::http2::RANGE;
use crate::support::{Server, etcd, etcd_with_memory};

const VALUE_BYTES: usize = 400_000;

/// Sets keys below `/secrets` to large values. Returns the index after that.
fn write(server: &Server, count: usize, letter: &str) -> u64 {
    let (mut client, value) = (Grpc::of(server), letter.repeat(VALUE_BYTES));
    (0..count)
        .for_each(|key| assert!(client.put(once(format!("/secrets/{}/{key}", key % 3)), &value)));
    server.get("/v1/list/").number("x-etcd-index")
}

#[test]
#[ignore = "slow_clients"]
fn values_of_280_megabytes_are_listed_before_and_after_their_deletion() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_command(
        etcd_with_memory(1024, &["-c", "0", "-s", "0", "-d"]).arg(dir.path()),
    );
    let (index, mut client) = (write(&server, 700, "a"), Grpc::of(&server));
    let (before, mut call) = (server.allocated_kib(), client.begin(RANGE, &below("/secrets")));
    client.read(&mut call, 1 << 20);
    assert!(server.allocated_kib() < before + (128 << 10), "the values are copied");
    assert_eq!(client.read(&mut call, usize::MAX).unwrap(), "0");
    assert!(call.bytes > 700 * VALUE_BYTES);

    assert_eq!(server.delete("/v1/keys/secrets?recursive=true&timeout=60").status, 200);
    let first =
        server.get(&format!("/v1/keys/secrets?recursive=true&limit=1&timeout=60&at={index}"));
    assert!(
        first.body.contains("/secrets/0/0") && first.body.len() > VALUE_BYTES,
        "{}",
        first.status
    );
    assert!(server.get(&format!("/v1/list/?at={index}&timeout=60")).body.contains("secrets"));
    let diff = server.lines(&format!("/v1/diff/secrets?from={index}&timeout=60"), &[]);
    assert_eq!(diff.count(), 700);

    let printed = tempfile::NamedTempFile::new().unwrap();
    let mut preview = etcd(&["undo", "/secrets/0", "--dry-run", "--json", "-u", &server.url]);
    let preview =
        preview.args(["--at", &index.to_string()]).stdout(Stdio::from(printed.reopen().unwrap()));
    let done = preview.output().unwrap();
    assert!(done.status.success(), "{done:?}");
    assert!(printed.as_file().metadata().unwrap().len() > 90_000_000);
}

#[test]
#[ignore = "slow_clients"]
fn overwrites_of_three_quarters_of_the_limit_are_reverted() {
    let dir = TempDir::new().unwrap();
    let server =
        Server::start_command(etcd_with_memory(512, &["-c", "0", "-s", "0", "-d"]).arg(dir.path()));
    let index = write(&server, 315, "a");
    write(&server, 315, "b");
    let reverted = server.post(&format!("/v1/undo/secrets?at={index}"), &[]);
    assert!(reverted.body.contains(r#""changed":315"#), "{}", reverted.body);
    assert!(server.get("/v1/keys/secrets/2/314?raw=true").body.starts_with('a'));
}

#[test]
#[ignore = "slow_clients"]
fn revert_without_room_says_how_to_do_it_in_parts() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let index = write(&server, 30, "a");
    write(&server, 30, "b");
    server.kill();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--data-limit", "10MiB"]);
    let revert = |directory| server.post(&format!("/v1/undo/secrets{directory}?at={index}"), &[]);
    let mut undo = etcd(&["undo", "/secrets", "--json", "-u", &server.url]);
    let asked = undo.args(["--at", &index.to_string()]).stdout(Stdio::null()).output().unwrap();
    let error = String::from_utf8(asked.stderr).unwrap();
    assert!(error.contains("undo in parts") && !error.contains("[y/N]"), "{error}");

    let refused = revert("");
    assert!(refused.status == 507 && refused.body.contains("undo in parts"), "{refused:?}");
    for part in ["/0", "/1", "/2"] {
        assert!(revert(part).body.contains(r#""changed":10"#));
    }
}
