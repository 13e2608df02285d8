//! `etcd undo`: what the user has seen is what happens.
//!
//! ```text
//! plan ─▶ show ─▶ ask ─▶ apply that plan ─▶ say how to undo it ─▶ wait ─▶ read the keys again
//!           ▲              │ outdated: nothing is written
//!           └─ plan without the keys that have changed
//! ```
//!
//! It does not ask if the write would be refused, for lack of permission or for its size. With `--yes`, the write
//! itself shows that.

use std::io::Write;
use std::time::Duration;

use etcd_base::util::printable::Printable;
use etcd_follow::Client;
use etcd_log::Index;
use etcd_machine::etcd_client::Endpoint;
use etcd_machine::operations::{Basis, HazardCounts, UndoQuery};
use etcd_server::api::v1::PlanHead;
use serde_json::json;

use super::destination::{Destination, WriteTo};
use super::dialogue::{Dialogue, ask, confirm};
use super::request::{Mode, lacks_destination, not_a_mirror, send};
use super::spool::Spool;
use super::stayed::{OverwrittenKey, overwritten_keys_in_etcd, overwritten_keys_in_store};
use super::writer::{Writer, rehearse};
use super::{UndoOutcome, hazards_of, keys};
use crate::keys::error::KeyError;
use crate::log::DiffQuery;

/// The arguments of an undo.
#[derive(Debug)]
pub(crate) struct UndoCommand {
    /// What to undo.
    pub query: UndoQuery,
    /// How the plan is shown.
    pub shown: DiffQuery,
    /// The etcd of a mirror.
    pub(crate) write_to: Option<WriteTo>,
    /// Whether the plan is applied.
    pub(crate) consent: Consent,
    /// The time after which the keys are read again.
    pub(crate) settle: Duration,
    /// The words with which another command reaches the same machines, and the same etcd.
    pub(crate) connection: Vec<String>,
    /// Those of them that concern the etcd.
    pub(crate) connection_to_etcd: Vec<String>,
}

/// Whether a plan is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// It is only shown.
    DryRun,
    /// The user is asked.
    Ask,
    /// Without a question.
    Given,
}

pub(super) struct Plan {
    pub(super) head: PlanHead,
    pub(super) lines: Spool,
    pub(super) hazards: HazardCounts,
    destination: Option<Destination>,
}

impl Plan {
    /// Returns the reason for which the store expects to refuse the changes.
    fn refusal(&self) -> Option<String> {
        let text = self.head.refusal.as_ref().filter(|_| self.lines.changes > 0)?;
        Some(Printable(text).to_string())
    }

    /// Fails if the changes would be refused, by this store or by the etcd of a mirror.
    async fn check_writable(&mut self) -> Result<(), KeyError> {
        if let Some(why) = self.refusal() {
            return Err(KeyError::Refused(why));
        }
        match (&self.destination, &self.head.source) {
            (Some(destination), Some(source)) => {
                Box::pin(rehearse(destination, source, &mut self.lines)).await
            }
            _ => Ok(()),
        }
    }
}

/// Where a plan was applied.
enum Applied {
    Store(Index),
    Etcd(Endpoint),
}

impl UndoCommand {
    /// Plans an undo, and applies it.
    ///
    /// # Errors
    ///
    /// If the plan is declined or outdated, or if keys are left alone or do not stay.
    pub(crate) async fn run(
        &self,
        client: &mut Client,
        out: &mut dyn Write,
    ) -> Result<(), KeyError> {
        let out = &mut Dialogue { command: self, out };
        let mut query = self.query.clone();
        loop {
            let outdated = match self.attempt(client, &query, out).await {
                Err(KeyError::Outdated(id)) => id,
                result => return result,
            };
            out.text(
                "that plan no longer fits; this one leaves alone any key that has changed since:",
            );
            query = self.query_with(Basis::Within(outdated));
            if self.consent != Consent::Ask {
                let _only_advice = out.show(&mut self.plan(client, &query).await?, Some("use"));
                return Err(KeyError::Outdated(outdated));
            }
        }
    }

    async fn attempt(
        &self,
        client: &mut Client,
        query: &UndoQuery,
        out: &mut Dialogue<'_>,
    ) -> Result<(), KeyError> {
        let mut plan = self.plan(client, query).await?;
        if self.consent == Consent::DryRun {
            if let Some(why) = plan.refusal() {
                tracing::warn!("this plan would be refused: {why}");
            }
            let lacks_url = plan.head.source.is_some() && self.write_to.is_none();
            let url = if lacks_url { " --write-to URL" } else { "" };
            return out.show(&mut plan, Some(&format!("replace --dry-run with{url}")));
        }
        match out.show(&mut plan, None) {
            // A closed pipe must not count as success.
            Err(KeyError::Output(error)) => return Err(KeyError::PlanNotShown(error)),
            shown => shown?,
        }

        let left = plan.lines.conflicts;
        let mut overwritten = 0;
        if plan.lines.changes > 0 {
            let applied = self.apply(client, &mut plan, out).await?;
            self.let_settle(&plan, out).await;
            overwritten = self.read_again(client, &applied, &mut plan.lines, out).await?;
        } else {
            out.json(&json!({"action": "UNDO", "changed": 0, "undo": []}));
        }
        if left + overwritten > 0 {
            Err(KeyError::PartlyUndone { left, overwritten })
        } else {
            Ok(())
        }
    }

    async fn plan(&self, client: &mut Client, query: &UndoQuery) -> Result<Plan, KeyError> {
        let destination = match &self.write_to {
            Some(write_to) => Some(write_to.connect().await?),
            None => None,
        };
        let response = send(client, query, Mode::Preview).await?;
        let url = response.url.clone();
        let hazards = hazards_of(&response);
        let mut lines = response.into_lines();
        let head: PlanHead = serde_json::from_slice(&lines.next().await?.unwrap_or_default())?;
        let lines = Spool::of(lines).await?;
        match (self.write_to.as_ref().zip(destination.as_ref()), &head.source) {
            (Some((write_to, member)), Some(source)) => {
                member.check_compared(source).await?;
                write_to.check(member, source, client, &url).await?;
            }
            (Some(_), None) => return Err(not_a_mirror(&url, "--write-to")),
            (None, Some(_)) if self.consent != Consent::DryRun => {
                return Err(lacks_destination(client).await);
            }
            (None, _) => {}
        }
        Ok(Plan { head, lines, hazards, destination })
    }

    fn query_with(&self, basis: Basis) -> UndoQuery {
        let mut query = self.query.clone();
        query.undo.basis = basis;
        query
    }

    async fn apply(
        &self,
        client: &mut Client,
        plan: &mut Plan,
        out: &mut Dialogue<'_>,
    ) -> Result<Applied, KeyError> {
        let query = self.query_with(Basis::Exactly(plan.head.plan));
        if self.consent == Consent::Ask {
            plan.check_writable().await?;
            confirm(plan).await?;
            // etcd checks the keys, but only the mirror can check the hazards again.
            if plan.destination.is_some() {
                *plan = self.plan(client, &query).await?;
            }
        }
        if let Some((destination, source)) = plan.destination.take().zip(plan.head.source.as_ref())
        {
            let mut writer = Writer::new(destination, source, &query, plan.lines.changes);
            let written = writer.write(&mut plan.lines, client, &query).await;
            self.report_revisions(&writer, plan, out);
            return written.map(|()| Applied::Etcd(writer.endpoint));
        }

        let response = send(client, &query, Mode::Apply).await?;
        let UndoOutcome { index, changed } = serde_json::from_slice(&response.body)?;
        let back = Self::way_back(&format!("etcd undo --command {index}"), plan, &self.connection);
        out.json(&json!({"action": "UNDO", "changed": changed, "index": index, "undo": [back]}));
        out.text(&format!("undid {} in command {index}", keys(changed)));
        out.text(&format!("to undo this: {back}"));
        Ok(Applied::Store(Index(index)))
    }

    /// Reports what was written to etcd, which may be a part of the plan.
    fn report_revisions(&self, writer: &Writer, plan: &Plan, out: &mut Dialogue<'_>) {
        let Some((first, last)) = writer.revisions.first().zip(writer.last_revision()) else {
            return;
        };
        let selections = writer.revisions.iter().rev().map(|range| {
            format!(
                "etcd undo --from rev:{} --to rev:{} {}",
                range.start(),
                range.end(),
                self.same_keys()
            )
        });
        let (connection, place) = if writer.is_diverged {
            (&self.connection_to_etcd, ", run on a mirror that follows this etcd")
        } else {
            (&self.connection, "")
        };
        let back: Vec<_> =
            selections.map(|command| Self::way_back(&command, plan, connection)).collect();

        let changed = writer.changed;
        out.json(&json!({
            "action": "UNDO", "changed": changed, "revision": last,
            "transactions": writer.transactions, "undo": back,
        }));
        out.text(&format!("undid {} in revision {last}", keys(changed)));
        out.text(&format!("to undo this{place}: {}", back.join("; ")));
        if writer.is_diverged {
            out.text(&format!(
                "without one, etcdctl get --rev {} has the replaced values until the next compaction",
                first.start().saturating_sub(1)
            ));
        }
    }

    /// Gives programs the time to write the keys again. Those that the user has stopped must run first.
    async fn let_settle(&self, plan: &Plan, out: &mut Dialogue<'_>) {
        for step in &plan.head.after {
            out.text(&format!("now {step}"));
        }
        if self.consent == Consent::Ask && !plan.head.after.is_empty() {
            ask("Then press Enter, to check that the keys have stayed. ".to_owned()).await;
        }
        tokio::time::sleep(self.settle).await;
    }

    /// Reports the keys that did not stay, and returns their number.
    async fn read_again(
        &self,
        client: &mut Client,
        applied: &Applied,
        plan: &mut Spool,
        out: &mut Dialogue<'_>,
    ) -> Result<usize, KeyError> {
        let overwritten_keys = match applied {
            Applied::Store(index) => {
                overwritten_keys_in_store(client, self.query.keys.scope(), *index, plan).await
            }
            Applied::Etcd(endpoint) => overwritten_keys_in_etcd(endpoint, plan).await,
        };
        let overwritten_keys = overwritten_keys.inspect_err(|_| {
            tracing::warn!("the keys are written, but it is unknown whether they have stayed");
        })?;
        for OverwrittenKey { key, how } in &overwritten_keys {
            out.json(&json!({"key": key.escaped(), "afterwards": how}));
            out.text(&format!("! {key} did not stay: it was {how} again"));
        }
        Ok(overwritten_keys.len())
    }
}
