//! Backfill: fetches the history before this machine's first checkpoint from another machine, in
//! the background.
//!
//! Until it is here, old watches read it through another machine (`other_machines`).

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{BackfillError, MemberRole, NodeId, RaftIndex};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::Instant;

use super::handle::Past;
use super::serve::Oldest;
use crate::peers::{
    CallError, Conversation, Part, PeerRefusal, Peers, ProgressTimeout, Request, Response,
    split_entries,
};
use crate::storage::backfill::{BackfillSource, FillHistory};
use crate::storage::disk_space::DiskSpace;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;
use crate::util::rate_limit::RateLimit;

/// The interval at which missing history is looked for.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long the other machine may be silent during a transfer.
const SILENCE: Duration = Duration::from_secs(30);

/// How long to wait for a machine that does not respond, and may have older history than the
/// others. Meanwhile nothing is sealed, and the log's segments accumulate. If no other machine has
/// any of the missing history, the wait lasts until the disk is nearly full.
const WAIT_TIMEOUT: Duration = Duration::from_mins(10);

/// How long the disk may be nearly full before backfill is abandoned, which releases the space of
/// what has arrived.
const SHORTAGE: Duration = Duration::from_mins(1);

/// How long to wait before the first log line about silent machines.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Why a backfill was interrupted.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Backfill(#[from] BackfillError),
    #[error("received history cannot be read: {0}")]
    Unreadable(String),
    #[error("the machine has not applied the missing entries")]
    Behind,
}

/// The state of waiting for other machines.
#[derive(Debug, Default)]
struct BackfillWait {
    since: Option<Instant>,
    log_limit: RateLimit,
    /// Since when the disk is nearly full.
    short_since: Option<Instant>,
}

impl BackfillWait {
    /// Returns whether to wait for these machines, and logs that from time to time.
    fn keeps_waiting(&mut self, silent: &[Arc<str>]) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);
        if !silent.is_empty() && since.elapsed() > WARN_AFTER && self.log_limit.is_due() {
            let names = silent.join(", ");
            tracing::warn!("waiting for old history from unreachable or lagging machines: {names}");
        }
        !silent.is_empty() && since.elapsed() < WAIT_TIMEOUT
    }
}

/// Abandons the missing history for good.
async fn give_up(mut filler: Box<dyn FillHistory>, why: &str) -> Result<(), FetchError> {
    tracing::warn!("giving up on history before the checkpoint: {why}");
    Ok(blocking(move || filler.give_up()).await?)
}

impl Past {
    /// Fetches missing history whenever there is any.
    pub(super) async fn backfill(self, fill: BackfillSource) {
        let mut shutdown = self.shutdown.clone();
        let mut waiting = BackfillWait::default();
        loop {
            let next = tokio::time::sleep_until(self.consensus.next_beat(INTERVAL));
            if !shutdown.allows(next).await {
                return;
            }
            if self.log.missing().is_none() {
                waiting = BackfillWait::default();
                continue;
            }
            let make = Arc::clone(&fill.0);
            let Some(filler) = blocking(move || make()).await else {
                waiting = BackfillWait::default();
                continue;
            };
            match self.fetch_missing(filler, &mut waiting).await {
                Ok(()) => {}
                Err(error) => tracing::debug!("cannot fetch history: {}", ErrorChain(&error)),
            }
        }
    }

    /// Fetches missing history from the machine that has the oldest.
    async fn fetch_missing(
        &self,
        filler: Box<dyn FillHistory>,
        waiting: &mut BackfillWait,
    ) -> Result<(), FetchError> {
        if self.disk.is_low() {
            let since = *waiting.short_since.get_or_insert_with(Instant::now);
            if since.elapsed() < SHORTAGE {
                return Ok(());
            }
            return give_up(filler, "not enough disk space").await;
        }
        waiting.short_since = None;
        if !self.may_fetch_entries() {
            return Ok(());
        }
        let (from, upto) = filler.missing_range();
        let (known, silent) = self.find_sources(from, upto).await;
        let furthest = known.into_iter().min_by_key(|(_, oldest)| oldest.entry);
        // If no responding machine has it, a silent one may.
        match furthest.filter(|(_, oldest)| oldest.entry <= upto) {
            Some((_, oldest)) if oldest.entry > from && waiting.keeps_waiting(&silent) => Ok(()),
            Some((node, oldest)) => {
                fetch(&self.others.peers, &self.disk, node, oldest, filler).await
            }
            None if !silent.is_empty() => {
                waiting.keeps_waiting(&silent);
                Ok(())
            }
            None => give_up(filler, "no machine keeps it").await,
        }
    }

    /// Asks all other machines at once for their oldest entry, until one has all the missing
    /// entries. Returns those that can serve history, and the voters that may do so later.
    async fn find_sources(
        &self,
        from: RaftIndex,
        upto: RaftIndex,
    ) -> (Vec<(NodeId, Oldest)>, Vec<Arc<str>>) {
        let (peers, machines) = (&self.others.peers, self.published.machines());
        let others = machines.iter().filter(|machine| machine.node != self.others.me);
        let mut responses: FuturesUnordered<_> = others
            .map(|machine| async move { (machine, probe(peers, machine.node, upto).await) })
            .collect();
        let (mut known, mut silent) = (Vec::new(), Vec::new());
        while let Some((machine, response)) = responses.next().await {
            match response {
                Ok(oldest) if oldest.entry <= from => {
                    return (vec![(machine.node, oldest)], silent);
                }
                Ok(oldest) => known.push((machine.node, oldest)),
                Err(FetchError::Call(CallError::Refused {
                    refusal: PeerRefusal::NoHistory,
                    ..
                })) => {}
                // Nothing waits for a machine without a vote.
                Err(_) if machines.role(machine.node) != MemberRole::Voter => {}
                Err(_) => silent.push(Arc::clone(&machine.name)),
            }
        }
        (known, silent)
    }
}

/// Returns the oldest entry of a machine.
///
/// # Errors
///
/// If it has not applied the entry `upto`: it may be cut off from the leader, and never do so.
async fn probe(peers: &Peers, node: NodeId, upto: RaftIndex) -> Result<Oldest, FetchError> {
    let request = Request::Entries { from: upto, upto };
    let (mut conversation, oldest) = ask_entries(peers, node, &request).await?;
    let has_last = matches!(conversation.next().await?, Part::Piece(entry) if !entry.is_empty());
    if has_last || oldest.entry > upto { Ok(oldest) } else { Err(FetchError::Behind) }
}

/// Requests entries from a machine. Returns its oldest one, and the conversation in which the
/// requested ones follow.
async fn ask_entries(
    peers: &Peers,
    node: NodeId,
    request: &Request,
) -> Result<(Conversation, Oldest), FetchError> {
    let mut conversation = peers.open_stream(node, request, SILENCE).await?;
    let oldest = match conversation.next().await? {
        Part::Piece(oldest) => oldest,
        Part::Response(response) => return Err(conversation.unexpected(&response).into()),
    };
    let oldest = serde_json::from_slice(&oldest);
    let oldest = oldest.map_err(|error| FetchError::Unreadable(error.to_string()))?;
    Ok((conversation, oldest))
}

/// Fetches the missing entries that a machine has, while there is disk space for them.
async fn fetch(
    peers: &Peers,
    disk: &DiskSpace,
    node: NodeId,
    oldest: Oldest,
    mut filler: Box<dyn FillHistory>,
) -> Result<(), FetchError> {
    let begin = move || filler.skip_to(oldest.entry, oldest.before).map(|()| filler);
    let mut filler = blocking(begin).await?;
    let (from, upto) = filler.missing_range();
    let (mut conversation, _) = ask_entries(peers, node, &Request::Entries { from, upto }).await?;
    let (mut is_whole, mut timeout) = (false, ProgressTimeout::begin(SILENCE));
    loop {
        if disk.is_low() {
            return Ok(());
        }
        let next = timeout.wait(conversation.next()).await;
        match next.map_err(|_| conversation.timed_out())?? {
            Part::Piece(piece) => {
                let entries = split_entries(&piece).map_err(FetchError::Unreadable)?;
                let has_entries = !entries.is_empty();
                let entries: Vec<_> = entries.into_iter().map(<[u8]>::to_vec).collect();
                let filling = move || {
                    let mut is_last = false;
                    for entry in entries {
                        is_last = filler.push(entry)?;
                    }
                    Ok::<_, BackfillError>((filler, is_last))
                };
                (filler, is_whole) = blocking(filling).await?;
                if has_entries {
                    timeout.renew();
                }
            }
            Part::Response(Response::Done) if is_whole => {
                tracing::info!("fetched the history before the checkpoint");
                return Ok(());
            }
            // The other machine has not applied all of it. The next attempt continues after the
            // sealed entries.
            Part::Response(Response::Done) => return Ok(()),
            Part::Response(other) => return Err(conversation.unexpected(&other).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Index, LogId, LogStorage as _, Wal, WalOptions, Write};
    use tempfile::TempDir;

    use super::*;
    use crate::peers::testing::{Respond, peers_with};
    use crate::peers::{Incoming, encode_entries};
    use crate::util::timeout;

    const WHOLE: Oldest = Oldest { entry: RaftIndex(0), before: Index(0) };

    /// A machine that claims to have all entries, and then sends only empty pieces.
    #[derive(Clone, Copy, Debug)]
    struct Busy;

    impl Respond for Busy {
        async fn respond(
            &self,
            _request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            incoming.send_piece(&serde_json::to_vec(&WHOLE).unwrap()).await.unwrap();
            incoming.busy(std::future::pending()).await
        }
    }

    /// A machine that has all history, but has applied none of the requested entries.
    #[derive(Clone, Copy, Debug)]
    struct Lagging;

    impl Respond for Lagging {
        async fn respond(
            &self,
            _request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            incoming.send_piece(&serde_json::to_vec(&WHOLE).unwrap()).await.unwrap();
            incoming.send_piece(&encode_entries(&[])).await.unwrap();
            Ok(Response::Done)
        }
    }

    /// It could respond faster than all others, again and again.
    #[tokio::test]
    async fn lagging_machine_is_no_source() {
        timeout::begin();
        let probed = probe(&peers_with(Lagging), NodeId(2), RaftIndex(5)).await;
        assert!(matches!(probed, Err(FetchError::Behind)), "{probed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn transfer_without_entries_times_out() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let (segments, archive) = (dir.path().join("wal"), dir.path().join("archive"));
        let options = WalOptions::new(segments, archive, NodeId(1), Arc::new(drop));
        let (wal, _) = Wal::open(&options).unwrap();
        let upto = LogId { index: RaftIndex(5), ..LogId::default() };
        wal.write_and_wait(Write::Install { upto, index: Index(5) }, Duration::MAX).unwrap();
        let (peers, filler) = (peers_with(Busy), Box::new(wal.backfill().unwrap()));
        let begun = Instant::now();
        let fetched = fetch(&peers, &DiskSpace::default(), NodeId(2), WHOLE, filler).await;
        assert!(matches!(fetched, Err(FetchError::Call(_))), "{fetched:?}");
        assert_eq!(begun.elapsed().as_secs(), SILENCE.as_secs());
    }
}
