//! Checks that the links in the documentation lead somewhere, and that the commands and flags it
//! names exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory as _};
use etcd_commands::command_line::Cli;

use crate::documentation::{all_pages, blocks};
use crate::files_where;

/// Flags of other programs that the pages name outside of a command.
const FOREIGN_FLAGS: &[&str] = &[
    "--cacert",
    "--client-cert-allowed-hostname",
    "--client-cert-file",
    "--data-urlencode",
    "--discovery-endpoints",
    "--discovery-srv",
    "--features",
    "--learner",
    "--no-default-features",
    "--peer-client-cert-file",
    "--release",
    "--test",
    "--tests",
];

pub(crate) fn read(page: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).unwrap()
}

#[test]
fn links_in_the_documentation_are_valid() {
    let (mut links, mut errors) = (0, Vec::new());
    let others = ["CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(str::to_owned);
    for page in all_pages().iter().chain(&others) {
        let text = without_code(&read(page));
        let folder = Path::new(page).parent().unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            links += 1;
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { page.into() } else { folder.join(path) };
            let is_valid = link.contains("://")
                || Path::new(env!("CARGO_MANIFEST_DIR")).join(&target).exists()
                    && (anchor.is_empty()
                        || anchors(&read(target.to_str().unwrap())).contains(anchor));
            if !is_valid {
                errors.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(links > 100, "the pages have {links} links");
    assert!(errors.is_empty(), "broken links:\n{}", errors.join("\n"));
}

#[test]
fn commands_and_flags_in_the_documentation_exist() {
    let mut cli = Cli::command();
    cli.build();
    let (mut named, mut errors) = (0, Vec::new());
    for page in &all_pages() {
        let text = read(page);
        for line in code(&text) {
            named += commands(&line).count();
            let found = commands(&line).find_map(|words| error_in(&cli, &words));
            let flag = line.split([' ', '=']).next().unwrap_or_default();
            let is_known = FOREIGN_FLAGS.contains(&flag) || has_anywhere(&cli, flag);
            let is_flag = flag.len() > 2 && flag.starts_with("--") && !flag.contains('…');
            let unknown = (is_flag && !is_known).then(|| format!("no {flag}"));
            let error = found.or(unknown).map(|error| format!("{page}: {error}: {line}"));
            errors.extend(error);
        }
    }
    assert!(named > 100, "the pages name {named} commands");
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// Returns the commands in the blocks of a page, and everything else that it quotes as code.
fn code(page: &str) -> Vec<String> {
    let mut code = Vec::new();
    for block in blocks(page) {
        let joined = block.lines.join("\n").replace("\\\n", " ");
        let lines = joined.lines().filter_map(|line| match block.language {
            "sh" => Some(line),
            _ => line.strip_prefix("$ "),
        });
        code.extend(lines.map(str::to_owned));
    }
    let text = without_blocks(page);
    code.extend(text.split('`').skip(1).step_by(2).map(str::to_owned));
    code
}

/// Returns the arguments of each `etcd` command in a line of a shell.
fn commands(line: &str) -> impl Iterator<Item = Vec<&str>> {
    let ends = |word: &&str| !matches!(*word, "|" | "&&" | "&" | ";" | ">" | "<");
    let words: Vec<_> = line.split_whitespace().collect();
    let starts = (0..words.len()).filter({
        let words = words.clone();
        move |at| {
            words[*at].trim_start_matches("$(").rsplit('/').next() == Some("etcd")
                && (*at == 0 || !words[*at - 1].starts_with('-'))
        }
    });
    starts.map(move |at| words[at + 1..].iter().copied().take_while(ends).collect())
}

/// Returns an error if the program does not know a flag or subcommand.
fn error_in(cli: &Command, words: &[&str]) -> Option<String> {
    let mut command = cli;
    // What follows `--` belongs to another command.
    for word in words.iter().take_while(|word| **word != "--") {
        let word = word.trim_end_matches([')', ',']);
        if let Some(flag) = word.strip_prefix('-').filter(|flag| !flag.is_empty()) {
            // A number is no flag but a point in time: -10m.
            let is_flag = !flag.starts_with(|it: char| it.is_ascii_digit());
            if is_flag && !has(command, word) {
                return Some(format!("{} has no {word}", command.get_name()));
            }
        } else if command.has_subcommands() && word.starts_with(|it: char| it.is_ascii_lowercase())
        {
            if words.first().is_some_and(|first| first.starts_with('-')) {
                continue;
            }
            let Some(found) = command.find_subcommand(word) else {
                return Some(format!("{} has no command {word}", command.get_name()));
            };
            command = found;
        }
    }
    None
}

/// Returns whether a command has a flag, long or short, with or without a value.
pub(crate) fn has(command: &Command, flag: &str) -> bool {
    let name = flag.split('=').next().unwrap_or(flag);
    command.get_arguments().any(|argument| match name.strip_prefix("--") {
        Some(long) => {
            let others = argument.get_all_aliases().unwrap_or_default();
            argument.get_long() == Some(long) || others.contains(&long)
        }
        None => argument.get_short() == name.chars().nth(1),
    })
}

pub(crate) fn has_anywhere(command: &Command, flag: &str) -> bool {
    has(command, flag) || command.get_subcommands().any(|command| has_anywhere(command, flag))
}

fn without_blocks(page: &str) -> String {
    let mut is_code = false;
    let is_text = |line: &&str| {
        let is_fence = line.starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    };
    page.lines().filter(is_text).collect::<Vec<_>>().join("\n")
}

fn without_code(page: &str) -> String {
    without_blocks(page).split('`').step_by(2).collect::<Vec<_>>().join("`")
}

/// Returns the anchors of a page, as GitHub generates them from its headings.
pub(crate) fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let text = without_blocks(page);
    for heading in text.lines().filter(|line| line.starts_with('#')) {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let is_kept = |character: char| character.is_alphanumeric() || "-_".contains(character);
        let anchor: String = words.chars().filter(|character| is_kept(*character)).collect();
        let again = (1..).map(|number| format!("{anchor}-{number}"));
        let free = std::iter::once(anchor.clone()).chain(again).find(|it| !anchors.contains(it));
        anchors.extend(free);
    }
    anchors
}

#[test]
fn contents_of_the_manual_link_each_page() {
    let contents = read("docs/README.md");
    for page in all_pages() {
        let Some(path) = page.strip_prefix("docs/") else { continue };
        assert!(path == "README.md" || contents.contains(&format!("]({path})")), "{page}");
    }
}

/// Errors, alerts, units and comments name pages by their path from the root.
#[test]
fn pages_named_outside_of_the_manual_exist() {
    let is_of_link = |character: char| character.is_alphanumeric() || "/.#-".contains(character);
    let mut named = 0;
    for path in ["src", "ops"].into_iter().flat_map(|folder| files_where(folder, |_| true)) {
        let text = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        for word in text.split(|character| !is_of_link(character)) {
            let link = word.trim_matches(['.', '/']);
            if !link.starts_with("docs/") {
                continue;
            }
            named += 1;
            assert!(resolves(link), "{}: {link}", path.display());
        }
    }
    assert!(named > 30, "{named} pages are named");
}

/// Returns whether the page of a link from the root exists, and has its anchor.
fn resolves(link: &str) -> bool {
    let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
    let exists = Path::new(env!("CARGO_MANIFEST_DIR")).join(page).exists();
    exists && (anchor.is_empty() || anchors(&read(page)).contains(anchor))
}

#[test]
fn unknown_commands_and_flags_are_detected() {
    let mut cli = Cli::command();
    cli.build();
    let errors = |line: &str| commands(line).filter_map(|words| error_in(&cli, &words)).count();
    for line in [
        "etcd -d node1 &",
        "token=$(etcd join-token -d node1)",
        "etcd log diff -10m -d default.etcd | head",
        "curl -d etcd",
    ] {
        assert_eq!(errors(line), 0, "{line}");
    }
    for line in ["etcd --colour", "etcd log sing", "sudo -u etcd etcd log show --loud", "etcd logs"]
    {
        assert_eq!(errors(line), 1, "{line}");
    }
}
