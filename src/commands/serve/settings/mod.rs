//! The settings of a machine, from all their sources to one command line.
//!
//! ```text
//! --name one (`line`) ─────────────┐                          ┌─▶ followed: a flag on the line
//! name: one, in etcd's YAML file ──┼─▶ name, value, source ───┼─▶ ignored, with one line in the log
//! ETCD_NAME=one (`environment`) ───┤        (`table`)         └─▶ refused
//! name = "one", in the TOML file ──┘
//! ```
//!
//! The topmost source wins, and within a source the last setting. An unknown name in the TOML file is an error. In the
//! environment it may belong to another program, and in the YAML file etcd ignores it, too.
//!
//! A mirror ignores the variables that etcd has: it often starts in the environment of the etcd that it follows.

mod files;
mod line;
mod table;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use etcd_base::util::go_syntax;
use itertools::Itertools as _;

use super::etcd_settings::{is_of_etcd, parse_switch};
use crate::flags::environment::{self, Variable};
use crate::flags::home_dir;
use crate::flags::scanner::long_flag;
use table::{Fate, Kind, Rule, rule};

/// A setting that is invalid or refused, with its place and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SettingError(pub(crate) String);

/// A command line, completed with the settings of other sources.
#[derive(Debug, Default)]
pub(crate) struct MergedSettings {
    /// It lacks the settings that have an error.
    pub line: Vec<OsString>,
    pub warnings: Vec<String>,
    pub errors: Vec<SettingError>,
    /// The data directories of the sources that have lost.
    pub(crate) overridden_dirs: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SettingSource {
    /// One of this program's own flags, which is on the merged line already.
    Own,
    Line,
    Yaml,
    Variable,
    Toml,
}

struct Setting {
    source: SettingSource,
    name: String,
    rule: Option<Rule>,
    /// `None` if it has a type that no flag accepts.
    value: Option<OsString>,
    /// Its name for messages, as the user wrote it.
    place: String,
}

impl Setting {
    fn new(source: SettingSource, name: &str, value: impl Into<OsString>, place: &str) -> Self {
        let rule = rule(name);
        let name = rule.map_or(name, |it| it.name).to_owned();
        Self { source, name, rule, value: Some(value.into()), place: place.to_owned() }
    }

    /// Returns whether it is empty, which etcd takes for its default.
    fn is_unset(&self) -> bool {
        let may_be_empty = self.source == SettingSource::Yaml
            || self.rule.is_some_and(|it| it.kind != Kind::Place);
        may_be_empty && self.value.as_ref().is_some_and(|it| it.is_empty())
    }

    /// Returns the value in the notation of this program's flags; `None` if it asks for the default.
    fn converted(&self, value: &OsStr) -> Option<OsString> {
        let text = value.to_string_lossy();
        let converted = match self.rule.map(|it| it.kind) {
            Some(Kind::Number) => go_syntax::integer(&text).map(|it| it.to_string()),
            Some(Kind::Duration) => go_syntax::duration(&text)
                .map(|it| format!("{}ms", it.as_nanos().div_ceil(1_000_000))),
            Some(Kind::Secret) => Some("true".to_owned()),
            _ => None,
        };
        (converted.as_deref() != Some("0ms"))
            .then(|| converted.map_or_else(|| value.to_owned(), Into::into))
    }
}

/// Returns whether a command line runs a subcommand, not a machine.
pub(crate) fn is_tool(command: &Command, line: &[OsString]) -> bool {
    line.get(1).is_some_and(|word| word == "help" || command.find_subcommand(word).is_some())
}

/// Adds the settings of the environment and of the configuration files to a machine's command line.
pub(crate) fn merge(
    command: &Command,
    line: &[OsString],
    variables: Vec<Variable>,
) -> MergedSettings {
    let mut merged = MergedSettings::default();
    let of_line = line::read(command, line, &mut merged);
    // No container link has the name of one of etcd's flags.
    let is_setting = |it: &Variable| match flag(command, &it.flag) {
        Some(flag) => is_of_etcd(flag) || !it.is_link(),
        None => rule(&it.flag).is_some_and(|it| it.fate != Fate::Followed),
    };
    let variables = variables.into_iter().filter(|it| it.flag_of_tools().is_none());
    let (variables, of_others): (Vec<_>, Vec<_>) = variables.partition(is_setting);
    let variables = variables
        .into_iter()
        .map(|it| Setting::new(SettingSource::Variable, &it.flag, it.value, &it.name));
    let mut variables: Vec<_> = variables.collect();
    let toml = read_file("config", files::read_toml, [&of_line, &variables], &mut merged);
    let mut own = of_line.iter().chain(&variables).chain(toml.iter().flatten());
    if own.any(|it| it.name == "mirror") {
        merged.warnings.extend(drop_variables_of_etcd(&mut variables));
    }
    let yaml = read_file("config-file", files::read_yaml, [&of_line, &variables], &mut merged);
    if yaml.iter().flatten().any(|it| it.name == "mirror") {
        // It would have the ports and the directory of etcd.
        let why = "mirror cannot be set in --config-file; use --mirror, or --config";
        merged.errors.push(SettingError(why.to_owned()));
    }
    let mut all = Merger { command, merged, applied: Vec::new(), ignored: Vec::new() };
    for source in [Some(of_line), yaml, Some(variables), toml].into_iter().flatten() {
        all.add_all(&source);
    }
    let Merger { mut merged, ignored, .. } = all;
    if !ignored.is_empty() {
        let names = ignored.iter().unique().join(", ");
        merged
            .warnings
            .push(format!("ignoring settings of etcd 3 that have no meaning here: {names}"));
    }
    merged.warnings.extend(environment::warnings(&of_others));
    merged
}

/// Reads the file that a flag names, in the first source that has it.
fn read_file(
    flag: &str,
    read: fn(&Path) -> Result<Vec<Setting>, SettingError>,
    sources: [&Vec<Setting>; 2],
    merged: &mut MergedSettings,
) -> Option<Vec<Setting>> {
    let named = sources.into_iter().find_map(|all| {
        all.iter().rfind(|it| it.name == flag)?.value.clone().filter(|it| !it.is_empty())
    })?;
    // A path that cannot be resolved is reported when the line is parsed.
    let path = home_dir::resolve(named.into()).ok()?;
    read(&path).map_err(|error| merged.errors.push(error)).ok()
}

/// Removes the variables that etcd has, too. Returns a warning with their names.
fn drop_variables_of_etcd(variables: &mut Vec<Setting>) -> Option<String> {
    let of_etcd = variables.iter().filter(|it| it.rule.is_some());
    let names = of_etcd.map(|it| &it.place).join(", ");
    variables.retain(|it| it.rule.is_none());
    (!names.is_empty()).then(|| {
        format!(
            "a mirror ignores the environment variables of etcd: {names}; use flags or --config instead"
        )
    })
}

struct Merger<'c> {
    command: &'c Command,
    merged: MergedSettings,
    /// The flags that are set, each with its source and value.
    applied: Vec<(&'c Arg, SettingSource, OsString)>,
    /// The places of ignored settings. Their values may be secret.
    ignored: Vec<String>,
}

impl<'c> Merger<'c> {
    fn add_all(&mut self, settings: &[Setting]) {
        for (at, setting) in settings.iter().enumerate() {
            let is_file = matches!(&*setting.name, "config" | "config-file")
                && matches!(setting.source, SettingSource::Yaml | SettingSource::Toml);
            let flag = flag(self.command, &setting.name).filter(|_| !is_file);
            let is_added_up = setting.source == SettingSource::Line
                && flag.is_some_and(|it| matches!(it.get_action(), ArgAction::Append));
            let is_replaced = settings[at + 1..]
                .iter()
                .any(|it| (it.source, &it.name) == (setting.source, &setting.name));
            if is_replaced && !is_added_up && setting.source != SettingSource::Own {
                self.merged
                    .warnings
                    .push(format!("{} is given again; the last one applies", setting.place));
            } else if !setting.is_unset()
                && let Err(why) = self.add(setting, flag)
            {
                self.merged.errors.push(SettingError(format!("{}: {why}", setting.place)));
            }
        }
    }

    fn add(&mut self, setting: &Setting, flag: Option<&'c Arg>) -> Result<(), String> {
        let is_switch =
            setting.rule.is_some_and(|it| it.kind == Kind::Switch || it.name == "proxy");
        let is_off = is_switch
            && setting
                .value
                .as_ref()
                .is_some_and(|it| parse_switch(&it.to_string_lossy()) == Ok(false));
        match (flag, setting.rule.map(|it| it.fate), setting.source) {
            (Some(flag), ..) => return self.follow(setting, flag),
            (_, Some(Fate::Refused(_)), _) if is_off => {}
            (_, Some(Fate::Refused(remedy)), _) => return Err(format!("not supported ({remedy})")),
            (_, Some(Fate::Ignored), _) | (_, _, SettingSource::Yaml) => {
                self.ignored.push(setting.place.clone());
            }
            (_, _, SettingSource::Toml) => {
                return Err("unknown flag; see etcd --help-all".to_owned());
            }
            // clap adds the flags for the help and the version itself.
            (_, _, SettingSource::Line) if !is_off => {
                self.merged.line.push(format!("--{}", setting.name).into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Sets a flag, unless an earlier source has done that.
    fn follow(&mut self, setting: &Setting, flag: &'c Arg) -> Result<(), String> {
        let value = setting
            .value
            .as_deref()
            .ok_or("expected a string, a whole number, true or false, or a list")?;
        let Some(value) = setting.converted(value) else { return Ok(()) };
        let earlier = self.applied.iter().find(|(it, ..)| it.get_id() == flag.get_id());
        match (setting.source, earlier) {
            (SettingSource::Own, _) => {}
            (SettingSource::Line, _) | (_, None) => match written(self.command, flag, &value)? {
                Some(word) => self.merged.line.push(word),
                None if setting.source == SettingSource::Line => return Ok(()),
                None => {}
            },
            // etcd would ignore the flag. A short one wins, as do a switch and one with another name.
            (SettingSource::Yaml, Some((_, SettingSource::Own | SettingSource::Line, given)))
                if !given.is_empty()
                    && *given != value
                    && flag.get_action().takes_values()
                    && flag.get_long() == Some(&setting.name) =>
            {
                return Err(format!("differs from --{}; remove one of them", setting.name));
            }
            _ if setting.name == "data-dir" => {
                self.merged.overridden_dirs.push(value.clone().into());
            }
            _ => {}
        }
        self.applied.push((flag, setting.source, value));
        Ok(())
    }
}

/// Returns the flag that has a long name, or that of etcd as an alias.
fn flag<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    long_flag(command, rule(name).map_or(name, |it| it.name))
}

/// Converts a setting to a command-line argument; `None` for a switch that is off.
fn written(command: &Command, flag: &Arg, value: &OsStr) -> Result<Option<OsString>, String> {
    let mut word = OsString::from(format!("--{}", flag.get_long().unwrap_or_default()));
    if !flag.get_action().takes_values() {
        return Ok(parse_switch(&value.to_string_lossy())?.then_some(word));
    }
    word.extend([OsStr::new("="), value]);
    // The flag is parsed alone, to report an invalid value with its source. Other flags may be missing.
    match command.clone().try_get_matches_from([OsStr::new("etcd"), &word]) {
        Err(error)
            if matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation) =>
        {
            let message = error.to_string();
            let lines =
                message.trim_start_matches("error: ").lines().take_while(|it| !it.is_empty());
            Err(lines.map(str::trim).join(" "))
        }
        _ => Ok(Some(word)),
    }
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;
    use crate::serve::etcd_settings::EtcdArgs;

    #[test]
    fn table_follows_each_flag_of_etcd() {
        assert!(table::rules().map(|it| it.name).all_unique());
        let command = EtcdArgs::augment_args(Command::new("etcd"));
        for name in command.get_arguments().filter_map(Arg::get_long) {
            assert_eq!(rule(name).map(|it| it.fate), Some(Fate::Followed), "{name}");
        }
    }
}
