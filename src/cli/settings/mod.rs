//! Flags of a machine from the environment and the configuration files.
//!
//! ```text
//! --name one  ▶  name: one, in etcd's --config-file  ▶  ETCD_NAME=one  ▶  name = "one", in --config
//! ```
//!
//! The leftmost source wins. An unknown name in the TOML file is an error. In the environment it may
//! belong to another program (see `environment.rs`), and in the YAML file etcd ignores it, too.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};

use super::environment::Variable;
use super::etcd_settings::{
    CONFIG_FILE, InvalidYaml, Refused, Unmapped, current_name, is_of_etcd, normalize, parse_switch,
    parse_yaml,
};
use super::home_dir::PathResolver;
use crate::util::text_file;

/// The reason why a setting is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingError {
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The file is not valid TOML.
    #[error("{}: line {line} is not valid TOML: {why}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The number of the line. Its text may be a secret, and is not shown.
        line: usize,
        /// The error.
        why: String,
    },
    /// There is no such flag.
    #[error("{place}: unknown flag {name}; see etcd --help")]
    Unknown {
        /// The file or the variable.
        place: String,
        /// The name of the setting.
        name: String,
    },
    /// A long flag has one dash, and would be read as a short flag with a value.
    #[error("{0} has one dash, but long flags need two; see etcd --help")]
    OneDash(String),
    /// There are settings of etcd 3 that must not be ignored.
    #[error(transparent)]
    OfEtcd(#[from] Refused),
    /// The YAML file is invalid.
    #[error("{}", path.display())]
    Yaml {
        /// The file.
        path: PathBuf,
        /// The error.
        source: InvalidYaml,
    },
    /// The flag does not accept the value.
    #[error("{place}: {what}")]
    Value {
        /// The file or the variable.
        place: String,
        /// The error.
        what: String,
    },
}

/// A command line, completed with the settings of other sources.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MergedSettings {
    pub(super) line: Vec<OsString>,
    /// The variables that are not for this program.
    pub(super) ignored: Vec<Variable>,
    /// The settings of etcd 3 that have no flag here.
    pub(super) unmapped: Unmapped,
}

/// Returns whether a command line runs a subcommand, not a machine.
pub(super) fn is_tool(command: &Command, line: &[OsString]) -> bool {
    line.get(1).is_some_and(|word| word == "help" || command.find_subcommand(word).is_some())
}

/// Adds the settings of the environment and of the configuration file to a machine's command line.
///
/// # Errors
///
/// If the file cannot be read, or if a setting is invalid.
pub(super) fn merge(
    command: &Command,
    line: Vec<OsString>,
    variables: Vec<Variable>,
) -> Result<MergedSettings, SettingError> {
    let mut unmapped = Unmapped::default();
    let line = normalize(command, line, &mut unmapped);
    check_dashes(command, &line)?;
    let mut sources = Sources { command, given: given(command, &line), line, unmapped };
    let variables: Vec<_> =
        variables.into_iter().filter(|it| it.flag_of_tools().is_none()).collect();
    let file = |line: &[OsString], name: &str| {
        let variable = variables.iter().find(|it| it.flag == name && !it.is_link());
        let path = value_of(&format!("--{name}"), line).or(variable.map(|it| it.value.clone()))?;
        // A path that cannot be resolved is reported when the line is parsed.
        PathResolver::default().resolve(path.into()).ok()
    };
    let (yaml, toml) = (file(&sources.line, CONFIG_FILE), file(&sources.line, "config"));
    if let Some(path) = yaml {
        sources.add_yaml(&path)?;
    }
    let mut ignored = Vec::new();
    for variable in variables {
        // No container link has the name of one of etcd's flags.
        let is_link =
            variable.is_link() && flag(command, &variable.flag).is_some_and(|it| !is_of_etcd(it));
        if is_link || !sources.add(&variable.flag, &variable.value, &variable.name)? {
            ignored.push(variable);
        }
    }
    if let Some(path) = toml {
        sources.add_toml(&path)?;
    }
    Ok(MergedSettings { line: sources.line, ignored, unmapped: sources.unmapped })
}

/// A command line that is being completed.
struct Sources<'c> {
    command: &'c Command,
    line: Vec<OsString>,
    /// The long names of the flags that a source has set.
    given: BTreeSet<String>,
    unmapped: Unmapped,
}

impl Sources<'_> {
    /// Adds a setting, unless an earlier source has it. Returns whether its name is known.
    fn add(&mut self, name: &str, value: &OsStr, place: &str) -> Result<bool, SettingError> {
        let name = current_name(name);
        let Some(flag) = flag(self.command, name) else {
            return Ok(self.unmapped.take(name, place, value));
        };
        if self.given.insert(name.to_owned()) {
            self.line.extend(written(self.command, flag, value, place)?);
        }
        Ok(true)
    }

    fn add_yaml(&mut self, path: &Path) -> Result<(), SettingError> {
        let invalid = |source| SettingError::Yaml { path: path.to_owned(), source };
        for (name, value) in parse_yaml(&read(path)?).map_err(invalid)? {
            let place = format!("{name} in {}", path.display());
            if value_of(&format!("--{name}"), &self.line).is_some_and(|flag| flag != *value) {
                let what = format!("differs from --{name}; remove one of them");
                return Err(SettingError::Value { place, what });
            }
            if is_file(&name) || !self.add(&name, value.as_ref(), &place)? {
                self.unmapped.ignore(&place);
            }
        }
        Ok(())
    }

    fn add_toml(&mut self, path: &Path) -> Result<(), SettingError> {
        for (name, value) in parse_toml(&read(path)?, path)? {
            let place = format!("{}: {name}", path.display());
            let Some(value) = text(&value) else {
                let what = "expected a string, a whole number, true or false, or a list".to_owned();
                return Err(SettingError::Value { place, what });
            };
            if is_file(&name) || !self.add(&name, value.as_ref(), &place)? {
                return Err(SettingError::Unknown { place: path.display().to_string(), name });
            }
        }
        Ok(())
    }
}

/// Returns whether a setting names a configuration file, which another one cannot.
fn is_file(name: &str) -> bool {
    ["config", CONFIG_FILE].contains(&name)
}

/// Refuses long flags with one dash, unless etcd has them: `-disk-reserve=1MiB` would mean a directory
/// `isk-reserve=1MiB`, and `-initial-cluser=…` would mean `-i -n itial-cluser=…`.
fn check_dashes(command: &Command, line: &[OsString]) -> Result<(), SettingError> {
    let words = line.iter().skip(1).filter_map(|word| word.to_str());
    let flags = words
        .filter(|word| word.starts_with('-'))
        .map(|word| word.split_once('=').map_or((word, false), |(name, _)| (name, true)));
    for (written, has_value) in flags.filter(|(name, _)| !name.starts_with("--")) {
        let name = &written[1..];
        // `-dmy-data` is a short flag with its value.
        let is_long = (has_value && name.contains('-')) || name.starts_with("initial-");
        if is_long || flag(command, name).is_some() {
            return Err(SettingError::OneDash(written.to_owned()));
        }
    }
    Ok(())
}

fn flag<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|flag| flag.get_long() == Some(name))
}

/// Returns the long names of the flags on a command line.
fn given(command: &Command, line: &[OsString]) -> BTreeSet<String> {
    let mut given = BTreeSet::new();
    for word in line.iter().skip(1).filter_map(|word| word.to_str()) {
        if let Some(long) = word.strip_prefix("--") {
            given.insert(long.split('=').next().unwrap_or_default().to_owned());
        } else if let Some(short) = word.strip_prefix('-') {
            // Short flags can be combined. After one with a value, the rest of the word is its
            // value.
            for letter in short.chars() {
                let flag = command.get_arguments().find(|flag| flag.get_short() == Some(letter));
                given.extend(flag.and_then(Arg::get_long).map(str::to_owned));
                if flag.is_none_or(|flag| flag.get_action().takes_values()) {
                    break;
                }
            }
        }
    }
    given
}

/// Returns the value of a flag on a command line.
fn value_of(flag: &str, line: &[OsString]) -> Option<OsString> {
    let joined = |word: &OsString| {
        let value = word.to_str()?.strip_prefix(flag)?.strip_prefix('=')?;
        Some(value.into())
    };
    let at = line.iter().position(|word| word == flag);
    at.and_then(|at| line.get(at + 1).cloned()).or_else(|| line.iter().find_map(joined))
}

/// Converts a setting to a command-line argument; `None` for a switch that is off.
fn written(
    command: &Command,
    flag: &Arg,
    value: &OsStr,
    place: &str,
) -> Result<Option<OsString>, SettingError> {
    let refused = |what: String| SettingError::Value { place: place.to_owned(), what };
    let mut word = OsString::from("--");
    word.push(flag.get_long().unwrap_or_default());
    if matches!(flag.get_action(), ArgAction::SetTrue) {
        return Ok(parse_switch(&value.to_string_lossy()).map_err(refused)?.then_some(word));
    }
    word.push("=");
    word.push(value);
    // Parse the flag on its own, to report an invalid value with its source. Missing other flags do
    // not matter here.
    let alone = command.clone().try_get_matches_from([OsStr::new("etcd"), &word]);
    match alone {
        Err(error)
            if matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation) =>
        {
            let message = error.to_string();
            let first = message.lines().next().unwrap_or_default();
            Err(refused(first.trim_start_matches("error: ").to_owned()))
        }
        _ => Ok(Some(word)),
    }
}

fn read(path: &Path) -> Result<String, SettingError> {
    let text = fs::read(path).and_then(text_file::text);
    text.map_err(|source| SettingError::File { path: path.to_owned(), source })
}

fn parse_toml(text: &str, path: &Path) -> Result<toml::Table, SettingError> {
    text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let (line, why) = (1 + before.matches('\n').count(), error.message().to_owned());
        SettingError::Syntax { path: path.to_owned(), line, why }
    })
}

/// Converts a value to the text that a flag would have; `None` for types that no flag accepts.
fn text(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(is_so) => Some(is_so.to_string()),
        toml::Value::Array(all) => {
            let all: Option<Vec<_>> = all.iter().map(text).collect();
            all.map(|all| all.join(","))
        }
        toml::Value::Float(_) | toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use tempfile::TempDir;

    use super::*;
    use crate::cli::{Cli, environment};
    use crate::util::error_chain::ErrorChain;

    fn merged(line: &str, variables: &[(&str, &str)]) -> Result<(String, Vec<String>), String> {
        let line = line.split(' ').map(OsString::from).collect();
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let merged = merge(&Cli::command(), line, environment::read(variables));
        let MergedSettings { line, ignored, .. } = merged.map_err(|error| error.to_string())?;
        let line: Vec<_> = line.iter().map(|word| word.to_string_lossy()).collect();
        Ok((line.join(" "), ignored.into_iter().map(|variable| variable.name).collect()))
    }

    fn alone(line: &str) -> (String, Vec<String>) {
        (line.to_owned(), Vec::new())
    }

    #[test]
    fn flag_overrides_environment_and_environment_overrides_file() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("etcd.toml");
        let text = "client-port = 1\npeer-port = 2\nname = \"three\"\nverbose = true\n\
                    join = [\"a:1\", \"b:2\"]\n";
        fs::write(&path, text).unwrap();
        let line = format!("etcd -vc 9 --config {}", path.display());
        let variables = [("ETCD_CLIENT_PORT", "8"), ("ETCD_PEER_PORT", "7"), ("HOME", "/")];
        let all = format!("{line} --peer-port=7 --join=a:1,b:2 --name=three");
        assert_eq!(merged(&line, &variables), Ok(alone(&all)));
        let variables = [("ETCD_CONFIG", path.to_str().unwrap()), ("ETCD_VERBOSE", "0")];
        let (line, _) = merged("etcd", &variables).unwrap();
        assert!(line.ends_with("--join=a:1,b:2 --name=three --peer-port=2"), "{line}");
    }

    /// A setting of etcd that this program gets must leave the tables of those that it lacks.
    #[test]
    fn no_flag_is_unmapped() {
        for name in Cli::command().get_arguments().filter_map(Arg::get_long) {
            assert!(!Unmapped::default().take(name, name, "1".as_ref()), "{name}");
        }
    }

    #[test]
    fn variables_of_others_are_ignored() {
        let variables = [
            ("ETCD_PORT", "tcp://10.0.0.1:4001"),
            ("ETCD_CLIENT_PORT", "tcp://10.0.0.1:4001"),
            ("ETCD_SERVICE_HOST", "10.0.0.1"),
            ("ETCD_NAME", "/web/etcd"),
            ("ETCD_PEER_PORT", ""),
        ];
        let ignored = ["ETCD_CLIENT_PORT", "ETCD_NAME", "ETCD_PORT", "ETCD_SERVICE_HOST"];
        let ignored = ignored.map(str::to_owned).into();
        assert_eq!(merged("etcd", &variables), Ok(("etcd".to_owned(), ignored)));
    }

    /// Editors on Windows save such files.
    #[test]
    fn file_may_have_a_byte_order_mark_and_other_newlines() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("etcd.toml");
        let line = format!("etcd --config={}", path.display());
        let text = "# caf\u{e9}\nname = \"one\"\nclient-port = 1";
        let expected = format!("{line} --client-port=1 --name=one");
        for text in [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
            fs::write(&path, text).unwrap();
            assert_eq!(merged(&line, &[]), Ok(alone(&expected)));
        }
        let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&path, [&b"\xff\xfe"[..], &utf16].concat()).unwrap();
        let refused = merge(&Cli::command(), vec!["etcd".into(), line[5..].into()], Vec::new());
        let message = ErrorChain(&refused.unwrap_err()).to_string();
        let expected = "the file is UTF-16; save it as UTF-8";
        assert_eq!(message, format!("cannot read {}: {expected}", path.display()));
    }

    #[test]
    fn error_names_the_variable_or_file() {
        let message = merged("etcd", &[("ETCD_CLIENT_PORT", "many")]).unwrap_err();
        assert!(message.starts_with("ETCD_CLIENT_PORT: invalid value 'many' for"), "{message}");
        let message = merged("etcd", &[("ETCD_NAME", "a/b")]).unwrap_err();
        assert!(message.starts_with("ETCD_NAME: invalid value 'a/b' for"), "{message}");
        let message = merged("etcd", &[("ETCD_VERBOSE", "much")]);
        assert_eq!(message, Err("ETCD_VERBOSE: expected true or false".to_owned()));
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("etcd.toml");
        let line = format!("etcd --config={}", path.display());
        for (text, wrong) in [
            ("colour = 1", "unknown flag colour; see etcd --help"),
            ("config = \"x\"", "unknown flag config; see etcd --help"),
            (
                "peer-port = 1.5",
                "peer-port: expected a string, a whole number, true or false, or a list",
            ),
        ] {
            fs::write(&path, text).unwrap();
            assert_eq!(merged(&line, &[]), Err(format!("{}: {wrong}", path.display())));
        }
    }
}
