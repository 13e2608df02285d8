//! An erasure cuts off the log before the oldest base, and the part keeps its name. No replay leads across that cut.

use std::fs;
use std::path::{Path, PathBuf};

use super::home::{Home, SECRET, SHORT_HISTORY, files, index_of, random_value, set};
use crate::support::{Server, eventually};

const LONG_HISTORY: &str = "--segment-bytes 16KiB --checkpoint-bytes 16KiB --retain forever -m 2";
const NO_CHECKPOINTS: &str = "--retain forever -m 2";

/// The fillers take about twice as much as the data: enough for a second base, which later counts as surplus.
const FILLERS: usize = 30;
const LARGE_BYTES: usize = 100_000;

/// A stopped machine whose backup has lost its first base, and was then erased.
struct CutBackup {
    home: Home,
    /// Where that base was. The machine still has its checkpoint, and the file "lost" is the base itself.
    lost_base: PathBuf,
    /// The base at which the log of the backup now begins.
    base_at_cut: PathBuf,
}

fn set_filler(server: &Server) -> u64 {
    set(server, "filler", &random_value(8000))
}

impl CutBackup {
    fn new(is_encrypted: bool) -> Self {
        let home = Home::new(is_encrypted);
        let server = home.start_with(SHORT_HISTORY);
        let first = set(&server, "large", &random_value(LARGE_BYTES));
        eventually("the history is deleted", || {
            set_filler(&server);
            server.get(&format!("/v1/keys/large?at={first}")).status == 410
        });
        server.stop("-TERM");

        let server = home.start_with(LONG_HISTORY);
        set(&server, "password", SECRET);
        let mut last = 0;
        for _ in 0..FILLERS {
            last = set_filler(&server);
        }
        eventually("there is a later checkpoint", || {
            set_filler(&server);
            files(&home.path("data/checkpoints")).iter().any(|it| index_of(it) > Some(last))
        });
        server.kill();
        let server = home.start_with(NO_CHECKPOINTS);
        set(&server, "password", "rotated");
        server.stop("-TERM");

        // All of that becomes one part, with the oldest and the newest checkpoint as its bases.
        let recipient = home.encryption.replace("--backup-", "--");
        let back_up = format!("backup make place -d data {recipient}");
        home.run(&back_up);
        let server = home.start(NO_CHECKPOINTS);
        eventually("there are two bases", || home.stored("checkpoints").len() == 2);
        server.stop("-TERM");
        let [lost_base, base_at_cut] = home.stored("checkpoints").try_into().unwrap();

        let server = home.start_with(NO_CHECKPOINTS);
        home.run("erase /password -d data");
        home.until("status -d data", ": done");
        server.stop("-TERM");
        fs::rename(&lost_base, home.path("lost")).unwrap();
        home.run(&back_up);
        home.run("backup erase place -i key");

        let own = files(&home.path("data/checkpoints"));
        assert!(own.iter().any(|it| it.file_name() == lost_base.file_name()), "{own:?}");
        Self { home, lost_base, base_at_cut }
    }

    fn add_base(&self) {
        let server = self.home.start(LONG_HISTORY);
        eventually("a base is added", || {
            self.home.write_random(&server, 30_000);
            self.home.stored("checkpoints").len() > 1
        });
        server.stop("-TERM");
    }

    fn write_until_a_base_is_surplus(&self) {
        let server = self.home.start(LONG_HISTORY);
        let mut seen = Vec::new();
        eventually("a base is deleted", || {
            self.home.write_random(&server, 30_000);
            seen.extend(self.home.stored("checkpoints"));
            seen.iter().any(|base| !base.exists())
        });
        server.stop("-TERM");
    }

    fn assert_history_begins_at(&self, base: &Path) {
        let printed = self.home.run("restore place -i key -d restored");
        let index = index_of(base).unwrap();
        assert!(printed.contains(&format!("history before index #{index}:")), "{printed}");
    }
}

#[test]
fn checkpoint_before_the_cut_does_not_become_a_base() {
    for is_encrypted in [false, true] {
        let backup = CutBackup::new(is_encrypted);
        backup.add_base();
        assert!(!backup.lost_base.exists());
        backup.assert_history_begins_at(&backup.base_at_cut);
    }
}

/// Release 0.8.0 has stored such a base.
#[test]
fn base_before_the_cut_does_not_replace_the_one_at_the_cut() {
    let backup = CutBackup::new(false);
    fs::rename(backup.home.path("lost"), &backup.lost_base).unwrap();
    backup.write_until_a_base_is_surplus();
    backup.assert_history_begins_at(&backup.base_at_cut);
}

#[test]
fn base_before_the_cut_does_not_replace_the_next_one_after_the_cut() {
    let backup = CutBackup::new(false);
    backup.add_base();
    let next = backup.home.stored("checkpoints").remove(1);
    fs::rename(backup.home.path("lost"), &backup.lost_base).unwrap();
    fs::remove_file(&backup.base_at_cut).unwrap();
    backup.write_until_a_base_is_surplus();
    backup.assert_history_begins_at(&next);
}
