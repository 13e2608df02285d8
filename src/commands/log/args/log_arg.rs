//! How a command line names a log: as an argument, or with `-d`.
//!
//! `log history`, `log diff` and `snapshot` have other arguments, which clap cannot tell from a log. There, the
//! log becomes a flag before the line is parsed:
//!
//! ```text
//! etcd log history log.jsonl /a     etcd log history --data-dir=log.jsonl /a
//! etcd log history /a               unchanged: the key /a, in the default log
//! etcd log diff node1 3 5           etcd log diff --data-dir=node1 3 5
//! ```

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Args, Command};

use crate::flags::environment::{DATA_DIR, Variable};
use crate::flags::scanner::{Argument, Flag, Kind, Scanner};
use crate::flags::store::{self, StoreError};
use crate::flags::when::reads_as_point;
use crate::log::LogPath;

/// The help of an argument that names a log.
pub(super) const LOG_HELP: &str = "\
Log to read: a data directory, an archive/, an exported log
(also in gzip), or - for standard input";

/// The flags that tell where a command reads.
const SOURCES: [&str; 5] = [DATA_DIR, "url", "endpoints", "etcdctl-env", "backup"];

/// A log that is named by an argument, or by the flag.
#[derive(Debug, Args)]
pub(crate) struct LogArg {
    #[arg(value_name = "LOG", help = LOG_HELP, conflicts_with = "path")]
    log: Option<PathBuf>,
    #[command(flatten)]
    flag: LogFlag,
}

/// A log that is named by a flag.
#[derive(Debug, Args)]
pub(crate) struct LogFlag {
    /// The same as LOG: a directory, an exported log
    /// (also in gzip), or - for standard
    /// input [default: default.etcd]
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'd', long = DATA_DIR, value_name = "DIR|FILE")]
    pub(super) path: Option<PathBuf>,
    /// Accept an exported log that has no end marker
    #[arg(long)]
    without_end: bool,
}

impl LogArg {
    /// Returns the location of the log.
    pub(crate) fn path(self) -> Result<LogPath, StoreError> {
        self.flag.path_of(self.log)
    }
}

impl LogFlag {
    /// Returns the location that an argument or the flag names, or else the directory of the store.
    pub(super) fn path_of(&self, argument: Option<PathBuf>) -> Result<LogPath, StoreError> {
        Ok(self.log_at(store::directory(argument.or_else(|| self.path.clone()))?))
    }

    /// Returns the log at a path.
    pub(super) fn log_at(&self, path: PathBuf) -> LogPath {
        LogPath::new(path).without_end(self.without_end)
    }
}

/// Turns the log among the arguments of a command into a flag. Any other line stays as it is.
pub(crate) fn as_flag(
    root: &Command,
    mut line: Vec<OsString>,
    variables: &[Variable],
) -> Vec<OsString> {
    let Some(place) = place_of_log(root, &line, variables) else { return line };
    let is_name = |argument: &Argument<'_>| matches!(argument.kind, Kind::Subcommand(_));
    let start = 1 + Scanner::new(root, &line).take_while(is_name).count();
    let mut flag = OsString::from(format!("--{DATA_DIR}="));
    flag.push(line.remove(place));
    line.insert(start, flag);
    line
}

/// Returns the position of the argument that is the log; `None` if a flag tells where the command reads.
fn place_of_log(root: &Command, line: &[OsString], variables: &[Variable]) -> Option<usize> {
    let mut names = Vec::new();
    let mut places = Vec::new();
    for argument in Scanner::new(root, line) {
        match argument.kind {
            // After `help`, the names run no command.
            Kind::Subcommand(below) if places.is_empty() => names.push(below.get_name()),
            Kind::Flags(flags) if flags.iter().any(is_source) => return None,
            // For such a flag, clap prints the help or an error.
            Kind::UnknownFlag => break,
            Kind::Positional => places.push(argument.place),
            _ => {}
        }
    }

    let words: Vec<&OsStr> = places.iter().map(|place| &*line[*place]).collect();
    let found = match names[..] {
        ["log", "history"] => in_history(&words, store::has_default(variables)),
        ["log", "diff"] => in_diff(&words),
        ["snapshot"] if words.len() == 2 && may_be_log(words[0]) => Some(0),
        _ => None,
    };
    Some(places[found?])
}

fn is_source(flag: &Flag<'_>) -> bool {
    flag.definition.get_long().is_some_and(|name| SOURCES.contains(&name))
}

/// Returns which argument of `log history` is the log. The other one is the key.
fn in_history(words: &[&OsStr], has_default_log: bool) -> Option<usize> {
    match *words {
        [word] if !has_default_log => may_be_log(word).then_some(0),
        [word] => (is_log(word) && !is_directory_named_like_a_key(word)).then_some(0),
        [first, second] if is_log(second) && !is_log(first) => Some(1),
        [_, _] => Some(0),
        _ => None,
    }
}

/// Returns which argument of `log diff` is the log. The others are points in time, or mistyped ones.
fn in_diff(words: &[&OsStr]) -> Option<usize> {
    words.iter().position(|word| may_be_log(word) && !word.to_str().is_some_and(reads_as_point))
}

fn is_log(word: &OsStr) -> bool {
    LogPath::new(word).seems_to_exist()
}

/// Also holds for a log that is missing or damaged, so that the error is about that.
fn may_be_log(word: &OsStr) -> bool {
    let path = Path::new(word);
    let extension = path.extension().and_then(OsStr::to_str);
    is_log(word) || path.is_file() || matches!(extension, Some("jsonl" | "gz" | "etcd"))
}

/// The key `/data` must stay a key on a computer whose data directory has that path.
fn is_directory_named_like_a_key(word: &OsStr) -> bool {
    let path = Path::new(word);
    let is_named_like_a_path = path.starts_with(".")
        || path.starts_with("..")
        || path.extension().is_some_and(|extension| extension == "etcd");
    path.is_dir() && !is_named_like_a_path
}
