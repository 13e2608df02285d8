//! The log tools on the directory of a stopped machine.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use etcd_base::util::error_chain::ErrorChain;
use etcd_commands::log::{self, Import, LogPath};
use etcd_log::{
    Batch, Check, Command, Digest, Entry, Index, KeyPath, LogId, LogStorage as _, Membership,
    NodeId, Payload, RaftIndex, Recording, Term, Wal, WalOptions, Write,
};
use etcd_projections::{Position, State};
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};
use etcd_storage::directory::data_dir::Identity;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tempfile::TempDir;

use crate::support::{Server, etcd, eventually, permanent_refusal, refusal};

fn tool(args: &[&str], dir: &Path) -> String {
    let output = etcd(&[&["log"], args].concat()).arg("-d").arg(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The directory of a stopped machine with a few commands.
fn stopped() -> TempDir {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "one")]);
    server.post("/v1/keys/b/c", &[("value", "two"), ("ttl", "1000")]);
    server.post("/v1/testAndSet/a", &[("prevValue", "x"), ("value", "y")]);
    server.delete("/v1/keys/a");
    let set = server.post("/v1/keys/soon", &[("value", "x"), ("ttl", "1")]);
    server.get(&format!("/v1/watch/soon?after={}", set.number("x-etcd-event")));
    server.post("/v1/keys/d", &[("value", "three")]);
    assert!(server.stop("-TERM").0.success());
    dir
}

/// The files below a directory, with their contents and modification times.
fn contents(dir: &Path) -> BTreeMap<String, (Vec<u8>, SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            let changed = path.metadata().unwrap().modified().unwrap();
            found.insert(path.display().to_string(), (fs::read(&path).unwrap(), changed));
        }
    }
    found
}

/// The part of a line after the time.
fn after_time(line: &str) -> &str {
    line.split_once("Z  ").map_or(line, |(_, rest)| rest)
}

#[test]
fn show_lists_commands_and_events() {
    let dir = stopped();
    let shown = tool(&["show"], dir.path());
    let lines: Vec<_> = shown.lines().map(after_time).skip(2).collect();
    assert!(lines[0].starts_with("sync cluster") && lines[1].starts_with("join"), "{lines:#?}");
    let expected = [
        r#"set /a = "one", new"#,
        r#"set /b/c = "two" for 1000 s, new"#,
        r#"testAndSet /a = "y" if it is "x", refused: test one==x fails"#,
        r#"delete /a, was "one""#,
        r#"set /soon = "x" for 1 s, new"#,
        r#"expire /soon, was "x""#,
        r#"set /d = "three", new"#,
    ];
    assert_eq!(lines[2..], expected);
}

#[test]
fn show_selects_by_index_and_key() {
    let dir = stopped();
    let by_index = tool(&["show", "--from", "4", "--to", "5"], dir.path());
    assert_eq!(by_index.lines().count(), 2, "{by_index}");
    let by_key = tool(&["show", "--key", "/b", "--json"], dir.path());
    let line: serde_json::Value = serde_json::from_str(&by_key).unwrap();
    assert_eq!(line["index"], 4);
    assert_eq!(line["command"]["set"]["key"], "/b/c");
    assert_eq!(line["event"]["number"], 4);
}

#[test]
fn show_selects_by_action_time_and_leader() {
    let dir = stopped();
    let shown = |args: &[&str]| {
        let shown = tool(&[&["show"], args].concat(), dir.path());
        shown.lines().map(|line| after_time(line).to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(shown(&["--action", "expire"]), [r#"expire /soon, was "x""#]);
    assert_eq!(shown(&["--action", "set", "--key", "/d"]), [r#"set /d = "three", new"#]);
    let json = tool(&["show", "--from", "5", "--to", "5", "--json"], dir.path());
    let line: serde_json::Value = serde_json::from_str(&json).unwrap();
    let time = line["time"].as_str().unwrap();
    let by_index = shown(&["--from", "5"]);
    assert_eq!(shown(&["--since", time]), by_index);
    assert!(shown(&["--until", time]).iter().any(|line| line.starts_with("testAndSet")));
    assert!(!shown(&["--until", time]).contains(by_index.last().unwrap()));
    let node = fs::read_to_string(dir.path().join("node.json")).unwrap();
    let node: Identity = serde_json::from_str(&node).unwrap();
    assert_eq!(shown(&["--machine", &node.node.to_string(), "--from", "5"]), by_index);
    assert!(shown(&["--machine", "00000000000000ff"]).is_empty());
    for wrong in [["--action", "paint"], ["--since", "noon"]] {
        let output = etcd(&[&["log", "show"], &wrong[..]].concat()).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
    }
}

#[test]
fn stats_count_commands_and_events() {
    let dir = stopped();
    let text = tool(&["stats"], dir.path());
    let kinds = "delete 1, join 1, set 4, sync 1, testAndSet 1";
    assert!(text.starts_with(&format!("commands: 8, 1 of them refused; {kinds}\n")), "{text}");
    assert!(text.contains("\nevents:   8, 1 of them expiries\n"), "{text}");
    assert!(text.contains("\nbusiest keys:\n       3  /a\n       2  /soon\n"), "{text}");
    assert!(text.contains("█ "), "{text}");
    let json: serde_json::Value =
        serde_json::from_str(&tool(&["stats", "--json"], dir.path())).unwrap();
    assert_eq!((&json["commands"], &json["refused"]), (&8.into(), &1.into()));
    assert_eq!(json["busiestKeys"][0]["key"], "/a");
    let spans = json["rate"]["commands"].as_array().unwrap();
    assert_eq!(spans.iter().map(|count| count.as_u64().unwrap()).sum::<u64>(), 8);
}

#[test]
fn replay_rebuilds_the_state_at_any_index() {
    let dir = stopped();
    let now = tool(&["replay"], dir.path());
    assert!(now.contains("  /d = \"three\"\n") && !now.contains("/a ="), "{now}");
    assert!(now.contains("deadlines: 1\n") && now.contains("\nindex: 8\nevent: 8\n"), "{now}");
    let then = tool(&["replay", "--at", "3"], dir.path());
    assert!(then.contains("  /a = \"one\"\n") && then.contains("\nindex: 3\n"), "{then}");
}

#[test]
fn export_and_import_give_the_same_digest() {
    let dir = stopped();
    let exported = tool(&["export"], dir.path());
    let file = dir.path().join("recorded.jsonl");
    fs::write(&file, &exported).unwrap();
    let copy = TempDir::new().unwrap();
    let imported = tool(&["import", file.to_str().unwrap()], copy.path());
    assert!(imported.starts_with("imported 8 commands; the last is #8 at 20"), "{imported}");
    let replay = |dir: &Path| tool(&["replay", "--at", "8"], dir);
    assert_eq!(replay(dir.path()), replay(copy.path()));
    let (history, end) = exported.trim_end().rsplit_once('\n').unwrap();
    assert!(end.starts_with(r#"{"end":{"index":8,"time":"20"#), "{end}");
    // The import adds commands that create a cluster of one machine.
    let again = tool(&["export"], copy.path());
    assert!(again.starts_with(history), "{again}");
    let shown = tool(&["show", "--from", "9"], copy.path());
    let shown: Vec<_> = shown.lines().map(after_time).collect();
    assert!(shown[0].starts_with("sync cluster") && shown[0].contains(", was \""), "{shown:#?}");
    assert!(shown[1].starts_with("leave ") && shown.len() == 2, "{shown:#?}");
    // A machine can continue from there.
    let server = Server::start(copy.path());
    assert!(server.get("/v1/keys/d").body.contains(r#""value":"three""#));
    let watched = server.get("/v1/watch/a?index=3").body;
    assert_eq!(
        watched,
        "{\"action\":\"SET\",\"key\":\"/a\",\"value\":\"one\",\"newKey\":true,\"index\":3}\n"
    );
}

/// The error of a command that refuses a directory.
fn refused(args: &[&str], dir: &Path) -> String {
    refusal(&[args, &["-d", dir.to_str().unwrap()]].concat())
}

/// Appends a batch to the log of a stopped machine.
fn append(dir: &Path, batch: impl FnOnce(&State) -> Batch) {
    append_entry(dir, |state| Payload::Batch(Arc::new(batch(state))));
}

/// Appends an entry, without recording it as committed. Returns its id, and the state before it.
fn append_entry(dir: &Path, payload: impl FnOnce(&State) -> Payload) -> (LogId, State) {
    let identity: Identity =
        serde_json::from_slice(&fs::read(dir.join("node.json")).unwrap()).unwrap();
    let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
    let options = WalOptions::new(dir.join("wal"), dir.join("archive"), identity.node, on_fatal);
    let (wal, _) = Wal::open(&options).unwrap();
    let mut state = State::new(1);
    let reader = wal.reader();
    let entries = reader.iter(RaftIndex(0)..RaftIndex(u64::MAX)).map(Result::unwrap);
    let mut last = LogId::default();
    for entry in entries {
        last = entry.id;
        entry.batch().into_iter().for_each(|batch| drop(state.commit(batch)));
    }
    let id = LogId { index: last.index.next(), ..last };
    let entry = Entry { id, payload: payload(&state) };
    wal.write_and_wait(Write::Append(vec![Arc::new(entry)]), Duration::MAX).unwrap();
    wal.close().unwrap();
    (id, state)
}

/// A member of a cluster that is killed may not have recorded that its last entries are committed.
#[test]
fn checkpoint_proves_that_its_entries_are_committed() {
    let dir = stopped();
    let nodes = [NodeId(1), NodeId(2)];
    let members = Membership {
        voters: vec![nodes.into()],
        nodes: nodes.map(|node| (node, Arc::from("127.0.0.1:7001"))).into(),
    };
    let (joined, before) = append_entry(dir.path(), |_| Payload::Membership(members.clone()));
    let key = KeyPath::clean("/late").unwrap();
    let set = Command::Set { key, value: "x".into(), ttl: None };
    let batch = Arc::new(Batch::new(before.position().time, vec![set]));
    let (last, mut state) = append_entry(dir.path(), |_| Payload::Batch(Arc::clone(&batch)));
    let verified = tool(&["verify"], dir.path());
    assert!(verified.contains("the last command is #8 "), "{verified}");

    drop(state.commit(&batch));
    let store = CheckpointStore::new(dir.path().join("checkpoints"), 1);
    let checkpoint = Checkpoint { applied: Some(last), membership: (Some(joined), members), state };

    // One with an entry of a later leader proves nothing of the entry here.
    let replacing = LogId { term: Term(last.term.0 + 1), ..last };
    store.write(&Checkpoint { applied: Some(replacing), ..checkpoint.clone() }).unwrap();
    assert!(!tool(&["show"], dir.path()).contains("set /late"));
    let error = refused(&["log", "verify"], dir.path());
    assert!(error.contains(&format!("is {replacing}, but the log gives {last}")), "{error}");

    store.write(&checkpoint).unwrap();
    let verified = tool(&["verify"], dir.path());
    assert!(verified.contains("the last command is #9 "), "{verified}");
    assert!(tool(&["show"], dir.path()).contains("set /late"));

    // An entry that a checkpoint has and the log lacks is lost.
    let beyond = LogId { index: last.index.next(), ..last };
    store.write(&Checkpoint { applied: Some(beyond), ..checkpoint }).unwrap();
    let error = refused(&["log", "verify"], dir.path());
    assert!(error.contains(&format!("but the log ends before {}", beyond.index)), "{error}");
}

#[test]
fn digest_mismatch_is_detected() {
    let dir = stopped();
    let (exported, wrong) = (tool(&["export"], dir.path()), Digest(0xbad));
    let mut right = None;
    append(dir.path(), |state| {
        let Position { index, event, time } = state.position();
        right = Some(state.digest());
        let check = Some(Check { entry: None, index, event, time, digest: wrong });
        Batch { check, ..Batch::new(time, Vec::new()) }
    });
    let expected = format!("has digest {}, the proposer's had {wrong}", right.unwrap());
    let serve = permanent_refusal(&["-c", "0", "-s", "0", "-d", dir.path().to_str().unwrap()]);
    assert!(
        serve.contains(&format!(
            "etcd: consensus failed to continue: after command #8 the state {expected}"
        )),
        "{serve}"
    );
    for args in [&["log", "verify"][..], &["log", "replay"], &["log", "export"]] {
        let text = refused(args, dir.path());
        assert!(text.contains(&expected), "{text}");
    }
    // A recording with a wrong digest is refused too, in the middle or at its end.
    let (batches, end) = exported.split_at(exported.find("{\"end\"").unwrap());
    for (altered, expected) in
        [(batches, "the proposer's had"), (end, "the file says 00000000000000000000000000000bad")]
    {
        let at = altered.find(r#""digest":""#).unwrap() + 10;
        let altered = format!("{}{wrong}{}", &altered[..at], &altered[at + 32..]);
        let whole = if altered.starts_with("{\"end") {
            format!("{batches}{altered}")
        } else {
            format!("{altered}{end}")
        };
        let (file, copy) = (dir.path().join("recorded.jsonl"), TempDir::new().unwrap());
        fs::write(&file, whole).unwrap();
        let text = refused(&["log", "import", file.to_str().unwrap()], copy.path());
        assert!(text.contains(expected), "{text}");
        assert_eq!(fs::read_dir(copy.path()).unwrap().count(), 0);
    }
}

#[test]
fn import_refuses_invalid_recordings_and_existing_data() {
    let dir = stopped();
    let file = dir.path().join("recorded.jsonl");
    let import = |into: &Path| refused(&["log", "import", file.to_str().unwrap()], into);
    fs::write(&file, "{\"index\":1,\"time\":\"1970-01-01T00:00:00Z\",\"commands\":[]}\nnonsense\n")
        .unwrap();
    let empty = TempDir::new().unwrap();
    assert!(import(empty.path()).contains("line 2: not a batch of commands"));
    fs::write(&file, "\n").unwrap();
    assert!(import(empty.path()).contains("no commands"));
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0);
    assert!(import(&empty.path().join("not/there")).contains("no commands"));
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0);
    let before = contents(dir.path());
    assert!(import(dir.path()).contains("already holds the data of a machine"));
    assert_eq!(before, contents(dir.path()));
}

/// A recording truncated at any position is refused, and the error names its last command.
#[test]
#[ignore = "slow_machine"]
fn truncated_recording_is_refused() {
    let dir = stopped();
    let exported = tool(&["export"], dir.path());
    let (empty, file) = (TempDir::new().unwrap(), dir.path().join("recorded.jsonl"));
    let import = |text: &[u8], without_end| {
        fs::write(&file, text).unwrap();
        let from = LogPath::new(&file).without_end(without_end);
        let import = Import { from, name: None, at: None, allows_open: false };
        log::import(&import, empty.path(), &mut Vec::new())
    };
    let without_end = exported.trim_end().len();
    // Between any two lines, and within each.
    let is_cut = |at: &usize| at.is_multiple_of(17) || exported[..*at].ends_with('\n');
    for length in (0..without_end).filter(is_cut) {
        let cut = &exported[..length];
        let whole_lines = &cut[..cut.rfind('\n').map_or(0, |at| at + 1)];
        let commands = Recording::read(whole_lines.as_bytes()).unwrap().last;
        let rest = &exported[whole_lines.len()..length];
        let line = exported[whole_lines.len()..].lines().next().unwrap();
        let is_whole = rest == line;
        let last = if is_whole { Recording::read(cut.as_bytes()).unwrap().last } else { commands };
        let Err(error) = import(cut.as_bytes(), false) else {
            panic!("a recording of {length} bytes was accepted")
        };
        let text = ErrorChain(&error).to_string();
        let is_named = text.contains(&format!("command {last};"))
            || text.contains(&format!("command is {last}:"));
        assert!(is_named || (last == Index(0) && text.contains("no commands")), "{text}");
        assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0, "{text}");
    }
    let batches = &exported[..exported.find("{\"end\"").unwrap()];
    fs::write(&file, batches).unwrap();
    for verb in [&["show"][..], &["verify"], &["stats"], &["diff", "3"], &["replay"], &["export"]] {
        let text = refused(&[&["log"], verb].concat(), &file);
        let expected = "recorded.jsonl: truncated: no end marker after command #8; use --without-end to accept it\n";
        assert!(text.ends_with(expected), "{verb:?}: {text}");
    }
    // `--without-end` accepts it.
    import(batches.as_bytes(), true).unwrap();
    assert!(tool(&["verify"], empty.path()).contains(" 10 commands, "));
}

/// An import writes while it reads, so that it needs little memory. If it fails, nothing remains.
#[test]
fn import_streams_its_input_and_removes_its_files_on_failure() {
    let (dir, exported) = (TempDir::new().unwrap(), tool(&["export"], stopped().path()));
    let into = dir.path().join("copy");
    let mut import = etcd(&["log", "import", "-", "-d", into.to_str().unwrap()]);
    let mut import = import.stdin(Stdio::piped()).spawn().unwrap();
    let mut lines = import.stdin.take().unwrap();
    let (batches, _) = exported.split_once("{\"end\"").unwrap();
    lines.write_all(batches.as_bytes()).unwrap();
    let value = "v".repeat(1 << 20);
    for index in 9..29 {
        let set = format!(r#"{{"set":{{"key":"/v","value":"{value}"}}}}"#);
        let time = "2100-01-01T00:00:00Z";
        writeln!(lines, r#"{{"index":{index},"time":"{time}","commands":[{set}]}}"#).unwrap();
    }
    let written = || fs::metadata(into.join("wal/wal-1")).map_or(0, |file| file.len());
    eventually("commands are written before the input ends", || written() > 4 << 20);
    drop(lines);
    let output = import.wait_with_output().unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(
        printed.starts_with("etcd: -: truncated: no end marker after command #28; "),
        "{printed}"
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn log_without_commands_is_not_valid() {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("archive")).unwrap();
    for args in [["log", "verify"], ["log", "export"]] {
        let text = refused(&args, dir.path());
        assert!(text.contains("no commands"), "{text}");
    }
}

/// Text of clients cannot forge lines of the output.
#[test]
fn keys_and_values_cannot_forge_output_lines() {
    const NASTY: &str = "x\n       9  2026-01-01T00:00:00Z  set /forged = \"1\"\r\u{1b}[2J\u{7f}\u{85}\u{9b}1A\u{2028}\u{202e}";
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let encoded = utf8_percent_encode(NASTY, NON_ALPHANUMERIC);
    for path in [format!("/v1/keys/{encoded}"), format!("/v1/keys/d/{encoded}/k")] {
        assert_eq!(server.post(&path, &[("value", NASTY), ("ttl", "1000")]).status, 200);
    }
    let tested = server.post(
        &format!("/v1/testAndSet/{encoded}"),
        &[("prevValue", &format!("{NASTY}!")), ("value", NASTY)],
    );
    assert_eq!(tested.status, 400);
    assert_eq!(server.delete(&format!("/v1/keys/d/{encoded}/k")).status, 200);
    assert!(server.stop("-TERM").0.success());
    for args in [&["show"][..], &["show", "--json"], &["replay"], &["verify"]] {
        let text = tool(args, dir.path());
        let is_control = |c: char| c != '\n' && c != ' ' && c.escape_debug().len() > 1;
        let found = text.chars().find(|c| is_control(*c) && !"\"'\\".contains(*c));
        assert_eq!(found, None, "{args:?}: {text}");
        assert!(!text.lines().any(|line| line.trim_start().starts_with("9  2026-01-01")), "{text}");
    }
    let shown = tool(&["show", "--from", "3", "--json"], dir.path());
    let line: serde_json::Value = serde_json::from_str(shown.lines().next().unwrap()).unwrap();
    assert_eq!(line["command"]["set"]["value"], NASTY);
}

#[test]
fn verify_accepts_an_undamaged_log() {
    let dir = stopped();
    let verified = tool(&["verify"], dir.path());
    assert!(
        verified.starts_with("good: ") && verified.contains(" 8 commands, 8 events; "),
        "{verified}"
    );
    assert!(verified.contains("; the last command is #8 at 20"), "{verified}");
}

#[test]
fn log_tools_do_not_change_the_directory() {
    let dir = stopped();
    let before = contents(dir.path());
    assert!(!before.is_empty(), "the machine has left no file");
    for args in [&["show"][..], &["show", "--json"], &["replay"], &["verify"], &["export"]] {
        tool(args, dir.path());
    }
    assert_eq!(before, contents(dir.path()));
}

#[test]
fn directory_without_data_is_refused() {
    let dir = TempDir::new().unwrap();
    let output = etcd(&["log", "show", "-d"]).arg(dir.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8(output.stderr).unwrap().contains("node.json and archive/ are missing")
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
