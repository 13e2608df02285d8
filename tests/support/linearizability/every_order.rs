//! Compares the checker with one that tries every order, to show that its shortcuts are correct.
//!
//! ```text
//! calls in sequence ─▶ correct answers ─▶ some get lost, calls overlap ─▶ must be linearizable
//!                                      └▶ and some are replaced ─▶ both checkers must agree
//! ```

use proptest::prelude::*;
use proptest::sample::select;

use super::{Call, Operation, Response, Value, apply, check};

/// Few values, so that operations see each other's and values recur.
const VALUES: [&str; 3] = ["a", "b", "c"];

/// The maximum number of operations in a history: few enough to try all orders.
const OPERATIONS: usize = 6;

/// The time between two operations: so short that their calls and responses overlap.
const STEP: u64 = 3;

/// Searches all orders.
fn has_order(open: &[Operation], value: &Value) -> bool {
    // Operations without a response need not have happened.
    open.iter().all(|op| op.response == Response::Unknown)
        || (0..open.len()).any(|at| {
            let op = &open[at];
            let is_next = open.iter().all(|other| op.called <= ends(other));
            let rest = || [&open[..at], &open[at + 1..]].concat();
            is_next && apply(op, value).is_some_and(|value| has_order(&rest(), &value))
        })
}

fn ends(operation: &Operation) -> u64 {
    if operation.response == Response::Unknown { u64::MAX } else { operation.responded }
}

/// An operation and its outcome.
#[derive(Clone, Debug)]
struct Step {
    call: Call,
    fate: Fate,
    /// How long before its effect it was called, and how long after it was answered.
    around: (u64, u64),
}

#[derive(Clone, Debug)]
enum Fate {
    Responded,
    /// It takes effect, but the client gets no response.
    ResponseLost,
    /// It never takes effect, and the client gets no response.
    CallLost,
}

fn any_value() -> impl Strategy<Value = String> {
    select(&VALUES[..]).prop_map(str::to_owned)
}

fn any_call() -> impl Strategy<Value = Call> {
    let test = (any_value(), any_value());
    prop_oneof![
        2 => any_value().prop_map(Call::Set),
        2 => test.prop_map(|(prev, value)| Call::TestAndSet { prev, value }),
        1 => Just(Call::Delete),
        2 => any_value().prop_map(Call::Create),
        1 => any_value().prop_map(|prev| Call::TestAndDelete { prev }),
        2 => Just(Call::Get),
    ]
}

fn any_response() -> impl Strategy<Value = Response> {
    prop_oneof![
        proptest::option::of(any_value()).prop_map(Response::Done),
        any_value().prop_map(Response::Found),
        Just(Response::NotFound),
        Just(Response::Exists),
        any_value().prop_map(Response::Value),
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    let fate = prop_oneof![
        3 => Just(Fate::Responded),
        1 => Just(Fate::ResponseLost),
        1 => Just(Fate::CallLost),
    ];
    let around = (0..3 * STEP, 0..3 * STEP);
    (any_call(), fate, around).prop_map(|(call, fate, around)| Step { call, fate, around })
}

fn any_steps() -> impl Strategy<Value = Vec<Step>> {
    proptest::collection::vec(any_step(), 1..=OPERATIONS)
}

/// Applies a call and returns the new value and the correct response.
fn apply_call(call: &Call, before: &Value) -> (Value, Response) {
    match (call, before) {
        (Call::Set(value), _) => (Some(value.clone()), Response::Done(before.clone())),
        (Call::Create(value), None) => (Some(value.clone()), Response::Done(None)),
        (Call::Create(_), Some(_)) => (before.clone(), Response::Exists),
        (_, None) => (None, Response::NotFound),
        (Call::Get, Some(found)) => (before.clone(), Response::Value(found.clone())),
        (Call::Delete, Some(_)) => (None, Response::Done(before.clone())),
        (Call::TestAndSet { prev, value }, Some(found)) if prev == found => {
            (Some(value.clone()), Response::Done(before.clone()))
        }
        (Call::TestAndDelete { prev }, Some(found)) if prev == found => {
            (None, Response::Done(before.clone()))
        }
        (Call::TestAndSet { .. } | Call::TestAndDelete { .. }, Some(found)) => {
            (before.clone(), Response::Found(found.clone()))
        }
    }
}

/// Applies the steps in sequence and returns the history that clients record.
fn history(steps: Vec<Step>) -> Vec<Operation> {
    let (mut value, mut history) = (None, Vec::new());
    for (time, Step { call, fate, around }) in
        (3 * STEP..).step_by(usize::try_from(STEP).unwrap()).zip(steps)
    {
        let (after, correct) = apply_call(&call, &value);
        let response = match fate {
            Fate::Responded => correct,
            Fate::ResponseLost | Fate::CallLost => Response::Unknown,
        };
        if !matches!(fate, Fate::CallLost) {
            value = after;
        }
        let (called, responded) = (time - around.0, time + around.1);
        history.push(Operation { key: "/k".to_owned(), call, response, called, responded });
    }
    history
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    /// A history of correct responses is accepted, whatever was lost.
    #[test]
    fn history_with_correct_responses_is_accepted(steps in any_steps()) {
        let history = history(steps);
        prop_assert!(check(&history).is_ok());
        prop_assert!(has_order(&history, &None));
    }

    /// With arbitrary responses, the checker agrees with the search of all orders.
    #[test]
    #[ignore = "slow_computing"]
    fn checker_agrees_with_trying_every_order(
        steps in any_steps(),
        wrong_responses in proptest::collection::vec((0..OPERATIONS, any_response()), 1..3),
    ) {
        let mut history = history(steps);
        for (at, wrong) in wrong_responses {
            let at = at % history.len();
            history[at].response = wrong;
        }
        prop_assert_eq!(check(&history).is_ok(), has_order(&history, &None));
    }
}
