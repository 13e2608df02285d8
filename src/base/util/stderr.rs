//! Standard error, which a machine never waits for.
//!
//! ```text
//! log line ─▶ bounded queue ─▶ thread ─▶ standard error: a full pipe, a stopped terminal, a hanging disk
//!                  └─▶ the oldest lines are dropped, and counted
//! ```
//!
//! The newest lines stay, since they tell why a process ends. The appender of `tracing` would drop those instead.
//!
//! Commands have no queue: their messages keep their place between the lines of their output.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use super::lock::lock;

/// The size of the queue: about ten thousand lines.
const MAX_BYTES: usize = 1 << 20;

/// How long a process that ends waits for its last lines to be read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How many of the last lines a slow reader gets in a second attempt.
const LAST_LINES: usize = 8;

/// The queue of this process, if it runs a machine.
static QUEUE: OnceLock<Queue> = OnceLock::new();

/// Writes to standard error, through the queue if there is one. Each write should be whole lines.
#[derive(Clone, Copy, Debug)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match QUEUE.get() {
            Some(queue) => queue.push(bytes),
            None => io::stderr().write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lets all later lines go through the queue. The process must then call [`flush`] before it ends.
///
/// # Errors
///
/// If the thread cannot be started.
pub fn start_queue() -> io::Result<()> {
    thread::Builder::new().name("stderr".to_owned()).spawn(|| write_lines(QUEUE.wait()))?;
    QUEUE.get_or_init(Queue::default);
    Ok(())
}

/// Writes a text, and adds a newline.
pub fn write_line(text: &str) {
    // If standard error is closed, there is no place left to report to.
    let _written = Stderr.write_all(format!("{text}\n").as_bytes());
}

/// Waits briefly until the queued lines are written, or else the last few of them.
pub fn flush() {
    let Some(queue) = QUEUE.get() else { return };
    if !queue.wait_until_written() && queue.keep_last_lines() {
        queue.wait_until_written();
    }
}

/// Returns how many lines were dropped since the start.
pub(crate) fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, |queue| lock(&queue.state).dropped)
}

/// Writes the lines of the queue for ever, and reports dropped ones once it has caught up.
fn write_lines(queue: &Queue) {
    let mut reported = 0;
    loop {
        let line = queue.pop();
        let _written = io::stderr().write_all(&line);

        let dropped = queue.dropped_if_empty().unwrap_or(reported);
        if dropped > reported {
            tracing::warn!("dropped {} log lines: standard error was not read", dropped - reported);
            reported = dropped;
        }
        lock(&queue.state).is_writing = false;
        queue.written.notify_all();
    }
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    pushed: Condvar,
    written: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// The size of these lines.
    bytes: usize,
    dropped: u64,
    /// Whether a line was taken, and is not written yet.
    is_writing: bool,
}

impl Queue {
    fn push(&self, line: &[u8]) {
        let mut state = lock(&self.state);
        while state.bytes + line.len() > MAX_BYTES && state.pop().is_some() {
            state.dropped += 1;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        self.pushed.notify_one();
    }

    /// Waits for the oldest line.
    fn pop(&self) -> Vec<u8> {
        let waited = self.pushed.wait_while(lock(&self.state), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        state.pop().expect("the wait ends with a line")
    }

    /// Returns whether all lines were written in time.
    fn wait_until_written(&self) -> bool {
        let is_pending = |state: &mut State| state.is_writing || !state.lines.is_empty();
        let waited = self.written.wait_timeout_while(lock(&self.state), FLUSH_TIMEOUT, is_pending);
        waited.is_ok_and(|(_state, wait)| !wait.timed_out())
    }

    /// Drops all lines but the last few. Returns whether there were more.
    fn keep_last_lines(&self) -> bool {
        let mut state = lock(&self.state);
        let has_more = state.lines.len() > LAST_LINES;
        while state.lines.len() > LAST_LINES {
            state.pop();
            state.dropped += 1;
        }
        has_more
    }

    fn dropped_if_empty(&self) -> Option<u64> {
        let state = lock(&self.state);
        state.lines.is_empty().then_some(state.dropped)
    }
}

impl State {
    fn pop(&mut self) -> Option<Vec<u8>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_its_oldest_lines_and_counts_them() {
        let queue = Queue::default();
        for byte in 0..10 {
            queue.push(&vec![byte; MAX_BYTES / 4]);
        }
        assert_eq!([(); 4].map(|()| queue.pop()[0]), [6, 7, 8, 9]);
        assert_eq!(queue.dropped_if_empty(), Some(6));
    }

    #[test]
    fn last_words_overtake_a_backlog() {
        let queue = Queue::default();
        for byte in 0..100 {
            queue.push(&[byte]);
        }
        assert!(queue.keep_last_lines() && !queue.keep_last_lines());
        assert_eq!([(); LAST_LINES].map(|()| queue.pop()[0]), [92, 93, 94, 95, 96, 97, 98, 99]);
        assert_eq!(queue.dropped_if_empty(), Some(92));
    }
}
