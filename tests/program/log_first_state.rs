//! Exports that begin with a state, and the repair of an edited one.

use std::fs;

use tempfile::TempDir;

use crate::support::{Server, etcd};

/// It has every kind of line and field of a first state, and commands that depend on each. It never changes.
const RECORDED: &str = include_str!("../first_state.jsonl");

/// A log in which an erasure is logged, and the values are not yet removed.
const UNCLEANED: &str = r#"
{"index":1,"time":"2027-01-01T00:00:01Z","commands":[{"sync":{"cluster":"00000000000000c1","format":10}},{"set":{"key":"/pw","value":"hunter2"}},{"set":{"key":"/other","value":"stays"}}]}
{"index":4,"time":"2027-01-01T00:00:02Z","commands":[{"testAndSet":{"key":"/pw","prevValue":"hunter2","value":"new"}}]}
{"index":5,"time":"2027-01-01T00:00:03Z","commands":[{"erase":{"range":"/pw,/pw%00","anchor":{"salt":"000000000000000000000000000005a1"}}}]}
{"end":{"index":5,"time":"2027-01-01T00:00:03Z"}}
"#;

/// Runs a tool on a log with this text. Returns its output, or the last line of its error.
fn log(text: &str, args: &[&str]) -> Result<String, String> {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("log.jsonl"), text).unwrap();
    let mut command = etcd(&[&["log"], args, &["-d", "log.jsonl"]].concat());
    let output = command.current_dir(&dir).output().unwrap();
    if output.status.success() {
        return Ok(String::from_utf8(output.stdout).unwrap());
    }
    Err(String::from_utf8(output.stderr).unwrap().lines().last().unwrap().to_owned())
}

#[test]
fn recorded_first_state_leads_to_its_digest_and_is_written_as_before() {
    for word in
        ["directory", "key", "request", "secret", "stage", "restored", "forgotten", "digest"]
    {
        assert!(RECORDED.contains(&format!("\"{word}\":")), "{word}");
    }
    assert_eq!(log(RECORDED, &["export", "--with-secrets"]).unwrap(), RECORDED);
}

#[test]
fn first_state_has_no_erased_value_before_the_files_are_cleaned() {
    let whole = log(UNCLEANED, &["export"]).unwrap();
    assert!(whole.contains("stays") && !whole.contains("hunter2"), "{whole}");

    for end in ["4", "5"] {
        let part = log(UNCLEANED, &["export", "--from", "4", "--to", end, "--with-state"]).unwrap();
        assert!(part.contains("stays") && !part.contains("hunter2"), "{part}");
        assert!(!part.lines().nth(1).unwrap().contains("digest"), "{part}");
        assert!(log(&part, &["replay"]).unwrap().contains("/pw = \"new\""));
        // After the erasure, digests are compared again.
        assert_eq!(part.lines().last() == whole.lines().last(), end == "5");
    }
    let feed = log(UNCLEANED, &["feed", "--start", "3"]).unwrap();
    assert!(feed.contains(r#""erased":{"index":5}"#) && !feed.contains("hunter2"), "{feed}");
}

#[test]
fn edited_recording_gets_an_error_whose_remedy_works() {
    let whole = include_str!("../../examples/logs/lock.jsonl");
    let lines: Vec<_> = whole.lines().collect();
    let last = lines.len() - 1;
    for edited in [
        whole.replace("bob", "carol"),
        [&lines[..2], &lines[3..]].concat().join("\n"),
        [&lines[..last - 1], &lines[last..]].concat().join("\n"),
        [&lines[..], &lines[2..3]].concat().join("\n"),
    ] {
        let error = log(&edited, &["verify"]).unwrap_err();
        assert!(error.ends_with("etcd log export --edited FILE > NEW"), "{error}");
        let repaired = log(&edited, &["export", "--edited"]).unwrap();
        assert!(log(&repaired, &["verify"]).unwrap().starts_with("good: "));
    }

    let incident = include_str!("../../examples/logs/incident.jsonl");
    let error = log(&incident.replace("shop", "mall"), &["export", "--edited"]).unwrap_err();
    assert!(error.ends_with("change keys with commands after it"), "{error}");
    let repaired = log(&incident.replace("oops", "443"), &["export", "--edited"]).unwrap();
    assert!(log(&repaired, &["replay"]).unwrap().contains("/app/port = \"443\""));
}

#[test]
fn running_machine_shows_refused_commands_as_after_a_stop() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "1")]);
    server.post("/v1/keys/a", &[("value", "2"), ("prevValue", "0")]);
    let show = |flags: &[&str]| {
        let mut command = etcd(&[&["log", "show", "--from", "3"], flags].concat());
        String::from_utf8(command.arg(dir.path()).output().unwrap().stdout).unwrap()
    };

    let (text, commands) = (show(&[]), show(&["--json"]));
    assert!(text.contains("refused: test 1==0 fails"), "{text}");
    assert!(commands.contains(r#""refused":"#), "{commands}");
    server.kill();
    assert_eq!((show(&[]), show(&["--json"])), (text, commands));
}

#[test]
fn removed_flags_name_their_successor() {
    for (line, expected) in [
        ("log show --json --commands", "--commands was removed; leave it out"),
        ("log show --leader a1", "--leader was removed; use --machine"),
        ("log replay --to 3", "--to was removed; use --at"),
        ("history /a -r", "-r was removed; leave it out"),
    ] {
        let output = etcd(&line.split(' ').collect::<Vec<_>>()).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}: {error}");
        assert!(error.contains(expected), "{line}: {error}");
    }
}
