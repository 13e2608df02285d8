//! Shared parts of the benchmarks: the program to measure, and a machine that runs it.
//!
//! The environment variable `ETCD_BIN` names another program to measure, for example to compare two
//! builds.
#![allow(dead_code, unused_imports, reason = "each benchmark uses only a part")]
#![allow(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![allow(unreachable_pub, reason = "several benchmarks share this")]

pub mod callgrind;
pub mod delay;
pub mod go;
#[path = "../../tests/support/mod.rs"]
pub mod kit;
pub mod lines;
pub mod sockets;
pub mod table;
pub mod wrk;

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

pub use kit::Server;
pub use kit::process::command;

/// Returns the program to measure.
pub fn program() -> OsString {
    std::env::var_os("ETCD_BIN").unwrap_or_else(|| env!("CARGO_BIN_EXE_etcd").into())
}

/// Starts that program on a data directory.
pub fn start(dir: &Path) -> Server {
    start_command(command(program()).args(["-c", "0", "-s", "0"]), dir)
}

/// Starts a command with the flags for its ports on a data directory, and waits until it is healthy.
pub fn start_command(command: &mut Command, dir: &Path) -> Server {
    let server = Server::start_command(command.arg("-d").arg(dir));
    kit::eventually("the machine is healthy", || server.get("/health").status == 200);
    server
}

/// Returns the number of runs and the seconds of each run from the command line. Both default to 5.
/// Arguments that are not numbers are ignored, since Cargo adds `--bench`.
pub fn runs_and_seconds() -> (usize, usize) {
    let mut numbers =
        std::env::args().skip(1).filter_map(|argument| argument.parse::<usize>().ok());
    (numbers.next().unwrap_or(5), numbers.next().unwrap_or(5))
}

/// Maps a number to a pseudorandom one.
pub fn random(number: u64) -> u64 {
    let mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 31).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 29
}

/// Separates the thousands of a number: `12,800`.
pub fn thousands(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
    }
}
