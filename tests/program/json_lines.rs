//! No key or value breaks a line of JSON, even for a reader that knows more line breaks than `\n`.

use std::fs;
use std::path::Path;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Server, etcd};

/// The characters at which Python's `splitlines()` cuts a text.
const LINE_BREAKS: [char; 10] =
    ['\n', '\r', '\u{b}', '\u{c}', '\u{1c}', '\u{1d}', '\u{1e}', '\u{85}', '\u{2028}', '\u{2029}'];

/// Returns a text with every line break.
fn text_with_breaks() -> String {
    format!("a{}z", String::from_iter(LINE_BREAKS))
}

/// Starts a machine whose command 3 has that text in its key and as its value. Command 4 sets `/d/z` to `the-end`.
fn machine_with_breaks(dir: &Path) -> Server {
    let server = Server::start(dir);
    let text = text_with_breaks();
    let path = format!("/v1/keys/d/{}", utf8_percent_encode(&text, NON_ALPHANUMERIC));
    assert_eq!(server.post(&path, &[("value", &text)]).number("x-etcd-index"), 3);
    assert_eq!(server.post("/v1/keys/d/z", &[("value", "the-end")]).status, 200);
    server
}

fn output_of(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that each line is JSON, wherever a reader cuts, and that one of them has the text.
fn assert_whole_lines(reader: &str, output: &str) {
    let parse = |line| {
        serde_json::from_str::<Value>(line)
            .unwrap_or_else(|error| panic!("{reader}: {error}: {line:?}"))
    };
    let lines: Vec<_> = output.split_terminator(LINE_BREAKS).map(parse).collect();
    let expected = Value::from(text_with_breaks()).to_string();
    assert!(lines.iter().any(|line| line.to_string().contains(&expected)), "{reader}: {output}");
}

#[test]
fn exports_have_whole_lines_and_are_read_back() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    assert!(machine_with_breaks(&data).stop("-TERM").0.success());

    let file = dir.path().join("export.jsonl");
    // With the second flags, the text is in the first state.
    for flags in [&[][..], &["--from", "4", "--with-state"]] {
        let export = output_of(&[&["log", "export", data.to_str().unwrap()], flags].concat());
        assert_whole_lines(&format!("export {flags:?}"), &export);

        fs::write(&file, export).unwrap();
        let replayed = output_of(&["log", "replay", file.to_str().unwrap(), "--json"]);
        assert_whole_lines(&format!("replay {flags:?}"), &replayed);
    }
}

#[test]
fn commands_print_whole_lines() {
    let dir = TempDir::new().unwrap();
    let server = machine_with_breaks(dir.path());
    for command in ["list /d -r --json", "history /d --json", "diff /d --from 2 --json"] {
        let args: Vec<_> = command.split(' ').chain(["-u", &server.url]).collect();
        assert_whole_lines(command, &output_of(&args));
    }
    assert!(server.stop("-TERM").0.success());

    let data = dir.path().to_str().unwrap();
    for args in [
        &["log", "show", data, "--json"][..],
        &["log", "history", data, "/d", "-r", "--json"],
        &["log", "feed", data],
        &["log", "feed", data, "--start", "4"],
    ] {
        assert_whole_lines(&args.join(" "), &output_of(args));
    }
}

#[test]
fn feeds_and_other_routes_send_whole_lines() {
    let dir = TempDir::new().unwrap();
    let server = machine_with_breaks(dir.path());
    for route in [
        "/v1/feed",
        "/v1/feed?start=3",
        "/v1/commits",
        "/v1/commits?start=3",
        "/v1/watch/d?index=1&stream=true",
        "/v1/keys/d?recursive=true",
        "/v1/history/d?recursive=true",
        "/v1/diff/d?from=2",
        "/v1/state",
    ] {
        let lines = server.lines(route, &[]).take_while(|line| !line.contains("the-end"));
        assert_whole_lines(route, &lines.collect::<Vec<_>>().join("\n"));
    }
}

#[test]
fn bodies_of_2013_do_not_escape_next_line() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let set = server.post("/v1/keys/d/a", &[("value", "\u{85}")]);
    let reads = ["/v1/keys/d/a", "/v1/keys/d", "/v1/list/d", "/v1/watch/d?index=3"];
    for reply in reads.map(|route| server.get(route)).into_iter().chain([set]) {
        assert!(reply.body.contains("\"\u{85}\""), "{}", reply.body);
    }
}
