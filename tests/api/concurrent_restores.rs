//! Restores while others write or restore: each is complete, or refused.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use tempfile::TempDir;

use crate::api::past::{files_below, fresh, json, restore, set};
use crate::support::{Reply, Server, StopOnDrop};

/// Restores a directory several times while others write. Returns the responses.
fn restore_during_writes(server: &Server, written: &str, times: usize) -> Vec<Reply> {
    let ends = AtomicBool::new(false);
    thread::scope(|scope| {
        let _ends = StopOnDrop(&ends);
        for writer in 0..2 {
            let ends = &ends;
            scope.spawn(move || {
                for number in 0.. {
                    if ends.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("{written}/{writer}-{}", number % 5);
                    set(server, &key, &number.to_string());
                }
            });
        }
        let changing = |number: usize| {
            set(server, "/p/own", &number.to_string());
            restore(server, "/p", &[("at", "12")])
        };
        (0..times).map(changing).collect()
    })
}

fn ten_keys() -> (TempDir, Server) {
    let (dir, server) = fresh();
    for number in 0..10 {
        set(&server, &format!("/p/{number}"), "first");
    }
    (dir, server)
}

/// Writes to other keys do not disturb a restore.
#[test]
fn restore_succeeds_during_writes_to_other_keys() {
    let (_dir, server) = ten_keys();
    let then = files_below(&server, "/p", "&at=12");
    for reply in restore_during_writes(&server, "/elsewhere", 20) {
        assert_eq!(reply.status, 200, "{}", reply.body);
        let index = &json(&reply.body)["index"];
        assert_eq!(files_below(&server, "/p", &format!("&at={index}")), then);
    }
}

/// A restore that concurrent writes overtake fails as a whole. A key that is created meanwhile may stay.
#[test]
#[ignore = "slow_machine"]
fn restore_during_writes_to_its_keys_is_complete_or_refused() {
    let (_dir, server) = ten_keys();
    let then = files_below(&server, "/p", "&at=12");
    for reply in restore_during_writes(&server, "/p/below", 20) {
        if reply.status == 409 {
            assert!(reply.body.starts_with("overtaken: another command was applied after index "));
            continue;
        }
        assert_eq!(reply.status, 200, "{}", reply.body);
        let index = &json(&reply.body)["index"];
        let files = files_below(&server, "/p", &format!("&at={index}"));
        let others = files.split_inclusive('\n').filter(|line| !line.starts_with("\"/p/below/"));
        assert_eq!(others.collect::<String>(), then);
    }
}

/// Concurrent restores of the same keys are executed one after the other, each completely.
#[test]
fn concurrent_restores_are_executed_one_after_the_other() {
    let (_dir, server) = ten_keys();
    for number in 0..10 {
        set(&server, &format!("/p/{number}"), "second");
    }
    let files_at = |at: &str| files_below(&server, "/p", &format!("&at={at}"));
    let states = ["12", "22", "12"].map(files_at);
    let restored: Vec<_> = thread::scope(|scope| {
        let restoring = ["12", "22", "12"].map(|at| {
            let server = &server;
            scope.spawn(move || {
                let once = |_| restore(server, "/p", &[("at", at)]);
                (at, (0..5).map(once).collect::<Vec<_>>())
            })
        });
        restoring.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let (mut first, mut changing) = (Vec::new(), Vec::new());
    for ((at, replies), state) in restored.iter().zip(&states) {
        for reply in replies {
            assert_eq!(reply.status, 200, "{at}: {}", reply.body);
            let line = json(&reply.body);
            first.push(line["index"].as_u64().unwrap());
            if line["changed"] != 0 {
                changing.push(line["index"].as_u64().unwrap());
                assert_eq!(files_at(&line["index"].to_string()), *state, "{at}: {line}");
            }
        }
    }
    let all = changing.len();
    assert!(all > 0, "no restore changed a key");
    changing.sort_unstable();
    changing.dedup();
    assert_eq!(changing.len(), all, "each restore has its own index: {first:?}");
}
