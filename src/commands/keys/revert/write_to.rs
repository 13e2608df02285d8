//! `etcd revert --write-to`: a mirror plans the revert, and this command writes it to the mirror's source.
//!
//! ```text
//! connect ─▶ plan ─▶ is it the source? ─▶ one transaction ─▶ wait for the mirror
//!                                           └─ too large ─▶ parts, if permitted
//! ```

use std::io::Write;

use etcd_follow::{Client, Lines};
use etcd_log::ClusterId;
use etcd_machine::etcd_client::Connection;
use etcd_machine::operations::{RevertQuery, SourceState};
use serde_json::json;

use super::destination::Destination;
use super::request::{Mode, send};
use super::spool::Spool;
use super::writer::Writer;
use super::{
    LeftAlone, count_permanent, keys, show_preview, warn_of_empty_selection, warn_of_hazards,
    warn_of_permanent_keys,
};
use crate::keys::error::KeyError;
use crate::keys::write::Report;
use crate::log::{DiffQuery, write_json_lines};

/// Where and how a revert is written.
#[derive(Debug)]
pub(crate) struct WriteTo {
    /// The etcd, and the credentials for it.
    pub(crate) connection: Connection,
    /// Whether it may take several transactions.
    pub(crate) in_parts: bool,
    /// The cluster that has replaced the source, as the user says.
    pub cluster: Option<ClusterId>,
}

impl WriteTo {
    /// Checks the destination, and prints what a revert would change there.
    ///
    /// # Errors
    ///
    /// If the mirror cannot plan it, or the destination is not its source.
    pub(crate) async fn preview(
        &self,
        client: &mut Client,
        query: &RevertQuery,
        shown: &DiffQuery,
        out: &mut dyn Write,
    ) -> Result<(), KeyError> {
        let Planned { lines, permanent, .. } = self.plan(client, query).await?;
        show_preview((lines, permanent), query, shown, out).await
    }

    /// Undoes changes in the source of a mirror.
    ///
    /// # Errors
    ///
    /// As [`Self::preview`], or if not all keys are reverted. The error says how many are.
    pub(crate) async fn revert(
        &self,
        client: &mut Client,
        query: &RevertQuery,
        (report, out): (Report, &mut dyn Write),
    ) -> Result<(), KeyError> {
        let Planned { destination, source, lines, permanent } = self.plan(client, query).await?;
        let mut spool = Spool::of(lines).await?;
        let total = spool.changes;
        if source.diverged && total == 0 {
            let why = "the mirror has recorded no change to undo; to get lost writes back, use etcd undo --lost";
            return Err(KeyError::Refused(why.to_owned()));
        }
        let mut writer = Writer::new(destination, &source, query, total);
        let result = writer.write(&mut spool, client, query).await;
        let Writer { changed, transactions, .. } = writer;
        if changed > 0 {
            warn_of_permanent_keys(permanent);
        }
        result?;
        let left = spool.conflicts;
        while let Some(line) = spool.next_line()? {
            if report == Report::Json {
                write_json_lines(out, &line)?;
            } else {
                writeln!(out, "{}", serde_json::from_slice::<LeftAlone>(&line)?)?;
            }
        }
        let revision = writer.last_revision().unwrap_or(source.revision.0);
        if report == Report::Json {
            let line = json!({
                "action": "RESTORE", "changed": changed, "revision": revision,
                "transactions": transactions, "permanent": permanent,
            });
            writeln!(out, "{line}")?;
        } else if report == Report::Text {
            writeln!(out, "reverted {}, revision {revision}", keys(changed))?;
        }
        out.flush()?;
        if left > 0 {
            return Err(KeyError::Conflicts { left, reverted: changed });
        }
        if total == 0 {
            warn_of_empty_selection(query);
        }
        Ok(())
    }

    /// Connects, requests the plan, and checks that it is one for this etcd.
    async fn plan(&self, client: &mut Client, query: &RevertQuery) -> Result<Planned, KeyError> {
        let destination = self.connect().await?;
        let response = send(client, query, Mode::ForSource).await?;
        let url = response.url.clone();
        let permanent = count_permanent(&response);
        warn_of_hazards(&response);
        let mut lines = response.into_lines();
        let source: SourceState = serde_json::from_slice(&lines.next().await?.unwrap_or_default())?;
        self.check(&destination, &source, client, &url).await?;
        if source.diverged {
            tracing::warn!(
                "the mirror has diverged: it undoes only changes that it has recorded, in keys that still have their last recorded value"
            );
        }
        Ok(Planned { destination, source, lines, permanent })
    }
}

/// A plan whose changes are still to be read, and the etcd that it is for.
struct Planned {
    destination: Destination,
    source: SourceState,
    lines: Lines,
    /// The number of keys that lose their lease.
    permanent: usize,
}
