//! The setting of glibc's allocator.
//!
//! By default, threads allocate from separate arenas, and freed memory is reused only in its own. The values
//! of a checkpoint are allocated by other threads than those that replace them later, so overwriting all
//! keys after a start would double the memory. Without unsafe code, only the environment can change that.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const ARENAS: &str = "MALLOC_ARENA_MAX";

/// Set along with [`ARENAS`], which the loader removes for a program with capabilities.
const EXECUTED_AGAIN: &str = "_ETCD_EXECUTED_AGAIN";

/// Executes this program again with one arena, unless the environment sets their number. Returns if that
/// is not needed or not possible. No other thread may run yet.
pub fn use_one_arena() {
    let is_set = [ARENAS, EXECUTED_AGAIN].iter().any(|name| env::var_os(name).is_some());
    if is_set || !cfg!(all(target_os = "linux", target_env = "gnu")) {
        return;
    }
    let mut arguments = env::args_os();
    let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) else { return };
    // If the loader was called with this program, it is the executable.
    if program.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"ld-")) {
        return;
    }
    let mut again = Command::new(program);
    let _failed =
        again.arg0(name).args(arguments).envs([(ARENAS, "1"), (EXECUTED_AGAIN, "1")]).exec();
}
