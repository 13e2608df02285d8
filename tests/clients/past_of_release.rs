//! The last release as the oracle of the past: on the same data, this program responds as it does.

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::clients::choices::Choices;
use crate::support::require::{LAST_RELEASE, require};
use crate::support::{Server, program};

/// The first five are clean, so the v1 API writes them too.
const KEYS: [&str; 15] = [
    "/a",
    "/a/b",
    "/a/b/c",
    "/a-b",
    "/a/d/e/f",
    "/a/",
    "/a//b",
    "/",
    "//",
    "//x",
    "a",
    "a/b",
    "/a/b0",
    "/.x",
    "/\u{e4}/x",
];

/// Makes one change of any kind.
fn change(server: &Server, choices: &mut Choices, step: u64) {
    let (caller, value) = (Caller::of(&server.url), (step % 3).to_string());
    let (path, key) = (format!("/v1/keys{}", choices.of(&KEYS[..5])), bytes(choices.of(&KEYS)));
    let (ttl, lease) = ((1000 + step).to_string(), choices.of(&[0, 0, 7]));
    match choices.below(12) {
        0 | 1 => drop(server.put(&path, &[("value", &value)])),
        2 => drop(server.put(&path, &[("value", &value), ("ttl", &ttl)])),
        3 | 4 => drop(server.put(&path, &[("refresh", "true"), ("ttl", &ttl)])),
        5 => drop(server.delete(&format!("{path}?recursive=true"))),
        6 | 7 => drop(caller.succeed("kv/deleterange", &json!({"key": key}))),
        _ => drop(
            caller.succeed("kv/put", &json!({"key": key, "value": bytes(&value), "lease": lease})),
        ),
    }
}

/// Returns the method and the path of each read at an index.
fn reads_at(index: u64, last: u64) -> Vec<(&'static str, String)> {
    let mut reads = vec![("GET", format!("/v1/keys/?at={index}&recursive=true&leases=true"))];
    for key in KEYS.into_iter().chain(["", "/a%E2%90%9BFF"]) {
        let exact = format!("exact={}", key.replace('\u{e4}', "%C3%A4"));
        let kinds = [
            "",
            "limit=1",
            "limit=2&start=b",
            "recursive=true",
            "recursive=true&limit=2&start=b",
            "recursive=true&children=true",
        ];
        reads.extend(kinds.map(|kind| ("GET", format!("/v1/keys/?{exact}&at={index}&{kind}"))));
        reads.push(("GET", format!("/v1/list/?{exact}&at={index}")));
        reads.push(("GET", format!("/v1/diff/?{exact}&from={index}&to={}", index.midpoint(last))));
        let undone = ["at", "deleted=true&at", "leases=true&at", "from"];
        reads.extend(
            undone.map(|it| ("POST", format!("/v1/undo/?{exact}&dry_run=true&{it}={index}"))),
        );
    }
    reads
}

#[test]
#[ignore = "last_release: builds that release"]
fn past_is_read_as_by_the_last_release() {
    let released = require(&LAST_RELEASE).as_path();
    for seed in 1..=3 {
        let (dir, mut choices) = (TempDir::new().unwrap(), Choices(seed));
        let old =
            Server::start_command(program(released, &["-c", "0", "-s", "0", "-d"]).arg(dir.path()));
        Caller::of(&old.url).succeed("lease/grant", &json!({"ID": 7, "TTL": 3600}));
        // `/a` and the byte FF, which is no path.
        let put_binary =
            || Caller::of(&old.url).succeed("kv/put", &json!({"key": "L2H/", "value": "MQ=="}));
        put_binary();
        (0..120).for_each(|step| change(&old, &mut choices, step));
        put_binary();
        let last = old.get("/v1/list/").number("x-etcd-index");
        let reads: Vec<_> =
            (0..12).flat_map(|_| reads_at(1 + choices.below(last - 1), last)).collect();
        let ask = |server: &Server, (method, path): &(&str, String)| {
            let reply = server.ask(method, path, &[]);
            if reply.status != 200 {
                // Only the code of an error is promised.
                return (reply.status, String::new(), reply.header("x-etcd-error").to_owned());
            }
            // The id of a plan has the time of the request.
            let lines = reply.body.split_inclusive('\n');
            let body: String = lines.filter(|line| !line.starts_with(r#"{"plan":"#)).collect();
            (reply.status, reply.next_entry().to_owned(), body)
        };
        let expected: Vec<_> = reads.iter().map(|read| ask(&old, read)).collect();
        assert!(expected.iter().filter(|it| it.0 == 200).count() > reads.len() / 2);
        old.stop("-TERM");
        let new = Server::start(dir.path());
        for (read, expected) in reads.iter().zip(expected) {
            assert_eq!(ask(&new, read), expected, "seed {seed}: {read:?}");
        }
    }
}
