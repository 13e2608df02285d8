//! The arguments of `etcd undo`: those of `etcd revert`, and a few more.

use std::error::Error;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Arg, Args, Command};
use etcd_log::Revision;

use super::keys::run;
use super::revert::{Prepared, RevertArgs, check_names};
use super::trust_args::CONNECTION;
use super::values::parse_wait;
use super::write_args::MIRROR;
use crate::node::{Basis, Hazard, KeySelection, PlanId, Undo, Undone};
use crate::tools::keys::{Consent, UndoCommand};
use crate::util::key_pattern::KeyPattern;

/// Examples, and the exit statuses.
pub(super) const HELP: &str = "\
Put keys back as they were an hour ago, or undo only some changes:
  etcd undo /app --at -1h
  etcd undo --command 81..85
  etcd undo --by bob --from 02:00

On a mirror, write to its etcd. --lost returns the writes lost in a restore:
  etcd undo /app --at -10m --write-to http://10.0.0.1:2379
  etcd undo --lost --write-to http://10.0.0.1:2379

It shows its plan, and asks. It leaves a key alone if writing it may do harm,
and never overwrites one that has changed since the plan.

Exit status: 4 if a key never existed; 5 if the plan is outdated, or keys were
left alone or did not stay; 6 if no machine responds.";

#[derive(Debug, Args)]
#[command(override_usage = "etcd undo [OPTIONS] <--at|--command|--from|--lost> [KEY]...")]
pub(super) struct UndoArgs {
    /// Do not ask
    #[arg(short = 'y', long, conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    revert: RevertArgs,
    /// On a mirror, return the writes that its
    /// etcd has lost in the last restore, or in
    /// the gap after this revision
    #[arg(long, group = "changes", conflicts_with_all = ["to", "by", "if_index"])]
    #[arg(value_name = "rev:N", num_args = 0..=1, require_equals = true, value_parser = parse_lost)]
    #[arg(default_missing_value = "last", verbatim_doc_comment)]
    lost: Option<Undone>,
    /// Leave out the keys that match, and those
    /// below them. Can be repeated
    #[arg(long, value_name = "PATTERN", verbatim_doc_comment)]
    skip: Vec<KeyPattern>,
    /// Also write the keys with these hazards,
    /// which the plan names
    #[arg(long, value_name = "HAZARD,...", value_delimiter = ',', verbatim_doc_comment)]
    include: Vec<Hazard>,
    /// Apply exactly the plan of this dry run,
    /// and do not ask
    #[arg(long, value_name = "ID", verbatim_doc_comment)]
    plan: Option<PlanId>,
    /// Wait this long before reading the keys
    /// again
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_wait)]
    #[arg(verbatim_doc_comment)]
    settle: Duration,
}

impl UndoArgs {
    pub(super) fn run(self) -> Result<(), Box<dyn Error>> {
        let consent = if self.revert.dry_run {
            Consent::DryRun
        } else if self.yes || self.plan.is_some() {
            Consent::Given
        } else {
            Consent::Ask
        };
        let Prepared { names, mut query, shown, mut client, write_to } =
            self.revert.prepare(self.lost)?;
        for pattern in self.skip {
            skip(&mut query.keys, pattern)?;
        }
        let basis = self.plan.map_or(Basis::Fresh, Basis::Exactly);
        let line = || std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        let command = UndoCommand {
            query: query.into_undo(Undo { included: self.include.into_iter().collect(), basis }),
            shown,
            write_to,
            consent,
            settle: self.settle,
            connection: words_of(&[CONNECTION, MIRROR], line()),
            connection_to_etcd: words_of(&[MIRROR], line()),
        };
        run(async |out| {
            check_names(&mut client, &names, &command.query).await?;
            Box::pin(command.run(&mut client, out)).await
        })
    }
}

fn parse_lost(text: &str) -> Result<Undone, &'static str> {
    match text.strip_prefix("rev:").unwrap_or(text).parse() {
        Ok(revision) => Ok(Undone::Lost(Some(Revision(revision)))),
        Err(_) if text == "last" => Ok(Undone::Lost(None)),
        Err(_) => Err("expected the revision before a gap (rev:376), as in etcd mirror status"),
    }
}

/// Adds a pattern of `--skip`. Like a key, it may lack its first slash, or end with one.
fn skip(keys: &mut KeySelection, written: KeyPattern) -> Result<(), clap::Error> {
    let text = written.to_string();
    let without_end = text.trim_end_matches('/');
    let as_path = format!("/{}", without_end.trim_start_matches('/'));
    let mut forms = vec![written];
    forms.extend([without_end, &as_path].into_iter().flat_map(str::parse));
    forms.dedup();
    let roots = keys.roots();
    forms.retain(|form| roots.iter().any(|it| it.covers(form.root()) || form.root().covers(it)));
    if forms.is_empty() {
        let why = format!("--skip {text} is outside the selected keys; write the whole key\n");
        return Err(clap::Error::raw(ErrorKind::InvalidValue, why));
    }
    keys.skipped.extend(forms);
    Ok(())
}

/// Returns the words of a command line for the flags under some headings of the help, without passwords.
fn words_of(headings: &[&str], line: impl Iterator<Item = String>) -> Vec<String> {
    let command = UndoArgs::augment_args(Command::new("undo"));
    let connects = |arg: &&Arg| arg.get_help_heading().is_some_and(|it| headings.contains(&it));
    let mut line = line.take_while(|word| word != "--");
    let mut words = Vec::new();
    while let Some(word) = line.next() {
        let word = word.strip_prefix("-y").map_or_else(|| word.clone(), |rest| format!("-{rest}"));
        let (flag, joined) = split_flag(&word);
        let Some(arg) = command.get_arguments().filter(connects).find(|arg| is_named(arg, flag))
        else {
            continue;
        };
        words.push(flag.to_owned());
        if arg.get_action().takes_values() {
            let mut value = joined.map(str::to_owned).or_else(|| line.next()).unwrap_or_default();
            if let Some(password) = value.find(':').filter(|_| flag.ends_with("-user")) {
                value.truncate(password);
            }
            words.push(value);
        }
    }
    words
}

/// Splits `--name=value` or `-nvalue`.
fn split_flag(word: &str) -> (&str, Option<&str>) {
    if word.starts_with("--") {
        return word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
    }
    match word.split_at_checked(2) {
        Some((_, "")) | None => (word, None),
        Some((flag, value)) => (flag, Some(value.strip_prefix('=').unwrap_or(value))),
    }
}

fn is_named(arg: &Arg, flag: &str) -> bool {
    // As in etcdctl.
    let flag = if flag == "--key" { "--key-file" } else { flag };
    let mut longs = arg.get_all_aliases().into_iter().flatten().chain(arg.get_long());
    longs.any(|long| flag.strip_prefix("--") == Some(long))
        || arg.get_short().is_some_and(|short| flag == format!("-{short}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn way_back_keeps_the_connection_and_no_password() {
        let line = "etcd undo /a -yua:1 --at -1h --user=bob:secret --in-parts --write-user eve:secret -- -d";
        let words = words_of(&[CONNECTION, MIRROR], line.split(' ').map(String::from));
        assert_eq!(words.join(" "), "-u a:1 --user bob --in-parts --write-user eve");
    }
}
