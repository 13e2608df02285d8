//! Finds out from a log which key a [`KeyName`] means, and what a result omits.
//!
//! This is a replay of its own, which an absolute path other than `/` does not need.

use etcd_log::KeyPath;
use etcd_projections::KeyTree;

use super::ToolError;
use super::log_path::LogPath;
use super::progress::Progress;
use super::source::OpenedLog;
use crate::shared::key_name::{KeyName, warn_of_keys_outside_root};

/// Returns the key that a command uses, and logs it if that is not the expected one.
///
/// # Errors
///
/// If the log cannot be opened.
pub(crate) fn key_to_read(log: &LogPath, name: &KeyName) -> Result<KeyPath, ToolError> {
    let key = name.key();
    if name.literals().is_empty() && !key.is_root() {
        return Ok(key.clone());
    }
    let keys: Vec<_> = [key].into_iter().chain(name.literals()).collect();
    let (existed, tree) = survey(log, &keys)?;
    let rank = |at: usize| (at == 0 && existed[at], has_value(&tree, keys[at]), existed[at]);
    // Of equal ones, the last is the maximum.
    let best = (0..keys.len()).rev().max_by_key(|at| rank(*at)).unwrap_or(0);
    if best > 0 {
        name.warn_of_fallback(keys[best]);
    } else if key.is_root() {
        let outside = tree.files_below(&KeyPath::top()).filter(|(found, _)| !key.covers(found));
        warn_of_keys_outside_root("", outside.count() as u64, "");
    }
    Ok(keys[best].clone())
}

/// Returns whether neither a key nor one below it occurs in a log.
///
/// # Errors
///
/// If the log cannot be opened.
pub(crate) fn never_existed(log: &LogPath, key: &KeyPath) -> Result<bool, ToolError> {
    Ok(survey(log, &[key])?.0 == [false])
}

/// Replays a log. Returns for each key whether it, or one below it, ever had a value, and the last
/// state.
fn survey(log: &LogPath, keys: &[&KeyPath]) -> Result<(Vec<bool>, KeyTree), ToolError> {
    let source = OpenedLog::open(log)?;
    let mut walk = source.oldest(1)?.walk_as_stored().shown(Progress::of("find key", &source));
    let mut existed: Vec<_> = keys.iter().map(|key| has_value(walk.state().tree(), key)).collect();
    // The command itself reports damage, if it reads that far.
    while let Ok(Some(step)) = walk.next(None) {
        for change in step.commits.iter().flat_map(|commit| &commit.changes) {
            for (key, existed) in keys.iter().zip(&mut existed) {
                *existed |= key.covers(&change.event().key);
            }
        }
    }
    Ok((existed, walk.state().tree().clone()))
}

fn has_value(tree: &KeyTree, key: &KeyPath) -> bool {
    tree.key_ref(key).is_some() || tree.files_below(key).next().is_some()
}
