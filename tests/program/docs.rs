//! Runs the commands in the documentation and compares their output with the documented one.
//!
//! Each block marked as `console` is run. Lines that begin with `$ ` are commands, which a `\` at
//! the end of the line continues; the other lines are the output. All blocks of a page run in one
//! bash, in an empty directory with a running machine, which the page reaches at 127.0.0.1:4001. An
//! HTML comment on the line before a block changes this:
//!
//! ```text
//! <!-- fresh node -->         begin with an empty directory and a new machine
//! <!-- no node -->            begin with an empty directory; the block starts machines
//! <!-- node stopped -->       stop all machines; their directories stay
//! <!-- not run: REASON -->    skip the block
//! ```
//!
//! Times, ids, digests and durations are not compared. A line `...` stands for any lines, and `…`
//! for any text within a line. The output of background commands is expected below a later command,
//! in any order.
//!
//! `UPDATE_GOLDENFILES=1` writes the actual output into the pages. `PAGE=docs/develop/curl.md` runs a
//! single page.

mod shell;

use std::path::Path;
use std::{env, fs};

use etcd_log::History;

use super::examples::holders::holders;
use crate::support::pages::{Block, all_pages, blocks};
use crate::support::require::{CURL, JQ, require};
use crate::support::timeout;
use shell::{Shell, each_word};

/// Its Rust code is that of an example, which gets the log that its commands have just recorded.
#[test]
fn guide_to_replay_works_in_a_shell_and_in_rust() {
    timeout::begin();
    let page = include_str!("../../docs/develop/replay.md");
    let mut shell = None;
    let reports: Vec<_> = run(page, &mut shell).iter().map(Difference::report).collect();
    assert!(reports.is_empty(), "{}", reports.join("\n"));

    let code_in = |language: &str| -> Vec<String> {
        let found = blocks(page).into_iter().filter(|block| block.language == language);
        found.map(|block| block.lines.join("\n") + "\n").collect()
    };
    assert_eq!(code_in("rust").len(), 2);
    for code in code_in("rust") {
        assert!(include_str!("../../examples/holders.rs").contains(&code), "{code}");
    }

    let recording = shell.as_ref().unwrap().path().join("work/lock.jsonl");
    let mut printed = Vec::new();
    holders(History::open(recording).unwrap(), &mut printed).unwrap();
    assert_eq!(code_in("text"), [String::from_utf8(printed).unwrap()]);
}

#[test]
#[ignore = "tools: needs curl and jq"]
fn documented_commands_print_the_documented_output() {
    require(&CURL);
    require(&JQ);
    let one = env::var("PAGE").ok();
    let mut differing = Vec::new();
    let mut pages = all_pages();
    pages.retain(|page| one.as_ref().is_none_or(|one| one == page));
    assert!(!pages.is_empty(), "PAGE must be one of {:?}", all_pages());
    let mut blocks_run = 0;
    for page in &pages {
        timeout::begin();
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(page);
        let text = fs::read_to_string(&path).unwrap();
        blocks_run += blocks_to_run(&text).len();
        let differences = run(&text, &mut None);
        if env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, with(&text, &differences)).unwrap();
        }
        differing.extend(differences.iter().map(|it| format!("{page}:{}", it.report())));
    }
    assert!(blocks_run > 0, "there is no command to run");
    assert!(differing.is_empty(), "{}", differing.join("\n"));
}

/// A command of a page and its documented output.
struct Step<'a> {
    command: String,
    /// The index of the output's first line in the page, from 0.
    first: usize,
    output: Vec<&'a str>,
}

/// A command whose output differs.
struct Difference<'a> {
    step: Step<'a>,
    printed: String,
}

impl Difference<'_> {
    fn report(&self) -> String {
        let Self { step: Step { command, first, output }, printed } = self;
        format!("{first}: $ {command}\nexpected:\n{}\nprinted:\n{printed}", output.join("\n"))
    }
}

/// Runs the commands of a page, and leaves its last shell open. Returns those whose output differs.
fn run<'a>(page: &'a str, shell: &mut Option<Shell>) -> Vec<Difference<'a>> {
    let mut differences = Vec::new();
    for block in blocks_to_run(page) {
        match block.mark {
            "" => {}
            "fresh node" | "no node" => *shell = None,
            "node stopped" => shell.as_mut().map(Shell::stop_all).unwrap(),
            mark => panic!("line {}: unknown mark {mark:?}", block.first),
        }
        let shell = shell.get_or_insert_with(|| {
            let mut shell = Shell::start();
            let failed = if block.mark == "no node" { "" } else { &shell.run("etcd &", |_| true) };
            assert_eq!(failed, "", "in {}", shell.path().display());
            shell
        });
        for step in steps(&block) {
            let printed =
                shell.run(&step.command, |printed| is_documented(&step.output, printed, true));
            if shell.is_stuck() {
                let printed = printed + "\n(does not end)";
                differences.push(Difference { step, printed });
                return differences;
            }
            if !is_documented(&step.output, &printed, shell.has_background()) {
                differences.push(Difference { step, printed });
            }
        }
    }
    differences
}

/// Returns the blocks of a page whose commands are run.
fn blocks_to_run(page: &str) -> Vec<Block<'_>> {
    let all = blocks(page).into_iter().filter(|block| block.language == "console");
    all.filter(|block| !block.mark.starts_with("not run: ")).collect()
}

/// Splits a block into commands.
fn steps<'a>(block: &Block<'a>) -> Vec<Step<'a>> {
    let mut steps: Vec<Step<'a>> = Vec::new();
    for (at, line) in block.lines.iter().enumerate() {
        let first = block.first + at + 1;
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step { command: command.to_owned(), first, output: Vec::new() });
            continue;
        }
        let step = steps.last_mut().expect("a block begins with a command");
        if step.output.is_empty() && step.command.ends_with('\\') {
            step.command += "\n";
            step.command += line.strip_prefix("> ").unwrap_or(line);
            step.first = first;
        } else {
            step.output.push(line);
        }
    }
    steps
}

/// Returns whether the printed output matches the documented one.
fn is_documented(documented: &[&str], printed: &str, in_any_order: bool) -> bool {
    let (mut documented, mut printed) = (documented.to_vec(), printed.lines().collect::<Vec<_>>());
    lines_match(&documented, &printed)
        || in_any_order && {
            documented.sort_unstable();
            printed.sort_unstable();
            lines_match(&documented, &printed)
        }
}

fn lines_match(documented: &[&str], printed: &[&str]) -> bool {
    match documented {
        [] => printed.is_empty(),
        ["...", rest @ ..] => {
            (0..=printed.len()).any(|skipped| lines_match(rest, &printed[skipped..]))
        }
        [line, rest @ ..] => printed
            .split_first()
            .is_some_and(|(first, printed)| matches(line, first) && lines_match(rest, printed)),
    }
}

fn matches(documented: &str, printed: &str) -> bool {
    let (documented, printed) = (normalized(documented), normalized(printed));
    let mut pieces = documented.split('…');
    let Some(mut rest) = printed.strip_prefix(pieces.next().unwrap_or_default()) else {
        return false;
    };
    let mut is_open = false;
    for piece in pieces {
        let Some(at) = rest.find(piece) else { return false };
        rest = &rest[at + piece.len()..];
        is_open = piece.is_empty();
    }
    rest.is_empty() || is_open
}

/// Replaces times, ids, digests and remaining TTLs, and collapses spaces.
fn normalized(line: &str) -> String {
    let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
    let (mut text, mut rest) = (String::new(), &line[..]);
    while let Some(at) =
        (0..rest.len()).find(|at| rest.is_char_boundary(*at) && length_of_time(&rest[*at..]) > 0)
    {
        text = text + &rest[..at] + "TIME";
        rest = &rest[at + length_of_time(&rest[at..])..];
    }
    text += rest;
    let text = each_word(&text, |word| {
        let is_hex = |character: char| matches!(character, '0'..='9' | 'a'..='f');
        (word.len() >= 8 && word.chars().all(is_hex)).then(|| "ID".to_owned())
    });
    let text = number_between(&text, "\"ttl\":", "");
    number_between(&text, " in ", " ms")
}

/// Returns the length of an RFC 3339 time at the start of a text, or zero.
fn length_of_time(text: &str) -> usize {
    let has_form = |form: &str, text: &str| {
        let matches =
            |(form, byte): (u8, u8)| form == byte || (form == b'0' && byte.is_ascii_digit());
        text.len() >= form.len() && form.bytes().zip(text.bytes()).all(matches)
    };
    let seconds = "0000-00-00T00:00:00";
    if !has_form(seconds, text) {
        return 0;
    }
    let mut rest = &text[seconds.len()..];
    rest = rest
        .strip_prefix('.')
        .map_or(rest, |rest| rest.trim_start_matches(|it: char| it.is_ascii_digit()));
    let zone = ["Z", "+00:00", "-00:00"].into_iter().find(|zone| has_form(zone, rest));
    text.len() - rest.len() + zone.map_or(0, str::len)
}

/// Replaces a number between two texts.
fn number_between(line: &str, before: &str, after: &str) -> String {
    let Some((start, rest)) = line.split_once(before) else { return line.to_owned() };
    let end = rest.trim_start_matches(|it: char| it.is_ascii_digit());
    let is_number = end.len() < rest.len() && end.starts_with(after);
    if is_number { format!("{start}{before}N{end}") } else { line.to_owned() }
}

/// Returns a page with the actual output of its commands.
fn with(page: &str, differences: &[Difference<'_>]) -> String {
    let mut lines: Vec<_> = page.lines().collect();
    for Difference { step, printed } in differences.iter().rev() {
        lines.splice(step.first..step.first + step.output.len(), printed.lines());
    }
    lines.join("\n") + "\n"
}

#[test]
fn times_and_ids_are_not_compared() {
    let time = r#"{"time":"2026-11-22T12:32:27.633764827Z","ttl":4,"id":"84c5910b945c0362"}"#;
    let other = r#"{"time":"2013-07-11T20:31:12+00:00","ttl":3,"id":"0000000000000000"}"#;
    assert!(matches(time, other));
    assert!(!matches(r#"{"index":4}"#, r#"{"index":5}"#));
    assert!(matches("etcd … ready in 5 ms", "etcd   0.2.0: ready in 12 ms"));
    assert!(!matches("a … b", "a c"));
    assert!(lines_match(&["a", "...", "d"], &["a", "b", "c", "d"]));
    assert!(!lines_match(&["a", "..."], &["b"]));
}
