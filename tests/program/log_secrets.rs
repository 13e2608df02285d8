//! An export has the hashes of passwords and tokens only with `--with-secrets`.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::users::{ALICE, ROOT, change, enable_auth};
use crate::support::{Credentials, Server, etcd};

/// Runs a command that must succeed, and returns its output.
fn run(home: &Path, line: &str, input: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let mut process = etcd(&args).current_dir(home).stdin(Stdio::piped()).spawn().unwrap();
    process.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Starts a machine with users and a token, as `root`. Also returns the token.
fn protected_machine(home: &Path) -> (Server, String) {
    let mut server = Server::start(&home.join("data"));
    change(&server, "POST", "/v1/keys/app/a", &[("value", "1")]);
    enable_auth(&server);
    server.credentials = Some(Credentials::password("root", ROOT));
    let token = run(home, "token add alice -d data", "").trim().to_owned();
    change(&server, "POST", "/v1/keys/app/a", &[("value", "2")]);
    (server, token)
}

/// Returns the hashes in the commands and in the first state of an export.
fn hashes(export: &str) -> Vec<String> {
    let mut hashes = Vec::new();
    for start in [r#""password":""#, r#""secret":""#] {
        let found = export.split(start).skip(1);
        hashes.extend(found.map(|rest| rest.split('"').next().unwrap().to_owned()));
    }
    let items = export.lines().map(json);
    hashes.extend(items.filter_map(|item| item["secret"]["hash"].as_str().map(str::to_owned)));
    hashes
}

#[test]
fn hashes_are_exported_only_on_request() {
    let dir = TempDir::new().unwrap();
    let home = dir.path();
    let (server, _) = protected_machine(home);
    let last = server.get("/v1/keys/app/a").number("x-etcd-index");
    let check = |log: &str| {
        for flags in [String::new(), " --from 3".to_owned(), format!(" --from {last} --with-state")]
        {
            let line = format!("log export {log}{flags}");
            let secrets = hashes(&run(home, &format!("{line} --with-secrets"), ""));
            assert_eq!(secrets.len(), 3, "{line}: {secrets:?}");
            let export = run(home, &line, "");
            assert!(secrets.iter().all(|hash| !export.contains(hash)), "{line}: {export}");
            assert_eq!(run(home, &format!("{line} --without-secrets"), ""), export);
        }
    };

    check("data");
    server.stop("-TERM");
    check("data");
    fs::write(home.join("all.jsonl"), run(home, "log export data --with-secrets", "")).unwrap();
    check("all.jsonl");
}

/// A recovered cluster starts its digest again if that is erased, and an erasure continues it.
#[test]
fn every_bookmark_of_an_export_resumes_on_the_cluster() {
    let dir = TempDir::new().unwrap();
    let home = dir.path();
    protected_machine(home).0.stop("-TERM");
    run(home, "recover --force-new-cluster -d data", "");
    let mut server = Server::start(&home.join("data"));
    server.credentials = Some(Credentials::password("root", ROOT));
    let last = change(&server, "POST", "/v1/keys/app/a", &[("value", "3")]).number("x-etcd-index");

    let bookmarks = |export: &str| -> Vec<String> {
        let feed = run(home, "log feed - --start oldest", export);
        feed.lines().filter_map(|line| json(line)["bookmark"].as_str().map(str::to_owned)).collect()
    };
    let whole = run(home, "log export data", "");
    let mut all = bookmarks(&whole);
    // Up to the first hash, they have the digests of the cluster.
    assert_eq!(all[..3], bookmarks(&run(home, "log export data --with-secrets", ""))[..3]);
    for from in [4, 8, last] {
        let flags = format!("--from {from} --with-state");
        all.extend(bookmarks(&run(home, &format!("log export data {flags}"), "")));
        all.extend(bookmarks(&run(home, &format!("log export - {flags} --with-secrets"), &whole)));
    }

    change(&server, "POST", "/v1/keys/app/end", &[("value", "1")]);
    all.sort();
    all.dedup();
    for bookmark in all {
        let mut lines = server.lines(&format!("/v1/feed?after={bookmark}"), &[]);
        assert!(lines.any(|line| line.contains("/app/end")), "{bookmark}");
    }
}

#[test]
fn import_without_secrets_gives_advice_that_works() {
    let dir = TempDir::new().unwrap();
    let home = dir.path();
    let (_server, token) = protected_machine(home);
    let with_secrets = run(home, "log export data --with-secrets", "");
    assert!(!run(home, "log import - -d copy", &with_secrets).contains("password"));
    fs::write(home.join("log.jsonl"), run(home, "log export data", "")).unwrap();

    for (name, line) in [("imported", "log import"), ("forked", "log fork --at -0s")] {
        let report = run(home, &format!("{line} log.jsonl -d {name}"), "");
        let advice = |command: &str| {
            let start = report.find(command).unwrap_or_else(|| panic!("{command}: {report}"));
            report[start..].lines().next().unwrap().replace("USER", "alice")
        };
        let mut server = Server::start(&home.join(name));
        let mut status = |credentials| {
            server.credentials = Some(credentials);
            server.get("/v1/keys/app/a").status
        };
        for password in [ALICE, "*", "omitted"] {
            assert_eq!(status(Credentials::password("alice", password)), 401);
        }
        assert_eq!(status(Credentials::token(&token)), 401);

        run(home, &advice("user password"), "new\n");
        assert_eq!(status(Credentials::password("alice", "new")), 200);
        let token = run(home, &advice("token add"), "");
        assert_eq!(status(Credentials::token(token.trim())), 200);

        // The new cluster has digests of its own.
        let export = run(home, &format!("log export {name} --with-secrets"), "");
        assert!(export.lines().last().unwrap().contains("digest"), "{export}");
        assert!(!export.contains("omitted"), "{export}");
    }
}
