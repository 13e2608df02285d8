//! The value with which `etcd lock` holds a key.

use super::os::host_name;

/// Returns a value that identifies this process: host, process id and a random number.
///
/// # Panics
///
/// If the operating system provides no random numbers.
pub fn holder() -> String {
    let chance = getrandom::u64().expect("the operating system gives random numbers");
    format!("{} pid {} {chance:016x}", host_name(), std::process::id())
}

/// Returns whether a value has the form that [`holder`] gives it.
pub fn names_holder(value: &str) -> bool {
    let numbers = value.rsplit_once(" pid ").and_then(|(_, rest)| rest.split_once(' '));
    numbers.is_some_and(|(pid, chance)| pid.parse::<u32>().is_ok() && chance.len() == 16)
}
