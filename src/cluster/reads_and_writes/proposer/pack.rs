//! Packing: which of the waiting requests go into the next batch, or the next message to the leader.

use etcd_log::Command;
use tokio::time::Instant;

use super::growth::{Growth, Room};
use super::load::BatchSelection;
use super::queue::Queued;
use super::recipient::{GroupSender, Recipient};
use super::{BATCH_BYTES, BATCH_COMMANDS, Task};
use crate::peers::Response;
use crate::reads_and_writes::error::{Unavailable, WriteError};
use crate::reads_and_writes::large_command::BATCH_DELETIONS;

/// Commands, and those who wait for their commits.
#[derive(Default)]
pub(super) struct Packed {
    pub(super) commands: Vec<Command>,
    pub(super) waiting: Vec<Recipient>,
}

impl Packed {
    /// Adds those commands of another machine that fit.
    fn add_group(
        &mut self,
        mut commands: Vec<Command>,
        sender: GroupSender,
        mut fits: impl FnMut(&Command) -> bool,
    ) {
        let (mut refused, mut place) = (Vec::new(), 0);
        commands.retain(|command| {
            let fits = fits(command);
            refused.extend((!fits).then_some(place));
            place += 1;
            fits
        });
        if !refused.is_empty() && commands.is_empty() {
            sender.respond(Ok(Response::OverDataLimit { refused, others: None }));
        } else {
            self.waiting.push(Recipient::Group { count: commands.len(), refused, sender });
            self.commands.extend(commands);
        }
    }
}

impl Task {
    /// Packs the requests that were not cancelled, up to the limits of a batch. A leader passes the data
    /// limit, and refuses the commands that exceed it.
    pub(super) fn pack(&mut self, data_limit: Option<u64>) -> Packed {
        let ((selected, selection), term) =
            (self.select_requests(), self.context.consensus.leads_in());
        let (commands, waiting) =
            (Vec::with_capacity(selected.len()), Vec::with_capacity(selected.len()));
        let (mut packed, now) = (Packed { commands, waiting }, Instant::now());
        if let Some(last) = selected.last() {
            // A request that another worker has queued just now would have fitted, and is no sign of overload.
            let is_cut_off = selected.len() >= BATCH_COMMANDS && !self.requests.is_empty();
            let is_more = !self.waiting.is_empty() || is_cut_off;
            let own = |request: &&Queued| matches!(request, Queued::Command { .. });
            let took = u32::try_from(selected.iter().filter(own).count()).unwrap_or(u32::MAX);
            self.gauge.packed(last.arrived(), took, is_more, selection);
        }
        let in_flight = self.growth_in_flight();
        let bytes = selected.iter().map(|it| it.size().1).sum();
        let limited = data_limit.map(|limit| (limit, self.context.published.now()));
        let mut room =
            limited.as_ref().map(|(limit, now)| Room::new(&now.state, in_flight, *limit, bytes));
        let mut fits = |command: &Command| room.as_mut().is_none_or(|room| room.take(command));
        for request in selected {
            let counts = request.counts_in(term);
            match request {
                Queued::Command { queued, .. } if !counts => {
                    queued.respond(Err(Unavailable::NoLeader.into()));
                }
                Queued::Command { queued, .. } => match queued.take(now) {
                    Some(command) if fits(&command) => {
                        packed.commands.push(command);
                        packed.waiting.push(Recipient::Command(queued));
                    }
                    Some(_) => queued.respond(Err(WriteError::DataLimit)),
                    None => {}
                },
                Queued::Group { commands, sender, .. } => {
                    if sender.claim.take() {
                        packed.add_group(commands, sender, &mut fits);
                    }
                }
            }
        }
        packed
    }

    /// Notes commands that were proposed, and may still be applied.
    pub(super) fn note_in_flight(&mut self, commands: &[Command]) {
        let now = self.context.published.now();
        let growth = commands.iter().map(|command| Growth::of(&now.state, command).bytes);
        self.unsettled_growth += growth.sum::<u64>();
    }

    /// Returns what earlier batches may still add to the footprint. Usually they are applied: batches
    /// only overlap far from the limit.
    fn growth_in_flight(&mut self) -> u64 {
        let context = &self.context;
        if self.unsettled_growth > 0
            && context.published.applied() >= context.consensus.last_entry()
        {
            self.unsettled_growth = 0;
        }
        self.unsettled_growth
    }

    /// Takes the requests for one batch: as many as fit, in order, and always the first. After a
    /// large request it takes only small ones, if there are any.
    fn select_requests(&mut self) -> (Vec<Queued>, BatchSelection) {
        let only_small = self.after_large && self.waiting.iter().any(Queued::is_small);
        let (mut commands, mut bytes, mut deletions, mut is_full) = (0, 0, 0, false);
        let fits = |request: &mut Queued| {
            if is_full || (only_small && !request.is_small()) {
                return false;
            }
            let (more_commands, more_bytes) = request.size();
            let is_first = commands == 0;
            (commands, bytes) = (commands + more_commands, bytes + more_bytes);
            deletions += request.deletions();
            is_full = !is_first
                && (commands > BATCH_COMMANDS
                    || bytes > BATCH_BYTES
                    || deletions > BATCH_DELETIONS);
            !is_full
        };
        let mut selected = Vec::with_capacity(self.waiting.len());
        selected.extend(self.waiting.extract_if(.., fits));
        self.after_large = !selected.iter().all(Queued::is_small);
        let selection = match (only_small, self.after_large) {
            (true, _) => BatchSelection::SmallFirst,
            (false, true) => BatchSelection::WithLarge,
            (false, false) => BatchSelection::AllSmall,
        };
        (selected, selection)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{RaftIndex, Revision};
    use tokio::sync::oneshot;

    use super::*;
    use crate::consensus::Applied;
    use crate::peers::{LogPosition, ProposalError};
    use crate::reads_and_writes::proposer::recipient::{Claim, respond_to_all};

    /// Returns how many commands of a group are packed if only `fitting` fit, and the response to it.
    fn packed(fitting: &[u64]) -> (usize, Result<Response, ProposalError>) {
        let compact = |number| Command::Compact { revision: Revision(number) };
        let ((response, mut receiver), mut packed) = (oneshot::channel(), Packed::default());
        let fits = |command: &Command| fitting.iter().any(|number| compact(*number) == *command);
        let sender = GroupSender { response, claim: Claim::default() };
        packed.add_group((0..3).map(compact).collect(), sender, fits);
        respond_to_all(packed.waiting, Applied { entry: RaftIndex(9), receipts: Vec::new() });
        (packed.commands.len(), receiver.try_recv().unwrap())
    }

    #[test]
    fn group_is_refused_in_part() {
        let position = LogPosition { entry: RaftIndex(9), skip: 0 };
        let over = |refused, others| Ok(Response::OverDataLimit { refused, others });
        assert_eq!(packed(&[1]), (1, over(vec![0, 2], Some(position))));
        assert_eq!(packed(&[]), (0, over(vec![0, 1, 2], None)));
        assert_eq!(packed(&[0, 1, 2]), (3, Ok(Response::Applied(position))));
    }
}
