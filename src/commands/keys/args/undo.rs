//! The arguments of `etcd undo`. Those that select its changes are in `undo_selection`.

use std::error::Error;
use std::ffi::OsString;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, Command};
use etcd_base::util::key_pattern::KeyPattern;
use etcd_log::Revision;
use etcd_machine::operations::{Basis, Hazard, KeySelection, PlanId, Undone};

use super::run;
use super::undo_selection::{Prepared, UndoSelectionArgs, check_names};
use super::write_args::MIRROR;
use crate::etcdctl::with_key_alias;
use crate::flags::scanner::Scanner;
use crate::flags::trust_args::CONNECTION;
use crate::flags::values::parse_wait;
use crate::keys::{Consent, UndoCommand};

/// Examples, and the exit statuses.
pub(crate) const HELP: &str = "\
Put keys back as they were an hour ago, or undo only some changes:
  etcd undo /app --at -1h
  etcd undo --command 81..85
  etcd undo --by bob --from 02:00

On a mirror, write to its etcd. --lost returns the writes lost in a restore:
  etcd undo /app --at -10m --write-to http://10.0.0.1:2379
  etcd undo --lost --write-to http://10.0.0.1:2379

It shows its plan, and asks. It leaves a key alone if writing it may do harm,
and never overwrites one that has changed since the plan. In a script,
add --yes, and --settle 0ms if it should not wait.

Exit status: 4 if a key never existed; 5 if the plan is outdated, or keys were
left alone or did not stay; 6 if no machine responds.";

#[derive(Debug, Args)]
#[command(override_usage = "etcd undo [OPTIONS] <--at|--command|--from|--lost> [KEY]...")]
pub(crate) struct UndoArgs {
    /// Do not ask
    #[arg(short = 'y', long, conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    selection: UndoSelectionArgs,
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
    pub(crate) fn run(self) -> Result<(), Box<dyn Error>> {
        let consent = if self.selection.dry_run {
            Consent::DryRun
        } else if self.yes || self.plan.is_some() {
            Consent::Given
        } else {
            Consent::Ask
        };
        let Prepared { names, mut query, shown, mut client, write_to } =
            self.selection.prepare(self.lost)?;
        for pattern in self.skip {
            skip(&mut query.keys, pattern)?;
        }
        query.undo.included.extend(self.include);
        let basis = self.plan.map_or(Basis::Fresh, Basis::Exactly);
        let line: Vec<_> = std::env::args_os().collect();
        let command = UndoCommand {
            query: query.based_on(basis),
            shown,
            write_to,
            consent,
            settle: self.settle,
            connection: words_of(&[CONNECTION, MIRROR], &line),
            connection_to_etcd: words_of(&[MIRROR], &line),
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
fn words_of(headings: &[&str], line: &[OsString]) -> Vec<String> {
    let command = with_key_alias(UndoArgs::augment_args(Command::new("undo")));
    let mut words = Vec::new();
    for argument in Scanner::new(&command, line) {
        for flag in argument.flags() {
            if !flag.definition.get_help_heading().is_some_and(|it| headings.contains(&it)) {
                continue;
            }
            words.push(flag.written.clone());
            let Some(value) = flag.value else { continue };
            let mut value = value.to_string_lossy().into_owned();
            if let Some(password) = value.find(':').filter(|_| flag.written.ends_with("-user")) {
                value.truncate(password);
            }
            words.push(value);
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn way_back_keeps_the_connection_and_no_password() {
        let line = "etcd undo /a -yua:1 --at -1h --user=bob:secret --in-parts --write-user eve:secret -- -d";
        let line: Vec<_> = line.split(' ').map(OsString::from).collect();
        let words = words_of(&[CONNECTION, MIRROR], &line);
        assert_eq!(words.join(" "), "-u a:1 --user bob --in-parts --write-user eve");
    }

    #[test]
    fn way_back_keeps_the_flags_of_etcdctl_before_the_command() {
        let line = "etcd --cacert c --key=k --etcdctl-env undo --lost --cert d";
        let line: Vec<_> = line.split(' ').map(OsString::from).collect();
        let words = words_of(&[CONNECTION], &line);
        assert_eq!(words.join(" "), "--cacert c --key k --etcdctl-env --cert d");
    }
}
