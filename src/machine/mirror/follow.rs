//! Turns the events of a watch into commands: one for each revision, and as many in a batch as have arrived.
//!
//! A revision may delete millions of keys. Such deletions are staged as they arrive, and its command makes them
//! all at once.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::mem::take;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::printable::Printable;
use etcd_cluster::peers::Response;
use etcd_cluster::reads_and_writes::WriteError;
use etcd_log::{
    AuthenticatedCommand, Command, GapCause, Index, KeyPath, MirrorStep, MirroredChange,
    RestoreChange, Revision, Stage, UserName,
};
use etcd_projections::{KeyTree, Mirror};
use futures_util::FutureExt as _;

use super::changes::{self, Amount};
use super::halt::Halt;
use super::session::Session;
use crate::etcd_client::{Event, Watch, WatchItem};

/// The revision whose events are arriving.
#[derive(Default)]
struct Incomplete {
    revision: Revision,
    changes: Vec<MirroredChange>,
    amount: Amount,
    /// The deletions after those changes.
    deletions: Vec<KeyPath>,
    deleted: Amount,
    /// The last command with staged deletions.
    staged: Option<Index>,
}

impl Incomplete {
    fn add(&mut self, change: MirroredChange) {
        if let MirroredChange::Delete(key) = &change {
            self.deleted.add(&change);
            return self.deletions.push(key.clone());
        }
        self.keep_deletions();
        self.amount.add(&change);
        self.changes.push(change);
    }

    /// Puts the last deletions into the command itself.
    fn keep_deletions(&mut self) {
        self.amount.absorb(&take(&mut self.deleted));
        self.changes.extend(self.deletions.drain(..).map(MirroredChange::Delete));
    }
}

struct Follower<'s> {
    session: &'s Session<'s>,
    /// The last revision whose events have all arrived.
    complete: Revision,
    incomplete: Option<Incomplete>,
    /// The commands of the revisions up to that, which are not proposed yet.
    waiting: Vec<Command>,
    amount: Amount,
}

impl Session<'_> {
    /// Records the changes of a watch. If that begins with a revision that is recorded already, it is `repeated`.
    pub(super) async fn follow(
        &self,
        mut watch: Watch,
        repeated: Option<Revision>,
    ) -> Result<Infallible, Halt> {
        let complete = self.recorder.read(KeyTree::revision);
        tracing::info!("mirroring {} from {complete} on", self.member.endpoint.url);
        let (waiting, amount) = Default::default();
        let mut follower = Follower { session: self, complete, incomplete: None, waiting, amount };
        let mut first = match repeated {
            Some(revision) => self.check_repeated(&mut watch, revision).await?,
            None => None,
        };
        loop {
            let arrived = first.take().map(Ok).or_else(|| self.next(&mut watch).now_or_never());
            if arrived.is_none() || follower.has_enough() {
                follower.propose_waiting().await?;
            }
            let item = if let Some(item) = arrived { item } else { self.next(&mut watch).await };
            if let Err(halt) = follower.take(item).await {
                // What has arrived before is valid, unless it is of another history too.
                if !matches!(halt, Halt::Diverged(_)) {
                    follower.propose_waiting().await?;
                }
                return Err(halt);
            }
        }
    }

    /// Compares the events of the last recorded revision with the keys. A source that was restored keeps its ids,
    /// and may have passed that revision again. Returns the item after those events, if it was read.
    async fn check_repeated(
        &self,
        watch: &mut Watch,
        revision: Revision,
    ) -> Result<Option<WatchItem>, Halt> {
        self.recorder.note_resumed().await;
        // Only the last change of a key counts.
        let mut differing = BTreeSet::new();
        let mut has_begun = false;
        let next = loop {
            match self.next(watch).await? {
                WatchItem::Event(Event { is_deletion, record })
                    if record.modified == revision.0 =>
                {
                    let (now, found) =
                        self.recorder.read(|it| (it.revision(), changes::find(it, &record.key)));
                    if now != revision {
                        return Err(Halt::Overtaken);
                    }
                    has_begun = true;
                    if found
                        .map_or(is_deletion, |it| !is_deletion && changes::is_equal(&it, &record))
                    {
                        differing.remove(&record.key);
                    } else {
                        differing.insert(record.key);
                    }
                }
                // The first response only confirms the watch. A compaction may have removed the events.
                WatchItem::End if !has_begun => {}
                WatchItem::End => break None,
                other => break Some(other),
            }
        };
        let Some(key) = differing.pop_first() else { return Ok(next) };
        let key = Printable(String::from_utf8_lossy(&key));
        Err(Halt::Diverged(format!("at {revision}, etcd has another change of {key}")))
    }
}

impl Follower<'_> {
    /// Returns whether the waiting revisions fill a batch, or the next one needs a batch of its own.
    fn has_enough(&self) -> bool {
        self.amount.is_enough() || self.incomplete.as_ref().is_some_and(|it| it.amount.is_enough())
    }

    async fn take(&mut self, item: Result<WatchItem, Halt>) -> Result<(), Halt> {
        let event = match item? {
            WatchItem::Event(event) => event,
            WatchItem::End => return self.complete(),
            WatchItem::Compacted => return Err(Halt::Gap(GapCause::Compacted)),
        };
        let revision = Revision(event.record.modified);
        if self.incomplete.as_ref().is_none_or(|it| it.revision != revision) {
            self.complete()?;
            if revision != self.complete.next() {
                return Err(Halt::Gap(GapCause::Skipped));
            }
        }
        let incomplete =
            self.incomplete.get_or_insert_with(|| Incomplete { revision, ..Incomplete::default() });
        incomplete.add(changes::of_event(&event)?);
        if incomplete.amount.bytes() > Command::MAX_BYTES {
            return Err(too_large(&incomplete.changes));
        }
        if incomplete.deleted.is_enough() {
            self.stage().await?;
        }
        Ok(())
    }

    /// Makes the command of the revision whose events have arrived.
    fn complete(&mut self) -> Result<(), Halt> {
        let Some(mut last) = self.incomplete.take() else { return Ok(()) };
        last.keep_deletions();
        let Incomplete { revision, changes, staged, amount, .. } = last;
        let command = Command::Mirror(MirrorStep::Revision { revision, changes, staged });
        match self.session.recorder.admit(&command) {
            Ok(()) => {}
            Err(WriteError::TooLarge | WriteError::TooManyDeletions) => {
                return Err(too_large(changes_of(&command)));
            }
            Err(error) => return Err(error.into()),
        }
        self.complete = revision;
        self.amount.absorb(&amount);
        self.waiting.push(command);
        Ok(())
    }

    /// Stages the last deletions of the incomplete revision.
    async fn stage(&mut self) -> Result<(), Halt> {
        // They may use what is staged now.
        self.propose_waiting().await?;
        let Some(incomplete) = &mut self.incomplete else { return Ok(()) };
        incomplete.deleted = Amount::default();
        incomplete.changes.push(MirroredChange::Staged(incomplete.deletions.len()));
        let changes = incomplete.deletions.drain(..).map(RestoreChange::Delete).collect();
        let stage = Stage { key: Some(Mirror::key()), after: incomplete.staged, changes };
        let by_root = AuthenticatedCommand {
            user: UserName::root(),
            command: Box::new(Command::Stage(stage)),
        };
        let commit = self.session.recorder.commit(Command::By(by_root)).await?;
        incomplete.staged = Some(commit.position.index);
        commit.result.as_ref().map(drop).map_err(|_| Halt::Gap(GapCause::Unsupported))
    }

    /// Proposes the complete revisions in one batch.
    async fn propose_waiting(&mut self) -> Result<(), Halt> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let (session, recorder) = (self.session, self.session.recorder);
        let commands = take(&mut self.waiting);
        self.amount = Amount::default();
        recorder.mark_if_late_in(Duration::ZERO).await?;
        let response =
            recorder.proposer.propose_group(commands.clone()).await.map_err(WriteError::from)?;
        lock(&session.unasked).add(commands.iter().flat_map(changes_of), recorder);
        let reached = recorder.read(KeyTree::revision);
        if reached == self.complete {
            return Ok(());
        }
        if matches!(response, Response::OverDataLimit { .. }) {
            return Err(WriteError::DataLimit.into());
        }
        // A group has no results. So the first refused command is proposed once more, for its reason.
        let refused = commands.into_iter().find_map(|command| match command {
            Command::Mirror(step @ MirrorStep::Revision { revision, .. }) => {
                (revision == reached.next()).then_some(step)
            }
            _ => None,
        });
        Err(match recorder.propose(refused.ok_or(Halt::Overtaken)?).await {
            Err(Halt::Diverged(why)) => Halt::Diverged(format!("at {}, {why}", reached.next())),
            result => result.err().unwrap_or(Halt::Overtaken),
        })
    }
}

fn changes_of(command: &Command) -> &[MirroredChange] {
    if let Command::Mirror(step) = command { step.changes() } else { &[] }
}

/// Returns what to do about a revision that is too large. A listing can spread several changes over commands.
fn too_large(all: &[MirroredChange]) -> Halt {
    let alone = changes::too_large(all).filter(|_| all.len() == 1);
    alone.map_or(Halt::Gap(GapCause::Unsupported), Halt::Unsupported)
}
