//! Replaces etcd's `member/` in a data directory by the machine that was converted from it.
//!
//! ```text
//! 1. the earlier data   ─▶ replaced-TIME/     `node.json` first
//! 2. drafts/adopted/*   ─▶ the directory      `node.json` last
//! 3. member/            ─▶ replaced-TIME/
//! ```
//!
//! Each file is renamed durably before the next, and none is deleted. After a crash before the last step,
//! `member/` is still there: the next start adopts it again, and sets aside what it finds.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_base::util::files::if_found;
use etcd_log::{IoError, sync_dir};

use super::data_dir::{CONTENTS, DataDir};
use super::etcd_guard::{self, MEMBER};

/// The directory in which `member/` is converted. Dropping it removes what is left there.
#[derive(Debug)]
pub struct Adoption<'d> {
    data_dir: &'d DataDir,
}

/// A name, the directory that has it, and the one that gets it.
type Move<'p> = (&'static str, &'p Path, &'p Path);

impl<'d> Adoption<'d> {
    /// Removes what an interrupted adoption has left.
    pub fn begin(data_dir: &'d DataDir) -> Result<Self, IoError> {
        let drafts = data_dir.drafts();
        if_found(fs::remove_dir_all(&drafts)).map_err(IoError::at("remove", &drafts))?;
        Ok(Self { data_dir })
    }

    /// Returns where the new machine has to be created.
    pub fn draft(&self) -> PathBuf {
        self.data_dir.drafts().join("adopted")
    }

    /// Puts the new machine in place. Returns the directory with `member/` and the earlier data. If a file
    /// cannot be moved, the others are moved back.
    pub fn finish(self) -> Result<PathBuf, IoError> {
        let (dir, draft) = (self.data_dir.path(), self.draft());
        // Without `guarded`, a start after a crash would take `member/` for data that it has ignored.
        etcd_guard::write(dir)?;
        let aside = self.data_dir.create_aside()?;
        let earlier = CONTENTS.into_iter().map(|name| (name, dir, &*aside));
        let new = CONTENTS.into_iter().rev().map(|name| (name, &*draft, dir));
        let mut moves: Vec<_> = earlier.chain(new).chain([(MEMBER, dir, &*aside)]).collect();
        moves.retain(|(name, from, _)| from.join(name).exists());
        for (done, next) in moves.iter().enumerate() {
            if let Err(error) = rename(*next) {
                // If only its sync has failed, this file has moved too.
                let done = done + usize::from(next.2.join(next.0).exists());
                moves[..done]
                    .iter()
                    .rev()
                    .try_for_each(|&(name, from, to)| rename((name, to, from)))?;
                let _removed = fs::remove_dir(&aside);
                return Err(error);
            }
        }
        etcd_guard::write(dir)?;
        Ok(aside)
    }
}

impl Drop for Adoption<'_> {
    fn drop(&mut self) {
        let _removed = fs::remove_dir_all(self.data_dir.drafts());
    }
}

fn rename((name, from, to): Move<'_>) -> Result<(), IoError> {
    let path = from.join(name);
    fs::rename(&path, to.join(name)).map_err(IoError::at("move", &path))?;
    sync_dir(to)?;
    sync_dir(from)
}
