//! Golden scripts of the `etcd log` subcommands on recorded logs, with the output for a terminal of
//! 80 columns.
//!
//! ```text
//! load NAME          export tests/recorded/NAME.jsonl to LOG, with an end marker
//! log "VERB ARGS…"   run `etcd log VERB ARGS…`; in the arguments, LOG is that file, and
//!                    NEW and OTHER are new directories
//! save "VERB ARGS…"  the same, with the output written to LOG
//! pipe "VERB ARGS…"  the same, with a reader that closes the pipe at once
//! ```
//!
//! Lines of the standard error begin with `!`, without the time of a warning. An exit status other
//! than 0 comes last. Generated ids are shown as `<id>`, and digests that depend on them, in NEW
//! and OTHER, as `<digest>`.

use std::error::Error;
use std::path::Path;
use std::process::{Output, Stdio};

use tempfile::TempDir;
use test_each_file::test_each_path;

use crate::support::{etcd, scripts_are_tests, timeout};

test_each_path! { in "tests/scripts/log" as scripts => run }

fn run(script: &Path) {
    timeout::begin();
    goldenscript::run(&mut Runner { dir: TempDir::new().unwrap() }, script).unwrap();
}

#[test]
fn all_scripts_are_tests() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    scripts_are_tests::check(root, "tests/scripts/log", "program::log_scripts::scripts");
}

#[derive(Debug, goldenscript::Command)]
enum Action {
    Load(String),
    Save(String),
    Pipe(String),
    Log(String),
}

struct Runner {
    dir: TempDir,
}

impl goldenscript::Runner for Runner {
    type Command = Action;

    fn run(
        &mut self,
        action: &Action,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        match action {
            Action::Load(name) => {
                let root = Path::new(env!("CARGO_MANIFEST_DIR"));
                let recorded = root.join("tests/recorded").join(format!("{name}.jsonl"));
                let recorded = recorded.display().to_string();
                let output = self.log(&["export", "-d", &recorded, "--without-end"]);
                std::fs::write(self.dir.path().join("LOG"), &output.stdout)?;
                Ok(String::new())
            }
            Action::Save(args) => {
                let output = self.log(&args.split(' ').collect::<Vec<_>>());
                std::fs::write(self.dir.path().join("LOG"), &output.stdout)?;
                Ok(String::new())
            }
            Action::Pipe(args) => {
                let mut child = self.command(&args.split(' ').collect::<Vec<_>>()).spawn()?;
                drop(child.stdout.take());
                let output = child.wait_with_output()?;
                Ok(printed(args, &output))
            }
            Action::Log(line) => {
                let args: Vec<_> = line.split(' ').collect();
                Ok(printed(line, &self.log(&args)))
            }
        }
    }
}

impl Runner {
    fn log(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = etcd(&[&["log"], args].concat());
        command.current_dir(self.dir.path()).env("TZ", "UTC").env("NO_COLOR", "1");
        command.env("COLUMNS", "80").stdin(Stdio::null());
        command
    }
}

/// The output of a subcommand as scripts show it.
fn printed(args: &str, output: &Output) -> String {
    let mut printed = String::from_utf8_lossy(&output.stdout).into_owned();
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        // Removes the time of a warning.
        let line = line.find("WARN ").map_or(line, |begin| &line[begin..]);
        printed.extend(["! ", line.trim(), "\n"]);
    }
    if output.status.code() != Some(0) {
        let status = output.status.code().unwrap_or(-1).to_string();
        printed.extend(["exit status ", &status, "\n"]);
    }
    masked(&printed, args.contains("NEW") || args.contains("OTHER"))
}

/// Masks generated ids, which unlike those of recorded logs are large numbers, and optionally the
/// digests that depend on them.
fn masked(text: &str, digests: bool) -> String {
    let mask = |word: &str| match word.len() {
        16 if !word.starts_with("000000000000") => Some("<id>"),
        32 if digests => Some("<digest>"),
        _ => None,
    };
    let words = text.split_inclusive(|c: char| !c.is_ascii_alphanumeric());
    let masked = words.map(|word| {
        let end = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_hex = end.bytes().all(|byte| byte.is_ascii_hexdigit());
        match mask(end).filter(|_| is_hex) {
            Some(mask) => word.replace(end, mask),
            None => word.to_owned(),
        }
    });
    masked.collect()
}
