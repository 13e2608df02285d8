//! The sizes that outlast a process, as decimal numbers in `checkpoints/`. A missing or damaged file has none.
//!
//! | file | contents |
//! |---|---|
//! | `granted` | [`Carryover::granted`] |
//! | `inherited` | [`Carryover::inheritance`]: the size of the directory, that of its log, and the first entry of that |

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use etcd_base::util::files::if_found;
use etcd_log::{IoError, RaftIndex, write_durably};

use crate::upkeep::plan::{Carryover, Inheritance};

const GRANTED: &str = "granted";
const INHERITED: &str = "inherited";

/// The files, and what they contain.
#[derive(Debug)]
pub(super) struct SizeFiles {
    dir: PathBuf,
    granted: Option<u64>,
    inheritance: Option<Inheritance>,
}

impl SizeFiles {
    pub(super) fn read(dir: &Path) -> Self {
        let granted = numbers(&dir.join(GRANTED)).map(|[bytes]| bytes);
        let inheritance = numbers(&dir.join(INHERITED)).map(|[size, log, base]| Inheritance {
            size,
            log,
            base: RaftIndex(base),
        });
        Self { dir: dir.to_owned(), granted, inheritance }
    }

    /// Returns what the first plan of a process begins with.
    pub(super) fn carryover(&self) -> Carryover {
        Carryover { granted: self.granted, inheritance: self.inheritance, ..Carryover::default() }
    }

    /// Stores what has changed. The inheritance comes first: with a grant alone, a start would not find it again.
    pub(super) fn update(&mut self, carryover: &Carryover) -> Result<(), IoError> {
        if carryover.inheritance != self.inheritance {
            let path = self.dir.join(INHERITED);
            match carryover.inheritance {
                Some(Inheritance { size, log, base: RaftIndex(base) }) => {
                    write_durably(&path, |mut file| writeln!(file, "{size} {log} {base}"))?;
                }
                None => {
                    if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?;
                }
            }
            self.inheritance = carryover.inheritance;
        }

        // It grows with every write, so a small change is not worth a sync.
        if let Some(bytes) = carryover.granted
            && self.granted.is_none_or(|stored| stored.abs_diff(bytes) > stored / 64)
        {
            write_durably(&self.dir.join(GRANTED), |mut file| writeln!(file, "{bytes}"))?;
            self.granted = Some(bytes);
        }
        Ok(())
    }
}

fn numbers<const N: usize>(path: &Path) -> Option<[u64; N]> {
    let text = fs::read_to_string(path).ok()?;
    let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
    numbers.ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn grant_and_inheritance_outlast_the_process_until_they_end() {
        let dir = TempDir::new().unwrap();
        let granted = Carryover { granted: Some(900), ..Carryover::default() };
        let inherited = Carryover {
            inheritance: Some(Inheritance { size: 900, log: 400, base: RaftIndex(7) }),
            ..granted
        };
        for carryover in [inherited, granted] {
            SizeFiles::read(dir.path()).update(&carryover).unwrap();
            assert_eq!(SizeFiles::read(dir.path()).carryover(), carryover);
        }
        assert_eq!(fs::read_to_string(dir.path().join(GRANTED)).unwrap(), "900\n");
    }
}
