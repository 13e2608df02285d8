//! The hashes of passwords and tokens, on their way into an export and from there into a new cluster.
//!
//! ```text
//! log  $argon2id$…  ── export ──▶  omitted  ── import ──▶  *      no password or token matches the last two
//! ```
//!
//! A digest covers the hashes, so a replay cannot compute it after an omitted one, and counts it as erased. A new cluster needs
//! digests, so its log gets the locked hash instead.

use std::io::{self, Write};
use std::path::Path;

use etcd_base::util::printable::Printable;
use etcd_log::{Batch, Command, SecretHash};
use etcd_projections::State;

use crate::certificates::shell_word;

/// Returns a batch without its hashes; `None` if it has none. A locked hash is no secret, and stays.
pub(super) fn omit(batch: &Batch) -> Option<Batch> {
    replace(batch, |hash| !hash.is_locked(), SecretHash::omitted)
}

/// Returns a batch with locked hashes in place of the omitted ones; `None` if it has none.
pub(super) fn lock_omitted(batch: &Batch) -> Option<Batch> {
    replace(batch, SecretHash::is_omitted, SecretHash::locked)
}

fn replace(
    batch: &Batch,
    selects: impl Fn(&SecretHash) -> bool,
    replacement: fn() -> SecretHash,
) -> Option<Batch> {
    if !batch.commands.iter().filter_map(Command::secret).any(&selects) {
        return None;
    }
    let mut batch = batch.clone();
    for command in &mut batch.commands {
        if let Some(hash) = command.secret_mut().filter(|hash| selects(hash)) {
            *hash = replacement();
        }
    }
    Some(batch)
}

/// Says how to get passwords and tokens on the new machine in a directory, if its history lacks them.
pub(super) fn report_omitted(state: &State, dir: &Path, out: &mut dyn Write) -> io::Result<()> {
    if !state.lacks_secrets() {
        return Ok(());
    }
    let dir = Printable(shell_word(&dir.to_string_lossy()));
    writeln!(out, "no password or token works, since the log was exported without --with-secrets")?;
    writeln!(out, "start the machine, and then set a password or create a token:")?;
    writeln!(out, "  etcd user password USER -d {dir}")?;
    writeln!(out, "  etcd token add USER -d {dir}")
}
