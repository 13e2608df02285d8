//! Serving events to a machine that does not store them.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::{LONG_BYTES, busy};
use etcd_cluster::peers::{HistoryRequest, Incoming, PeerRefusal, Response};
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::reads_and_writes::is_confirmed;
use etcd_log::EventNumber;
use etcd_projections::TreeEvent;
use tokio::time::Instant;

use super::first_index::FirstIndex;
use super::handle::Past;
use super::old_events::{EventSource, Wanted};

/// The interval of the progress signals while no event is found.
const SIGN_OF_LIFE: Duration = Duration::from_secs(5);

impl Past {
    /// Sends the events that a watch on another machine needs, up to one that the other machine
    /// has.
    pub(crate) async fn serve_events(
        &self,
        incoming: &mut Incoming<'_>,
        request: HistoryRequest,
    ) -> Result<Response, PeerRefusal> {
        let HistoryRequest { prefix, number, index, upto } = request;
        if !self.has_confirmed(upto).await {
            return Err(PeerRefusal::NotReady);
        }
        let mut cursor = number.map_or(Cursor::Index(index), Cursor::Number);
        let mut source =
            EventSource::new(self.clone(), prefix, FirstIndex::Applied(index), Wanted::Events);
        let mut sent_at = Instant::now();
        loop {
            // The throttle may delay it.
            let Some(part) = incoming.busy(source.next_stored(cursor)).await else {
                let oldest = self.oldest_if_gone(cursor);
                return Err(oldest.map_or(PeerRefusal::NoHistory, |oldest| {
                    PeerRefusal::NoLongerKept { oldest }
                }));
            };
            let is_match = |event: &&Arc<TreeEvent>| event.index >= index && event.number <= upto;
            for event in part.events.iter().filter(is_match) {
                let text = busy(event.size() > LONG_BYTES, || serde_json::to_vec(&**event));
                let text = text.expect("an event is plain data");
                incoming.send_piece(&text).await.map_err(|_| PeerRefusal::NotReady)?;
                sent_at = Instant::now();
            }
            if part.reached.event >= upto {
                return Ok(Response::History { reached: upto });
            }
            // Matching events may be rare, and the other machine needs a sign that this one is
            // working.
            if sent_at.elapsed() >= SIGN_OF_LIFE {
                incoming.send_piece(&[]).await.map_err(|_| PeerRefusal::NotReady)?;
                sent_at = Instant::now();
            }
            cursor = Cursor::Number(part.reached.event.next());
        }
    }

    /// Returns whether this machine's history is confirmed up to an event. Its first state may have
    /// been wrong without its knowledge, but then a majority has a different state.
    async fn has_confirmed(&self, upto: EventNumber) -> bool {
        let here = {
            let now = self.published.now();
            if now.state.checked().is_some_and(|checked| checked.event >= upto) {
                return true;
            }
            now.applied.and_then(|id| now.state.check_after(id.index))
        };
        let Some(here) = here.filter(|here| here.event >= upto) else { return false };
        is_confirmed(&self.consensus, &self.others.peers, here).await
    }
}
