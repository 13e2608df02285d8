//! Checks of the source text that the compiler does not make: file headers and lengths, the order
//! of imports, timeouts of tests, the documentation, and the licences of dependencies.

#[path = "tidy/advice.rs"]
mod advice;
#[path = "support/advised.rs"]
mod advised;
#[path = "tidy/conditions.rs"]
mod conditions;
#[path = "tidy/dependencies.rs"]
mod dependencies;
#[path = "support/pages.rs"]
mod documentation;
#[path = "tidy/imports.rs"]
mod imports;
#[path = "tidy/pages.rs"]
mod pages;
#[path = "tidy/quotes.rs"]
mod quotes;
#[path = "tidy/tiers.rs"]
mod tiers;
#[path = "tidy/timeouts.rs"]
mod timeouts;
#[path = "tidy/tokens.rs"]
mod tokens;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use imports::Order;

/// The parts of the program, each with its folders from the lowest layer to the highest.
const PARTS: [(&str, Order<'_>); 6] = [
    (
        "src/base",
        &[
            &["util"],
            &["v3_messages"],
            &["decode"],
            &["memory"],
            &["metrics"],
            &["tls"],
            &["health"],
            &["retention_types"],
            &["lib", "build"],
        ],
    ),
    (
        "src/storage",
        &[
            &["directory", "checkpoint", "events"],
            &["etcd_files"],
            &["erasure_pass"],
            &["backup"],
            &["lib"],
        ],
    ),
    (
        "src/cluster",
        &[
            &["peers"],
            &["authentication"],
            &["publishing"],
            &["consensus"],
            &["reads_and_writes"],
            &["members"],
            &["lib"],
        ],
    ),
    (
        "src/machine",
        &[
            &["command_text", "etcd_client"],
            &["upkeep"],
            &["past"],
            &["mirror"],
            &["join"],
            &["operations"],
            &["lib"],
        ],
    ),
    ("src/server", &[&["api"], &["process"], &["lib"]]),
    // The commands are one layer, so only a cycle is an error.
    ("src/commands", &[&[""]]),
];

/// The folders and files of `log/src/`.
const FOLDERS_OF_THE_LOG: Order<'_> = &[
    &["decoded_text", "json_line", "types"],
    &["files"],
    &["error"],
    &["storage"],
    &["notice"],
    &["recording"],
    &["segments"],
    &["memory"],
    &["disk"],
    &["archive"],
    &["recovery"],
    &["stream"],
    &["reader"],
    &["live"],
    &["checkpoint"],
    &["history"],
    &["wal"],
    &["copied_file"],
    &["testing"],
    &["lib"],
];

/// The folders and files of `projections/src/`.
const FOLDERS_OF_PROJECTIONS: Order<'_> = &[
    &["model"],
    &["keys"],
    &["accounts", "cluster", "requests"],
    &["decide"],
    &["pipeline"],
    &["state"],
    &["replay"],
    &["redaction"],
    &["read_model"],
    &["lib"],
];

/// Permitted upward imports: unit tests need a state.
const UPWARDS_IN_PROJECTIONS: &[(&str, &str)] = &[
    ("accounts/quotas.rs", "state/mod.rs"),
    ("cluster/identity.rs", "state/mod.rs"),
    ("decide/mod.rs", "state/mod.rs"),
    ("keys/watch_ring.rs", "state/mod.rs"),
    ("requests/tests.rs", "state/mod.rs"),
    ("requests/tests.rs", "state/snapshot.rs"),
];

/// The files of `follow/src/`.
const FILES_OF_FOLLOW: Order<'_> = &[
    &["error"],
    &["line"],
    &["listing"],
    &["messages"],
    &["addresses"],
    &["request"],
    &["dial"],
    &["connection", "silence"],
    &["lines"],
    &["response"],
    &["client"],
    &["keys"],
    &["resuming"],
    &["following"],
    &["follower"],
    &["commits"],
    &["lib"],
];

/// Permitted upward imports, as pairs of a file and what it imports: tests share their fixtures.
const UPWARDS_IN_THE_LOG: &[(&str, &str)] = &[
    ("archive/sealed/reader.rs", "testing/fixtures.rs"),
    ("segments/tail.rs", "testing/fixtures.rs"),
    ("wal/archiver.rs", "testing/fixtures.rs"),
    ("wal/backfill.rs", "testing/fixtures.rs"),
];

/// The Rust files below a folder, at least one.
fn files(below: &str) -> Vec<PathBuf> {
    files_where(below, |path| path.extension().is_some_and(|extension| extension == "rs"))
}

/// The wanted files below a folder, at least one.
fn files_where(below: &str, is_selected: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join(below)];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if is_selected(&path) {
                found.push(path);
            }
        }
    }
    assert!(!found.is_empty(), "{below}: no file to check");
    found
}

fn sources() -> impl Iterator<Item = PathBuf> {
    let below = [
        "src",
        "log/src",
        "log/tests",
        "projections/src",
        "projections/tests",
        "follow/src",
        "follow/tests",
        "tests",
        "benches",
        "examples",
    ];
    below.into_iter().flat_map(files)
}

#[test]
fn every_file_begins_with_module_documentation() {
    for path in sources() {
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.starts_with("//! "), "{}", path.display());
    }
}

#[test]
fn files_have_at_most_600_lines() {
    for path in sources() {
        let lines = fs::read_to_string(&path).unwrap().lines().count();
        assert!(lines <= 600, "{}: {lines} lines", path.display());
    }
}

/// No build would check them: see the profiles in `Cargo.toml`.
#[test]
fn sources_have_no_debug_assertions() {
    for path in ["src", "log/src", "projections/src"].into_iter().flat_map(files) {
        let text = fs::read_to_string(&path).unwrap();
        let code: String = text.lines().filter(|line| !line.starts_with("//!")).collect();
        for word in ["debug_assert!", "debug_assert_", "debug_assertions"] {
            assert!(!code.contains(word), "{}: {word}", path.display());
        }
    }
}

/// What is replaced is deleted: see `CONTRIBUTING.md`.
#[test]
fn no_item_is_deprecated() {
    for path in ["src", "log/src", "projections/src", "follow/src"].into_iter().flat_map(files) {
        let text = fs::read_to_string(&path).unwrap();
        assert!(!text.contains("#[deprecated"), "{}", path.display());
    }
}

#[test]
fn imports_point_downwards_without_cycles() {
    let check = |below: &str, order: Order<'_>, exceptions: &[(&str, &str)]| {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(below);
        let read = files(below).into_iter().map(|path| {
            let text = fs::read_to_string(&path).unwrap();
            (path.strip_prefix(&root).unwrap().display().to_string(), text)
        });
        let files: BTreeMap<_, _> = read.collect();
        let errors = imports::errors(&files, order, exceptions);
        let errors: Vec<_> = errors.iter().map(|error| format!("{below}/{error}")).collect();
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    };
    for (part, folders) in PARTS {
        check(part, folders, &[]);
    }
    check("log/src", FOLDERS_OF_THE_LOG, UPWARDS_IN_THE_LOG);
    check("projections/src", FOLDERS_OF_PROJECTIONS, UPWARDS_IN_PROJECTIONS);
    check("follow/src", FILES_OF_FOLLOW, &[]);
}

/// A test that hangs must be aborted: see `tests/support/timeout.rs`.
#[test]
fn tests_that_may_hang_have_a_timeout() {
    let mut found = 0;
    for path in sources() {
        let text = fs::read_to_string(&path).unwrap();
        for (line, has_timeout) in timeouts::of_tests(&text) {
            found += 1;
            assert!(has_timeout, "{}:{line}: does not start its timeout", path.display());
        }
    }
    assert!(found > 20, "{found} tests of tokio or of a script");
}

/// Such an arm aborts the process. With the lint, clippy reports one that covers an existing variant.
#[test]
fn functions_with_an_unknown_variant_arm_deny_wildcards() {
    const LINT: &str = "#[deny(clippy::wildcard_enum_match_arm)]";
    let mut unchecked = Vec::new();
    for path in files("src") {
        let text = fs::read_to_string(&path).unwrap();
        let lines: Vec<_> = text.lines().collect();
        let mut has_lint = false;
        for pair in tokens::tokens(&text).windows(2) {
            let line = pair[0].line;
            match pair[0].text {
                "fn" if pair[1].is_word() => has_lint = lines[line - 2].trim() == LINT,
                "unknown_variant" if pair[1].text == "(" && !has_lint => {
                    unchecked.push(format!("{}:{line}", path.display()));
                }
                _ => {}
            }
        }
    }
    assert!(unchecked.is_empty(), "put {LINT} directly above the function of {unchecked:#?}");
}

#[test]
fn scripts_begin_with_their_claim_and_are_short() {
    for below in
        ["log/tests/scripts", "log/tests/faults", "projections/tests/scripts", "tests/scripts"]
    {
        for path in files_where(below, |_| true) {
            let text = fs::read_to_string(&path).unwrap();
            assert!(text.starts_with("# "), "{}", path.display());
            assert!(text.lines().count() <= 80, "{}", path.display());
        }
    }
}

/// An example is a file, or a package of its own in a folder.
#[test]
fn examples_describe_themselves_and_how_to_run_them() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    for path in files("examples") {
        let (text, depth) = (fs::read_to_string(&path).unwrap(), path.components().count());
        let name = path.file_stem().unwrap().display().to_string();
        let command = match depth - root.components().count() {
            1 => format!("cargo run --example {name}"),
            _ if name == "main" => "cargo run -p ".to_owned(),
            _ => continue,
        };
        assert!(text.starts_with("//! Example: "), "{name}");
        assert!(text.contains(&command), "{name}");
        assert!(text.lines().count() < 80, "{name}");
    }
}

/// Backticks contain paths from the root, and commands with `--test PROGRAM`.
#[test]
fn files_and_tests_named_in_the_architecture_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = ["docs/architecture.md", "docs/internals/testing.md"].map(pages::read).concat();
    let mut named = 0;
    for quoted in page.split('`').skip(1).step_by(2) {
        let words: Vec<_> = quoted.split_whitespace().collect();
        if let [path] = words[..]
            && path.split_once('/').is_some_and(|(folder, _)| root.join(folder).exists())
        {
            assert!(root.join(path).exists(), "{path}");
            named += 1;
        }
        if let Some(at) = words.iter().position(|word| *word == "--test") {
            let crates = ["", "log", "projections", "follow"].map(|of| root.join(of).join("tests"));
            let program = words[at + 1];
            let exists = |tests: &PathBuf| {
                tests.join(program).join("main.rs").exists()
                    || tests.join(program).with_extension("rs").exists()
            };
            assert!(crates.iter().any(exists), "{quoted}");
            named += 1;
        }
    }
    assert!(named > 100, "the page names {named} files and programs");
}

#[test]
fn dependencies_have_a_reason_in_the_manifest() {
    let manifest =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml")).unwrap();
    let (_, rest) = manifest.split_once("[workspace.dependencies]").unwrap();
    let (dependencies, _) = rest.split_once("\n[").unwrap();
    let expected =
        ["chrono", "clap", "hyper", "okaywal", "serde", "serde_json", "tokio", "tokio-stream"];
    let lines =
        dependencies.lines().filter(|line| line.contains(" = ") && !line.contains("path = "));
    let lines: Vec<_> = lines.collect();
    assert!(lines.len() > expected.len(), "{lines:?}");
    for line in lines {
        let name = line.split(' ').next().unwrap();
        assert!(expected.contains(&name) || line.contains(" # "), "{line}");
    }
}
