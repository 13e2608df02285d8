//! The settings of glibc's allocator.
//!
//! By default, threads allocate from separate arenas, and freed memory is reused only in its own. The values
//! of a checkpoint are allocated by other threads than those that replace them later, so overwriting all
//! keys after a start would double the memory.
//!
//! A thread keeps seven small blocks of each size for itself. A batch frees hundreds at once, which would all
//! pass through the lock of the arena. That also costs `etcd log replay` a tenth of its time, so it has these
//! settings too.
//!
//! Without unsafe code, only the environment can change either.
//!
//! If the operator sets `MALLOC_ARENA_MAX`, the machine changes none of these settings.
//!
//! Not here: another allocator. With eight workers, mimalloc 3.7 took about a tenth less processor time, but a full
//! store would not fit its memory. For 50,000 values of 8,200 B, `ulimit -d` counted 479 MiB with glibc, 1,047 MiB
//! with mimalloc, and 660 MiB with jemalloc 5.3.

use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_base::memory::{cached_blocks, limit};
use rustix::param::linux_execfn;
use tokio::signal::unix::SignalKind;

use super::signals::survive;

const ARENAS: &str = "MALLOC_ARENA_MAX";

const TUNABLES: &str = "GLIBC_TUNABLES";

/// Set along with [`ARENAS`], which the loader removes for a program with capabilities.
const EXECUTED_AGAIN: &str = "_ETCD_EXECUTED_AGAIN";

/// Executes this program again with these settings, unless the environment sets the number of arenas.
/// Returns if that is not needed or not possible. No other thread may run yet.
pub fn configure_allocator() {
    if [ARENAS, EXECUTED_AGAIN].iter().any(|name| env::var_os(name).is_some()) {
        return;
    }
    let mut arguments = env::args_os();
    let (Some(program), Some(name)) = (invoked_path(), arguments.next()) else { return };
    let mut again = Command::new(program);
    if env::var_os(TUNABLES).is_none() {
        again.env(TUNABLES, format!("glibc.malloc.tcache_count={}", cached_blocks(limit())));
    }
    let _failed =
        again.arg0(name).args(arguments).envs([(ARENAS, "1"), (EXECUTED_AGAIN, "1")]).exec();
    // `exec` has made SIGPIPE end the process.
    let _unhandled = survive(SignalKind::pipe());
}

/// Returns the path by which this program was executed, if that still leads to it. The name of the process
/// follows from it, also if it is a link.
fn invoked_path() -> Option<PathBuf> {
    let invoked = Path::new(".").join(OsStr::from_bytes(linux_execfn().to_bytes()));
    let program = env::current_exe().ok()?;
    // If the loader was called with this program, it is the executable.
    let is_loader = program.file_name()?.as_bytes().starts_with(b"ld-");
    (!is_loader && invoked.canonicalize().ok()? == program).then_some(invoked)
}
