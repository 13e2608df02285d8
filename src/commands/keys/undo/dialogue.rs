//! What an undo prints, and asks.

use std::io::{self, Write};

use etcd_base::util::blocking::blocking;
use etcd_base::util::key_pattern::KeyPattern;
use etcd_base::util::printable::Printable;
use serde_json::json;

use super::command::{Plan, UndoCommand};
use super::{keys, show_line};
use crate::certificates::shell_word;
use crate::keys::error::KeyError;
use crate::shared::printable_json::write_json;

/// The output of an undo. Only a plan must get through: once keys are written, a closed pipe must not hide the
/// exit status.
pub(super) struct Dialogue<'d> {
    pub(super) command: &'d UndoCommand,
    pub(super) out: &'d mut dyn Write,
}

impl Dialogue<'_> {
    /// Shows a plan. `how_to_apply` precedes its id, if this command does not apply it.
    pub(super) fn show(
        &mut self,
        plan: &mut Plan,
        how_to_apply: Option<&str>,
    ) -> Result<(), KeyError> {
        let Plan { head, lines, hazards, .. } = plan;
        self.json(&json!(head));
        for step in &head.before {
            self.text(&format!("first, {step}"));
        }
        if let Some(revision) = head.lost_after {
            self.text(&format!(
                "etcd was restored after {revision}; if it was restored before that too, also use --lost=rev:N for that gap"
            ));
        }
        while let Some(line) = lines.next_line()? {
            show_line(&line, &self.command.shown, self.out)?;
        }
        lines.rewind()?;
        for (hazard, count) in hazards {
            self.text(&format!(
                "including {} with the hazard {hazard}: {}",
                keys(*count),
                hazard.harm()
            ));
        }
        for step in &head.after {
            self.text(&format!("afterwards, {step}"));
        }

        let counts = format!("{} to undo, {} left alone", keys(lines.changes), lines.conflicts);
        match how_to_apply.filter(|_| lines.changes > 0) {
            Some(how) => {
                self.text(&format!("{counts}; to do exactly this, {how} --plan {}", head.plan));
            }
            None if lines.changes + lines.conflicts > 0 => self.text(&counts),
            None => self.text("nothing to undo: no change matches, or all are undone already"),
        }
        Ok(self.out.flush()?)
    }

    /// Prints a line, unless the output is JSON.
    pub(super) fn text(&mut self, line: &str) {
        if !self.command.shown.json {
            let _may_be_closed = writeln!(self.out, "{}", Printable(line)).and(self.out.flush());
        }
    }

    /// Prints a line, if it is.
    pub(super) fn json(&mut self, line: &serde_json::Value) {
        if self.command.shown.json {
            let written = write_json(self.out, line);
            let _may_be_closed = written.and_then(|()| self.out.flush());
        }
    }
}

impl UndoCommand {
    /// Completes the command that undoes the changes of a plan.
    pub(super) fn way_back(command: &str, plan: &Plan, connection: &[String]) -> String {
        let mut words = vec![command.to_owned()];
        if !plan.hazards.is_empty() {
            words.push(format!("--include {}", itertools::join(plan.hazards.keys(), ",")));
        }
        words.extend(connection.iter().map(|word| shell_word(word)));
        words.join(" ")
    }

    /// Returns the words that select the same keys. The user of a mirror may not be able to read others.
    pub(super) fn same_keys(&self) -> String {
        let keys = &self.query.keys;
        let quoted = |pattern: &KeyPattern| shell_word(&pattern.to_string());
        let mut words = Vec::new();
        if keys.subtrees.iter().all(etcd_log::KeyPath::is_clean) {
            words.extend(keys.subtrees.iter().map(|key| shell_word(key.as_str())));
            words.extend(keys.patterns.iter().map(|it| format!("--match={}", quoted(it))));
        } else {
            words.push("--all".to_owned());
        }
        words.extend(keys.skipped.iter().map(|it| format!("--skip={}", quoted(it))));
        words.join(" ")
    }
}

/// Fails unless the user agrees. It repeats the first steps, which a long plan has pushed off the screen.
pub(super) async fn confirm(plan: &Plan) -> Result<(), KeyError> {
    let steps = plan.head.before.iter().map(|step| format!("first, {}\n", Printable(step)));
    let question =
        format!("{}Undo {}? [y/N] ", itertools::join(steps, ""), keys(plan.lines.changes));
    match ask(question).await.to_lowercase().trim() {
        "y" | "yes" => Ok(()),
        _ => Err(KeyError::NotConfirmed),
    }
}

/// Asks on the standard error output. The reply is empty if none can be read.
pub(super) async fn ask(question: String) -> String {
    let reply = blocking(move || {
        let mut reply = String::new();
        io::stderr().write_all(question.as_bytes())?;
        if io::stdin().read_line(&mut reply)? == 0 {
            writeln!(io::stderr())?;
        }
        io::Result::Ok(reply)
    });
    reply.await.unwrap_or_default()
}
