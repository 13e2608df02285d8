//! The progress bar of a run, if standard error is a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// A progress bar. It disappears when it is dropped.
pub(super) struct Progress(ProgressBar);

impl Progress {
    /// Shows a bar for work with this length in any unit.
    pub(super) fn new(what: &'static str, length: u64) -> Self {
        let bar =
            ProgressBar::with_draw_target(Some(length), ProgressDrawTarget::stderr_with_hz(10));
        let style = ProgressStyle::with_template("{prefix} {bar:30} {msg}");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.set_prefix(what);
        Self(bar)
    }

    /// Updates the bar and the text beside it.
    pub(super) fn reach(&self, position: u64, text: String) {
        self.0.set_message(text);
        self.0.set_position(position);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
