//! Checks that a tier of `.ci/run` runs each test.
//!
//! The reason of an ignored test begins with the name of the step that runs it: `page: needs Chromium`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::pages::read;
use crate::sources;

/// The functions of `.ci/run` that run the ignored tests of the step that calls them.
const RUNNERS: [&str; 2] = ["ignored_tests", "slow_tests_with_processes"];

/// Returns the words in each function of `.ci/run` that begins with a prefix, by the rest of its name.
fn functions(prefix: &str) -> BTreeMap<String, BTreeSet<String>> {
    let script = read(".ci/run");
    let mut functions = BTreeMap::new();
    for definition in script.split(&format!("\n{prefix}")).skip(1) {
        let (name, rest) = definition.split_once("() {").unwrap();
        let (body, _) = rest.split_once("}\n").unwrap();
        let words = body.split([' ', ';', '\n']).map(str::to_owned);
        functions.insert(name.to_owned(), words.collect());
    }
    functions
}

/// Returns the step that a line names if it ignores a test. It is empty if there is no reason.
fn step_named_by(line: &str) -> Option<&str> {
    let reason = line.trim_start().strip_prefix("#[ignore")?;
    reason.trim_start_matches([' ', '=', '"']).split([':', '"', ']']).next()
}

#[test]
fn each_step_is_in_a_tier() {
    let named: BTreeSet<_> = functions("tier_").into_values().flatten().collect();
    let steps = functions("step_");
    assert!(steps.len() > 30, "{} steps", steps.len());
    for step in steps.keys() {
        assert!(named.contains(step), "no tier of .ci/run has the step {step}");
    }
}

#[test]
fn each_ignored_test_names_the_step_that_runs_it() {
    let mut steps = functions("step_");
    steps.retain(|_, words| RUNNERS.iter().any(|runner| words.contains(*runner)));
    let mut ignored = 0;
    for path in sources() {
        let text = fs::read_to_string(&path).unwrap();
        for (line, number) in text.lines().zip(1..) {
            let Some(step) = step_named_by(line) else { continue };
            ignored += 1;
            assert!(
                steps.contains_key(step),
                "{}:{number}: the test is in no tier; begin its reason with one of {:?}",
                path.display(),
                steps.keys()
            );
        }
    }
    assert!(ignored > 400, "{ignored} tests are ignored");
}

#[test]
fn steps_are_read_from_reasons() {
    assert_eq!(step_named_by(r#"#[ignore = "page: needs Chromium"]"#), Some("page"));
    assert_eq!(step_named_by(r#"    #[ignore = "slow_cluster"]"#), Some("slow_cluster"));
    assert_eq!(step_named_by("#[ignore]"), Some(""));
    assert_eq!(step_named_by("#[test]"), None);
}
