//! The applied state of this machine: publishing it, waiting for it, and rebuilding it from the
//! log.

pub mod cursor;
pub mod filter;
pub mod log_clock;
mod prefix_signal;
pub mod published;
pub mod recent_commits;
pub mod replay;
#[cfg(test)]
mod scripts;
pub mod summary;
pub mod watch_hub;
