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

use clap::{Arg, Args, Command};

use super::environment::{DATA_DIR, Variable};
use super::when::reads_as_point;
use crate::tools::log::LogPath;

/// The help of an argument that names a log.
pub(super) const LOG_HELP: &str = "\
Log to read: a data directory, an archive/, an exported log
(also in gzip), or - for standard input";

/// The flags that tell where a command reads.
const SOURCES: [&str; 5] = [DATA_DIR, "url", "endpoints", "etcdctl-env", "backup"];

/// A log that is named by an argument, or by the flag.
#[derive(Debug, Args)]
pub(super) struct LogArg {
    #[arg(value_name = "LOG", help = LOG_HELP, conflicts_with = "path")]
    log: Option<PathBuf>,
    #[command(flatten)]
    flag: LogFlag,
}

/// A log that is named by a flag.
#[derive(Debug, Args)]
pub(super) struct LogFlag {
    /// The same as LOG: a directory, an exported log
    /// (also in gzip), or - for standard
    /// input
    #[arg(verbatim_doc_comment)]
    #[arg(short = 'd', long = DATA_DIR, value_name = "DIR|FILE", default_value = "default.etcd")]
    path: PathBuf,
    /// Accept an exported log that has no end marker
    #[arg(long)]
    without_end: bool,
}

impl LogArg {
    /// Returns the location of the log.
    pub(super) fn path(self) -> LogPath {
        self.flag.path_of(self.log)
    }
}

impl LogFlag {
    /// Returns the location of the log.
    pub(super) fn path(&self) -> LogPath {
        self.path_of(None)
    }

    /// Returns the location that an argument names, or else that of the flag.
    pub(super) fn path_of(&self, argument: Option<PathBuf>) -> LogPath {
        let path = argument.unwrap_or_else(|| self.path.clone());
        LogPath::new(path).without_end(self.without_end)
    }
}

/// Turns the log among the arguments of a command into a flag. Any other line stays as it is.
pub(super) fn as_flag(
    root: &Command,
    mut line: Vec<OsString>,
    variables: &[Variable],
) -> Vec<OsString> {
    let mut command = root;
    let mut names = Vec::new();
    while let Some(below) = line.get(1 + names.len()).and_then(|it| command.find_subcommand(it)) {
        command = below;
        names.push(below.get_name());
    }
    let start = 1 + names.len();
    let Some(places) = places_of_arguments(command, &line, start) else { return line };

    let words: Vec<&OsStr> = places.iter().map(|place| &*line[*place]).collect();
    let found = match names[..] {
        ["log", "history"] => in_history(&words, has_default_log(command, variables)),
        ["log", "diff"] => in_diff(&words),
        ["snapshot"] if words.len() == 2 && may_be_log(words[0]) => Some(0),
        _ => None,
    };
    if let Some(found) = found {
        let mut flag = OsString::from(format!("--{DATA_DIR}="));
        flag.push(line.remove(places[found]));
        line.insert(start, flag);
    }
    line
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

/// Returns whether a command has something to read if its line names nothing.
fn has_default_log(command: &Command, variables: &[Variable]) -> bool {
    let flag = command.get_arguments().find(|flag| flag.get_long() == Some(DATA_DIR));
    let defaults = flag.map(Arg::get_default_values).unwrap_or_default();
    defaults.iter().any(|path| Path::new(path).exists())
        || variables.iter().any(|variable| variable.flag_of_tools() == Some("url"))
}

/// Returns the places of the words that are neither flags nor their values; `None` if a flag tells where
/// the command reads.
fn places_of_arguments(command: &Command, line: &[OsString], start: usize) -> Option<Vec<usize>> {
    let mut places = Vec::new();
    let mut words = line.iter().enumerate().skip(start);
    while let Some((place, word)) = words.next() {
        let word = word.to_string_lossy();
        if word == "--" {
            places.extend(words.map(|(place, _)| place));
            break;
        }
        // Neither `-` nor `-10m` is a flag.
        let name = word.trim_start_matches('-');
        if !word.starts_with('-') || !name.starts_with(char::is_alphabetic) {
            places.push(place);
            continue;
        }

        let flags: Vec<_> = command.get_arguments().filter(|flag| is_named(flag, &word)).collect();
        if flags.iter().filter_map(|flag| flag.get_long()).any(|name| SOURCES.contains(&name)) {
            return None;
        }
        // For any other flag, clap prints the help or an error.
        let Some(flag) = flags.first() else { break };
        if flag.get_action().takes_values() && !word.contains('=') {
            words.next();
        }
    }
    Some(places)
}

/// Returns whether a word has this flag: `--limit`, `--limit=2`, `-r` or `-rdnode1`.
fn is_named(flag: &Arg, word: &str) -> bool {
    let Some(long) = word.strip_prefix("--") else {
        return flag.get_short().is_some_and(|short| word.contains(short));
    };
    let name = long.split_once('=').map_or(long, |(name, _)| name);
    flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|all| all.contains(&name))
}
