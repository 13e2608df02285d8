//! Finds tests that do not start their timeout: see `tests/support/timeout.rs`.

use super::tokens::{Token, tokens};

/// The start of a test that may wait forever: one with a tokio runtime, or one that runs a script.
const STARTS: [&[&str]; 2] =
    [&["#", "[", "tokio", "::", "test"], &["fn", "run", "(", "script", ":", "&", "Path", ")"]];

/// Returns the line of each such test in a file, and whether it starts its timeout first.
pub(crate) fn of_tests(text: &str) -> Vec<(usize, bool)> {
    let tokens = tokens(text);
    let begins = |at: &usize| STARTS.iter().any(|start| is(&tokens[*at..], start));
    let tests = (0..tokens.len()).filter(begins);
    tests.map(|at| (tokens[at].line, has_timeout(&tokens[at..]))).collect()
}

fn has_timeout(test: &[Token<'_>]) -> bool {
    let body = test.iter().position(|token| token.text == "{").unwrap_or_default();
    is(&test[body..], &["{", "timeout", "::", "begin", "(", ")", ";"])
}

fn is(tokens: &[Token<'_>], expected: &[&str]) -> bool {
    tokens.len() >= expected.len()
        && tokens.iter().zip(expected).all(|(token, expected)| token.text == *expected)
}

#[test]
fn missing_timeout_is_detected() {
    let text = "#[tokio::test]\nasync fn one() { timeout::begin(); }\n
        #[tokio::test(start_paused = true)] async fn two() { wait(); timeout::begin(); }
        #[test] fn three() {} fn run(script: &Path) { play(script) }";
    assert_eq!(of_tests(text), [(1, true), (4, false), (5, false)]);
}
