//! Checks that the error texts quoted in the documentation exist in the program.
//!
//! In a table, a text stands beside its status: | 400 | `not empty: /foo` |. It is compared with
//! the string literals in the sources, in which `{…}` matches any text.

use std::fs;

use crate::documentation::all_pages;
use crate::files;
use crate::pages::read;

/// The folders with the texts.
const SOURCES: &[&str] = &["src/server/api", "src/cluster/members", "src/machine/operations"];

/// A quoted text must share this many bytes, and a third of its length, with the fixed parts of a
/// literal.
const MIN_BYTES: usize = 8;

#[test]
fn errors_quoted_in_the_documentation_exist() {
    let sources = SOURCES.iter().flat_map(|folder| files(folder));
    let texts: Vec<_> =
        sources.flat_map(|path| literals(&fs::read_to_string(path).unwrap())).collect();
    let (mut quoted, mut unknown) = (0, Vec::new());
    for page in &all_pages() {
        for text in read(page).lines().flat_map(errors) {
            quoted += 1;
            if !texts.iter().any(|known| is_of(&text, known)) {
                unknown.push(format!("{page}: {text}"));
            }
        }
    }
    assert!(quoted > 50, "{quoted} texts are quoted");
    assert!(unknown.is_empty(), "texts that the program does not have:\n{}", unknown.join("\n"));
}

/// Returns the texts quoted after a status in a row of a table.
fn errors(row: &str) -> Vec<String> {
    let mut columns = row.split(" | ");
    let status = columns.next().and_then(|first| first.strip_prefix("| "));
    let is_error = status.is_some_and(|status| matches!(status.parse(), Ok(400..600)));
    let texts = columns.next().filter(|_| is_error).unwrap_or_default();
    texts.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Returns the string literals of a file, each as the pieces between its `{…}`.
fn literals(source: &str) -> Vec<Vec<String>> {
    let mut literals = Vec::new();
    let mut rest = source;
    while let Some((before, remaining)) = rest.split_once('"') {
        if before.ends_with("r#") {
            let (text, remaining) = remaining.split_once("\"#").unwrap_or((remaining, ""));
            literals.push(vec![text.to_owned()]);
            rest = remaining;
            continue;
        }
        let (mut text, mut characters) = (String::new(), remaining.char_indices());
        let end = loop {
            match characters.next() {
                Some((_, '\\')) => match characters.next() {
                    // A continued line, whose indentation does not count.
                    Some((_, '\n')) => text.push('\n'),
                    Some((_, escaped)) => text.push(escaped),
                    None => break remaining.len(),
                },
                Some((at, '"')) => break at + 1,
                Some((_, other)) => text.push(other),
                None => break remaining.len(),
            }
        };
        let lines: Vec<_> = text.split('\n').enumerate().collect();
        let joined: String =
            lines.iter().map(|(at, line)| if *at > 0 { line.trim_start() } else { line }).collect();
        let fixed = joined.split('{').enumerate().map(|(at, piece)| match piece.split_once('}') {
            Some((_, fixed)) if at > 0 => fixed.to_owned(),
            _ => piece.to_owned(),
        });
        literals.push(fixed.collect());
        rest = &remaining[end..];
    }
    literals
}

/// Returns whether a text contains the pieces of a literal in order and little else, or is a part
/// of it.
fn is_of(text: &str, pieces: &[String]) -> bool {
    if pieces.concat().contains(text) {
        return true;
    }
    let mut rest = text;
    for piece in pieces {
        let Some((_, remaining)) = rest.split_once(&**piece) else { return false };
        rest = remaining;
    }
    let fixed: usize = pieces.iter().map(String::len).sum();
    fixed >= MIN_BYTES && 3 * fixed >= text.len()
}

#[test]
fn quoted_text_with_other_words_is_detected() {
    let known = literals(
        r#"line(format_args!("not empty: {key}")); write("Set: \
                            {field} Required")"#,
    );
    let is_known = |text: &str| known.iter().any(|known| is_of(text, known));
    assert!(is_known("not empty: /foo") && is_known("Set: Value Required"));
    assert!(!is_known("not a file: /foo") && !is_known("Set: Value Missing"));
    assert_eq!(errors("| 400 | `a`, `b` | c `d` |"), ["a", "b"]);
    assert!(errors("| flag | `a` |").is_empty());
}
