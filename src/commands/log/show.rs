//! `etcd log show`: prints the commands of a log with their results.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::Write;
use std::net::IpAddr;

use etcd_base::util::clock::Clock;
use etcd_base::util::point_in_time::PointInTime;
use etcd_base::util::scope::Scope;
use etcd_log::{Batch, Command, KeyPath, LogId, LogTime, NodeId, Payload, UserName};
use etcd_machine::command_text::{Action, CommandText, EventText, key_of_command};
use etcd_projections::{Commit, Position, Refusal, Success, TreeChange, TreeEvent};
use etcd_storage::events::{Origin, Record};
use serde::Serialize;

use super::ToolError;
use super::log_path::LogPath;
use super::proposers::Proposers;
use super::source::OpenedLog;
use super::span::{Span, report_last};
use super::style::OutputStyle;
use super::text::ResultText;
use super::walk::{AppliedEntry, Walk};
use crate::shared::printable_json::write_json;

/// The arguments of `show`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// The start of the range.
    pub from: Option<PointInTime>,
    /// The end of the range. An index includes the expiries that follow its command.
    pub to: Option<PointInTime>,
    /// Show only these keys.
    pub(crate) scope: Option<Scope>,
    /// Show only these actions; all, if the list is empty.
    pub actions: Vec<Action>,
    /// Show only the commands of this user.
    pub by: Option<UserName>,
    /// Show only the entries that this machine proposed, by name or ID.
    pub machine: Option<String>,
    /// Whether to print JSON lines instead of text.
    pub json: bool,
    /// The style of text.
    pub style: OutputStyle,
}

impl Selection {
    fn matches(
        &self,
        key: Option<&KeyPath>,
        action: Option<Action>,
        by: Option<&UserName>,
    ) -> bool {
        let has_key = |scope: &Scope| key.is_some_and(|key| scope.covers(key));
        let is_of = |action| self.actions.contains(&action);
        self.by.as_ref().is_none_or(|requested| Some(requested) == by)
            && self.scope.as_ref().is_none_or(has_key)
            && (self.actions.is_empty() || action.is_some_and(is_of))
    }

    /// Returns the selection with durations before now, and not before the end of the log.
    fn relative_to_now(&self) -> Self {
        let now = Clock::default().now();
        let fixed = |point: PointInTime| point.time(now).map_or(point, PointInTime::Time);
        Self { from: self.from.map(fixed), to: self.to.map(fixed), ..self.clone() }
    }

    /// Returns whether to show entries without commands too.
    fn shows_all(&self) -> bool {
        let is_narrowed =
            [self.from.is_some(), self.to.is_some(), self.scope.is_some(), self.by.is_some()];
        !is_narrowed.contains(&true)
            && self.actions.is_empty()
            && self.machine.is_none()
            && !self.json
    }
}

/// Prints the commands of a log with their results.
///
/// # Errors
///
/// If the log cannot be read, if it does not contain the points in time in their order, if a
/// proposer is selected but not recorded in the log, or if the output cannot be written.
pub(crate) fn show(
    from: &LogPath,
    selection: &Selection,
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    let source = OpenedLog::open(from)?;
    let is_live = source.is_live();
    let selection = &if is_live { selection.relative_to_now() } else { selection.clone() };
    let span = span(&source, selection)?;
    if selection.machine.is_some() && source.directory().is_none() {
        return Err(ToolError::NoProposers(from.path.clone()));
    }
    let mut walk =
        span.walk(if is_live { live_walk(&source, &span)? } else { source.walk(1)? })?;
    let called = selection.machine.as_deref();
    let proposers = called.map(|_| Proposers::of(&source, walk.state())).transpose()?;
    while let Some(step) = walk.next()? {
        walk.check_user(selection.by.as_ref())?;
        let node = step.id.map(|id| id.node);
        let is_called = |proposers: &Proposers| proposers.is(node, called.unwrap_or_default());
        if proposers.as_ref().is_none_or(is_called) {
            show_step(&step, (selection, &span), out)?;
        }
    }
    walk.check_end()?;
    // The commands that begin and end a gap may not be selected.
    walk.warn_of_gaps();
    Ok(())
}

/// Starts the replay of a running machine's log, shortly before the span.
fn live_walk(source: &OpenedLog, span: &Span) -> Result<Walk, ToolError> {
    span.from.map_or_else(|| source.walk(1), |from| source.walk_before(from))
}

/// Returns the span to show. If the log ends before the requested last command, shows it to its
/// end, with a warning.
fn span(source: &OpenedLog, selection: &Selection) -> Result<Span, ToolError> {
    match Span::of(source, selection.from, selection.to) {
        Err(ToolError::NotReached { point: point @ PointInTime::Index(_), newest }) => {
            report_last(point, newest);
            Span::of(source, selection.from, None)
        }
        found => found,
    }
}

fn show_step(
    step: &AppliedEntry,
    (selection, span): (&Selection, &Span),
    out: &mut dyn Write,
) -> Result<(), ToolError> {
    match (&step.payload, step.id) {
        (Payload::Batch(batch), _) => {
            for shown in commit_lines(batch, &step.commits) {
                if span.has_begun(shown.position)
                    && selection.matches(shown.key.as_ref(), shown.action, shown.by())
                {
                    shown.write(step.id, selection, out)?;
                }
            }
            Ok(())
        }
        (payload, Some(id)) if selection.shows_all() => show_other(id, payload, out),
        _ => Ok(()),
    }
}

/// A line about a commit: its command with the first change, a further change, or a tick.
pub(super) struct CommitLine<'a> {
    /// The position after it.
    pub(super) position: Position,
    /// The command, in the first line of its commit.
    pub(super) command: Option<&'a Command>,
    pub(super) result: &'a Result<Success, Refusal>,
    pub(super) event: Option<&'a TreeEvent>,
    pub(super) key: Option<KeyPath>,
    /// `None` if only time passed.
    pub(super) action: Option<Action>,
}

/// Returns the lines about the commits of a batch.
pub(super) fn commit_lines<'a>(
    batch: &'a Batch,
    commits: &'a [Commit],
) -> impl Iterator<Item = CommitLine<'a>> {
    let mut commands = batch.commands.iter();
    commits.iter().flat_map(move |commit| {
        let mut command = if commit.is_of_command() { commands.next() } else { None };
        let action = command.map(Action::of_command);
        // As with a transaction, no change is more its own than the others.
        let step =
            command.take_if(|it| matches!(it, Command::Mirror(_)) && !commit.changes.is_empty());
        let (position, result) = (commit.position, &commit.result);
        let head = step.map(|_| CommitLine {
            position,
            command: step,
            result,
            event: None,
            key: None,
            action,
        });
        let lines = Record::of(commit, Origin::default()).scan(
            commit.changes.iter(),
            move |changes, record| {
                let event =
                    record.change().and_then(|_| changes.next()).map(|change| &**change.event());
                let is_expiry =
                    event.is_some_and(|event| matches!(event.change, TreeChange::Expire { .. }));
                let command = command.take();
                let key =
                    command.map_or_else(|| event.map(|event| event.key.clone()), key_of_command);
                let action = if is_expiry { Some(Action::Expire) } else { action };
                Some(CommitLine { position: record.position, command, result, event, key, action })
            },
        );
        head.into_iter().chain(lines)
    })
}

impl CommitLine<'_> {
    /// Returns the user who sent the command.
    fn by(&self) -> Option<&UserName> {
        self.command.map_or_else(|| self.event?.by.as_ref(), |command| command.authored().0)
    }

    fn write(
        &self,
        id: Option<LogId>,
        selection: &Selection,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        if selection.json {
            return Ok(write_json(out, &EntryLine::new(id, self))?);
        }
        self.write_text(selection.style, out)
    }

    /// Writes the result as text; nothing, if only time passed.
    pub(super) fn write_text(
        &self,
        style: OutputStyle,
        out: &mut dyn Write,
    ) -> Result<(), ToolError> {
        let Position { index, time, .. } = self.position;
        let result_text = ResultText(self.result, self.event);
        if let Some(command) = self.command {
            let text = format_args!("{}{result_text}", CommandText(command));
            style.line(out, Some(index), time, &text)?;
        } else if let Some(event) = self.event {
            style.line(out, None, time, &format_args!("{}{result_text}", EventText(event)))?;
        }
        Ok(())
    }
}

fn show_other(id: LogId, payload: &Payload, out: &mut dyn Write) -> Result<(), ToolError> {
    match payload {
        Payload::Membership(membership) => {
            let names = |voters: &BTreeSet<NodeId>| {
                voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            };
            // While the membership changes, there are two sets of voters.
            let voters: Vec<_> = membership.voters.iter().map(names).collect();
            writeln!(
                out,
                "{:>8}  term {}, entry {}: voters {}",
                "-",
                id.term.0,
                id.index.0,
                voters.join(" to ")
            )?;
        }
        Payload::Blank | Payload::Batch(_) => {
            writeln!(
                out,
                "{:>8}  term {}, entry {}: leader {}",
                "-", id.term.0, id.index.0, id.node
            )?;
        }
    }
    Ok(())
}

/// A JSON line. An exported log lacks the Raft index, the term and the proposer.
#[derive(Serialize)]
struct EntryLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    raft: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<NodeId>,
    index: u64,
    time: LogTime,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<Cow<'a, Command>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<&'a TreeEvent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    /// The address of the client, if the command has no user.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<IpAddr>,
}

impl<'a> EntryLine<'a> {
    fn new(id: Option<LogId>, line: &CommitLine<'a>) -> Self {
        let CommitLine { position, command, result, event, .. } = *line;
        let refused = result.as_ref().err().map(Refusal::to_string);
        let Position { index, time, .. } = position;
        let (raft, term) = (id.map(|id| id.index.0), id.map(|id| id.term.0));
        let node = id.map(|id| id.node);
        let client = command.and_then(Command::address);
        let command = if client.is_some() { command.map(|it| it.authored().1) } else { command };
        // Password hashes must not appear in the output.
        let command = command.map(|command| match command.without_secrets() {
            Some(command) => Cow::Owned(command),
            None => Cow::Borrowed(command),
        });
        Self { raft, term, node, index: index.0, time, command, event, refused, client }
    }
}
