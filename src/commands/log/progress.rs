//! Progress bars for long commands, if standard error is a terminal.

use std::time::{Duration, Instant};

use etcd_log::Index;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::source::OpenedLog;

/// The delay before a bar appears.
const BEGINS_AFTER: Duration = Duration::from_millis(500);

/// The number of steps between updates.
const STEPS: u32 = 256;

/// The progress of work on a log.
pub(super) struct Progress {
    what: &'static str,
    last: Index,
    begun: Instant,
    steps: u32,
    bar: Option<ProgressBar>,
}

impl Progress {
    /// Creates a progress for work up to the command `last`; zero if the end is unknown.
    pub(super) fn new(what: &'static str, last: Index) -> Self {
        Self { what, last, begun: Instant::now(), steps: 0, bar: None }
    }

    /// Creates a progress for work on a whole log.
    pub(super) fn of(what: &'static str, source: &OpenedLog) -> Self {
        let last = source.directory().map_or(Index(0), |opened| opened.log.last_command());
        Self::new(what, last)
    }

    /// Updates the progress.
    pub(super) fn reach(&mut self, index: Index) {
        self.steps += 1;
        if !self.steps.is_multiple_of(STEPS) || self.begun.elapsed() < BEGINS_AFTER {
            return;
        }
        self.bar.get_or_insert_with(|| bar(self.what, self.last)).set_position(index.0);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Creates a bar. It is hidden if standard error is not a terminal.
fn bar(what: &'static str, last: Index) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(last.0), ProgressDrawTarget::stderr_with_hz(10));
    let style = match last {
        Index(0) => "{msg} {spinner} {human_pos} commands",
        _ => "{msg} {bar:30} {human_pos}/{human_len} commands, {eta} left",
    };
    let style =
        ProgressStyle::with_template(style).unwrap_or_else(|_| ProgressStyle::default_bar());
    bar.set_style(style);
    bar.set_message(what);
    bar
}
