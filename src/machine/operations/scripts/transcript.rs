//! What happens in the background of a script: messages, changes of roles, and responses.
//!
//! The order of tasks within a millisecond is not defined, so its lines are sorted: first the responses,
//! in the order of their requests, then the notes, alphabetically.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use tokio::time::Instant;

/// The lines that are not shown yet. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Transcript {
    begun: Instant,
    lines: Arc<Mutex<Vec<Line>>>,
    requests: Arc<Mutex<usize>>,
}

#[derive(Debug)]
struct Line {
    millis: u128,
    order: Order,
    text: String,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Order {
    Request(usize),
    Note(String),
}

impl Default for Transcript {
    fn default() -> Self {
        Self { begun: Instant::now(), lines: Arc::default(), requests: Arc::default() }
    }
}

impl Transcript {
    /// Returns the time since the script began.
    pub(super) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    pub(super) fn note(&self, text: String) {
        self.add(Order::Note(text.clone()), text);
    }

    /// Returns a function that records the responses to a new request.
    pub(super) fn request(&self, label: &str) -> impl Fn(&str) + use<> {
        *lock(&self.requests) += 1;
        let number = *lock(&self.requests);
        let transcript = self.clone();
        let label = label.to_owned();
        move |response| transcript.add(Order::Request(number), format!("{label}: {response}"))
    }

    pub(super) fn take(&self) -> Vec<String> {
        let mut lines = lock(&self.lines);
        lines.sort_by(|one, other| (one.millis, &one.order).cmp(&(other.millis, &other.order)));
        lines.drain(..).map(|line| line.text).collect()
    }

    fn add(&self, order: Order, text: String) {
        lock(&self.lines).push(Line { millis: self.elapsed().as_millis(), order, text });
    }
}
