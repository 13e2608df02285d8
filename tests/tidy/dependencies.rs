//! The dependencies of the program: their licences, their features, and those present in several versions.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde::Deserialize;

use crate::pages::read;

/// The permitted licences. The Mozilla licence, of imbl alone, requires that its files stay open,
/// which they do: they are used unmodified.
const LICENCES: [&str; 11] = [
    "MIT",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "ISC",
    "MPL-2.0+",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

/// Dependencies in several versions, and which crates need the earlier ones.
const SEVERAL: [(&str, &str); 15] = [
    ("block-buffer", "openraft by sha2"),
    ("console", "goldenscript, in tests"),
    ("cpufeatures", "openraft by sha2"),
    ("crypto-common", "openraft by sha2"),
    ("digest", "openraft by sha2"),
    ("getrandom", "okaywal by flume, and ring"),
    ("itertools", "openraft, and a macro of prost"),
    ("nom", "x509-parser by asn1-rs"),
    ("rand_core", "imbl"),
    ("sha2", "openraft"),
    ("similar", "goldenscript, in tests"),
    ("syn", "macros of derive_more, and others, when they are built"),
    ("thiserror", "age by i18n-embed"),
    ("thiserror-impl", "age by i18n-embed"),
    ("toml", "a macro of age, when it is built"),
];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
}

fn output(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// All packages of the build, including those of this project.
fn packages() -> Vec<Package> {
    let version = output("rustc", &["-vV"]);
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
    let args = ["metadata", "--format-version=1", "--locked", "--offline", "--filter-platform"];
    let metadata = output(env!("CARGO"), &[&args[..], &[host]].concat());
    serde_json::from_str::<Metadata>(&metadata).unwrap().packages
}

/// Whether an SPDX expression, or the older form with `/`, permits the use.
fn is_allowed(licence: &str) -> bool {
    let text = licence.replace('/', " OR ");
    let apart = text.replace('(', " ( ").replace(')', " ) ");
    let words: Vec<_> = apart.split_whitespace().map(str::to_owned).collect();
    let mut rest = &words[..];
    any_of(&mut rest) && rest.is_empty()
}

/// Parses alternatives, of which one must be permitted.
fn any_of(words: &mut &[String]) -> bool {
    let mut allowed = all_of(words);
    while let [or, rest @ ..] = words
        && or == "OR"
    {
        *words = rest;
        allowed |= all_of(words);
    }
    allowed
}

/// Parses a conjunction, of which all must be permitted.
fn all_of(words: &mut &[String]) -> bool {
    let mut allowed = one(words);
    while let [and, rest @ ..] = words
        && and == "AND"
    {
        *words = rest;
        allowed &= one(words);
    }
    allowed
}

fn one(words: &mut &[String]) -> bool {
    match words {
        [open, rest @ ..] if open == "(" => {
            *words = rest;
            let allowed = any_of(words);
            let is_closed = words.first().is_some_and(|close| close == ")");
            *words = words.get(1..).unwrap_or_default();
            allowed && is_closed
        }
        [name, with, exception, rest @ ..] if with == "WITH" => {
            *words = rest;
            LICENCES.contains(&&*format!("{name} WITH {exception}"))
        }
        [name, rest @ ..] => {
            *words = rest;
            LICENCES.contains(&name.as_str())
        }
        [] => false,
    }
}

#[test]
fn licences_of_dependencies_are_permitted() {
    let packages = packages();
    assert!(packages.len() > 100, "{} packages", packages.len());
    for Package { name, version, license } in packages {
        let license = license.unwrap_or_default();
        assert!(is_allowed(&license), "{name} {version}: {license:?}");
    }
}

#[test]
fn dependencies_in_several_versions_have_a_reason() {
    let mut versions: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for Package { name, version, .. } in packages() {
        versions.entry(name).or_default().insert(version);
    }
    let several = versions.iter().filter(|(_, versions)| versions.len() > 1);
    let several: BTreeSet<_> = several.map(|(name, _)| name.as_str()).collect();
    let explained: BTreeSet<_> = SEVERAL.iter().map(|(name, _)| *name).collect();
    let unexplained: Vec<_> = several.difference(&explained).collect();
    assert!(unexplained.is_empty(), "in several versions without a reason: {unexplained:?}");
    let needless: Vec<_> = explained.difference(&several).collect();
    assert!(needless.is_empty(), "with a reason, but in one version: {needless:?}");
}

/// Returns each crate of a build with its features.
fn crates_with_features(selection: &[&str]) -> BTreeSet<String> {
    let args = ["tree", "--locked", "--offline", "--prefix=none", "--format={p} {f}"];
    let tree = output(env!("CARGO"), &[&args, selection].concat());
    tree.lines().map(|line| line.replace(" (*)", "")).collect()
}

/// A crate with other features is built again, and so is the whole program above it.
#[test]
fn tests_reuse_the_build_of_the_program() {
    let of_program = crates_with_features(&["--edges=no-dev"]);
    let of_tests = crates_with_features(&["--workspace"]);
    assert!(of_program.len() > 100, "{of_program:?}");
    let rebuilt: Vec<_> = of_program.difference(&of_tests).collect();
    assert!(rebuilt.is_empty(), "enable the features that the tests add to {rebuilt:#?}");
}

/// A clock that can be paused and a simulated disk have no place in the program of a user.
#[test]
fn shipped_programs_have_no_features_for_tests() {
    for script in ["ops/Containerfile", "ops/deb.sh", "ops/release.sh"] {
        let text = read(script);
        let builds: Vec<_> = text.lines().filter(|line| line.contains(" --release ")).collect();
        assert!(!builds.is_empty(), "{script} builds nothing");
        for build in builds {
            assert!(build.contains(" --no-default-features "), "{script}: {build}");
        }
    }

    let shipped = crates_with_features(&["--edges=no-dev", "--no-default-features"]);
    assert!(shipped.len() > 100, "{shipped:?}");
    for line in shipped {
        assert!(!line.contains("test-util") && !line.contains("simulated-disk"), "{line}");
    }
}

#[test]
fn licence_expressions_are_parsed() {
    for good in [
        "MIT",
        "MIT/Apache-2.0",
        "GPL-3.0 OR MIT",
        "(MIT OR GPL-3.0) AND Unicode-3.0",
        "Apache-2.0 WITH LLVM-exception OR GPL-3.0",
    ] {
        assert!(is_allowed(good), "{good}");
    }
    for bad in [
        "",
        "GPL-3.0",
        "MIT AND GPL-3.0",
        "(MIT",
        "MIT)",
        "MIT MIT",
        "(MIT OR GPL-3.0) AND GPL-3.0",
        "GPL-3.0 WITH LLVM-exception",
    ] {
        assert!(!is_allowed(bad), "{bad}");
    }
}
