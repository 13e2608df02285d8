//! What holds after each step. It holds for any events and facts, so only a bug of the state machine can break it,
//! never a message or a file (`properties`).

use super::facts::Facts;
use super::messages::{Effect, Job, OfficeStatus};
use super::office::Office;
use super::poll::Outcome;
use super::rules::Leadership;
use super::{election, handover, unreachable_leader};

/// Checks the phases after a step, given the status before it.
pub(super) fn check_phases(state: &Leadership, before: OfficeStatus, facts: &Facts) {
    // This machine leads only with the vote that openraft reports.
    if let Some(vote) = state.office.vote() {
        assert_eq!(Some(vote), facts.elected_by, "{state:?}");
    }

    // A leader that has stepped down serves again only by resuming, or in a later term.
    if let Some(term) = before.stepped_down {
        let is_leader = matches!(state.office, Office::Leader(_));
        assert!(state.office.term() >= Some(term), "stepped down in {term:?}: {state:?}");
        assert!(!is_leader || state.office.term() > Some(term), "{term:?} not resumed: {state:?}");
    }

    // No part stays in a phase that no event would end.
    match &state.election.stage {
        election::Stage::AligningClock { poll, .. } | election::Stage::PreVoting { poll, .. } => {
            assert_eq!(poll.outcome(), Outcome::Open, "{state:?}");
        }
        other => assert!(!matches!(other, election::Stage::Won), "{state:?}"),
    }
    if let unreachable_leader::Stage::Polling(_, poll) = &state.unreachable_leader.stage {
        assert_eq!(poll.outcome(), Outcome::Open, "{state:?}");
    }
    if let Some(handover) = &state.handover
        && handover.stage == handover::Stage::Choosing
    {
        assert!(!handover.preparing.is_empty(), "{state:?}");
    }
}

/// Checks the effects of a step against the phases after it.
pub(super) fn check_effects(
    state: &Leadership,
    effects: &[Effect],
    is_question: bool,
    facts: &Facts,
) {
    let answers = effects.iter().filter(|effect| matches!(effect, Effect::Answer(_)));
    assert_eq!(answers.count(), usize::from(is_question), "{effects:?}");

    let handover_stage = state.handover.as_ref().map(|handover| handover.stage);
    for effect in effects {
        let is_allowed = match effect {
            // A leader that has stepped down sends nothing.
            Effect::Start(Job::Heartbeat { vote, .. }) => state.office.vote() == Some(*vote),
            // A leader that is elected raises no term.
            Effect::Start(Job::Campaign { .. }) => !facts.stays_out && facts.elected_by.is_none(),
            // A machine that may have forgotten a vote helps no candidate, and is none.
            Effect::Answer(Ok(())) | Effect::Start(Job::Depose(_)) => !facts.stays_out,
            // Only a leader pauses its proposals, and it asks its successor only within that pause.
            Effect::Start(Job::PauseProposals { .. }) => state.office.vote().is_some(),
            Effect::Start(Job::AskToTakeOver { successor, .. }) => {
                handover_stage == Some(handover::Stage::Asking(*successor))
            }
            // A leader is not its own successor.
            Effect::Start(Job::PrepareSuccessor(node)) => *node != facts.me,
            Effect::NameSuccessor { candidates, .. } => !candidates.contains(&facts.me),
            _ => true,
        };
        assert!(is_allowed, "{effect:?} in {state:?} with {facts:?}");
    }
}
