//! A machine checks its backup, repairs what it can, and reports the rest.

use std::fs;

use super::home::{BASES, Home, SHORT_HISTORY, files, flip_bit, get, index_of, random_value, set};
use crate::support::conditions::until_condition;
use crate::support::eventually;

const CHECKS: &str = "--backup-check 200ms";

#[test]
fn status_and_metrics_say_how_far_a_restore_reaches() {
    let home = Home::new(false);
    let server = home.start("");
    home.until("status -d data", "data: restores back to #1 at 20");
    home.until("status -d data", "s ago");
    let metrics = server.get("/metrics").body;
    for name in ["oldest_index 1\n", "oldest_time_seconds ", "verified_age_seconds "] {
        assert!(metrics.contains(&format!("\netcd_backup_{name}")), "{name}");
    }
}

#[test]
fn emptied_destination_is_filled_again_without_a_write() {
    for home in Home::plain_and_encrypted() {
        let server = home.start("");
        let last = home.back_up(&server, "a", "kept");
        fs::rename(home.path("place"), home.path("gone")).unwrap();
        home.until("backup list place", &format!(" 1 to {last} "));
        assert_eq!(get(&home.restored("restored", ""), "a"), "kept");
        assert!(!home.try_run("status -d data").unwrap_or_else(|it| it).contains("lacks history"));
    }
}

#[test]
fn damaged_and_missing_files_are_written_again() {
    for home in Home::plain_and_encrypted() {
        let server = home.start(CHECKS);
        for number in 0..6 {
            home.back_up(&server, "a", &number.to_string());
        }
        let parts = home.stored("archive");
        flip_bit(&parts[1]);
        for lost in [&parts[0], &parts[3], parts.last().unwrap()] {
            fs::remove_file(lost).unwrap();
        }
        home.until("backup verify place -i key", "the last command is #8 ");
        home.until("status -d data", "restores back to #1 ");
        assert_eq!(get(&home.restored("restored", "--at 3"), "a"), "0");
    }
}

#[test]
#[ignore = "slow_machine"]
fn series_is_continued_if_the_log_begins_directly_after_it() {
    for home in Home::plain_and_encrypted() {
        // Each of these values fills a sealed file, and only the newest file is kept.
        let mut server = home.start(SHORT_HISTORY);
        let first = home.back_up(&server, "filler", &random_value(30_000));
        eventually("it has a checkpoint", || has_checkpoint(&home, first));
        let last = home.back_up(&server, "filler", &random_value(30_000));
        server.wait_for_log(&format!("dropped history up to command #{first}:"));
        server.kill();

        let mut server = home.start_with(SHORT_HISTORY);
        set(&server, "filler", &random_value(30_000));
        server.wait_for_log(&format!("dropped history up to command #{last}:"));
        server.kill();

        home.back_up(&home.start(SHORT_HISTORY), "a", "later");
        assert_eq!(home.run("backup list place").lines().count(), 2);
        home.run("backup verify place -i key");
        assert_eq!(get(&home.restored("restored", ""), "a"), "later");
    }
}

fn has_checkpoint(home: &Home, command: u64) -> bool {
    files(&home.path("data/checkpoints")).iter().any(|file| index_of(file) == Some(command))
}

#[test]
fn loss_that_the_machine_cannot_repair_is_reported_until_it_is_accepted() {
    for home in Home::plain_and_encrypted() {
        let server = home.start(&format!("{SHORT_HISTORY} {CHECKS}"));
        home.outgrow(&server, home.back_up(&server, "first", "x"));
        let oldest = home.stored("archive").remove(0);
        flip_bit(&oldest);
        home.until("status -d data", ".sealed is damaged");
        home.until("status -d data", "backup lacks history before #");
        assert_eq!(get(&home.restored("restored", ""), "first"), "x");

        fs::remove_file(&oldest).unwrap();
        home.until("status -d data", "files are missing");
        assert!(
            home.try_run("backup verify place -i key").unwrap_err().contains("files are missing")
        );
        fs::remove_file(home.series().join("reach")).unwrap();
        home.run("backup verify place -i key");

        // A rule that expires old objects would delete that file too.
        home.until("status -d data", "or files were deleted");
        fs::remove_file(home.path("data/backup.json")).unwrap();
        eventually("the warning ends", || !home.run("status -d data").contains("lacks history"));
    }
}

#[test]
#[ignore = "slow_machine"]
fn history_that_went_with_an_emptied_destination_is_reported_until_the_retention_passes_it() {
    let home = Home::new(false);
    let server = home.start(SHORT_HISTORY);
    home.outgrow(&server, home.back_up(&server, "first", "x"));
    eventually("the reach is recorded", || home.path("data/backup.json").exists());
    server.kill();
    fs::remove_dir_all(home.path("place")).unwrap();
    for retain in ["forever", "30d"] {
        let server = home.start(&format!("{SHORT_HISTORY} --backup-retain {retain}"));
        until_condition(&server, "data", "backup-damaged");
    }

    let server = home.start(&format!("{SHORT_HISTORY} --backup-retain 1s"));
    eventually("the retention moves the record", || {
        set(&server, "clock", "tick");
        !fs::read_to_string(home.path("data/backup.json")).unwrap().contains(r#""reach":0"#)
    });
    eventually("the warning ends", || {
        let status = home.run("status -d data");
        status.contains("restores back to") && !status.contains("lacks history")
    });
}

#[test]
fn damaged_base_is_replaced() {
    let home = Home::new(true);
    let server = home.start(&format!("{BASES} {CHECKS}"));
    home.write_bases(&server, 1);
    flip_bit(&home.stored("checkpoints").pop().unwrap());
    home.until("backup verify place -i key", "good: ");
    assert!(!home.stored("checkpoints").is_empty());
}

#[test]
fn backup_that_has_stopped_is_a_problem_at_once() {
    let mut home = Home::new(true);
    home.back_up(&home.start(""), "a", "x");
    home.encryption.clear();
    let _server = home.start("");
    home.until("status -d data", "backup cannot be restored: ");
    assert!(home.try_run("status -d data").unwrap_err().contains(" unusable "));
}

#[test]
fn clean_stop_sends_the_rest() {
    let home = Home::new(false);
    let mut last = 0;
    eventually("the disk is fast enough for the time of a stop", || {
        let server = home.start_with("--backup-to place --backup-interval 1h");
        last = set(&server, "a", "x");
        let (status, log) = server.stop("-TERM");
        status.success() && !log.iter().any(|line| line.contains("may lack the last writes"))
    });
    assert!(home.run("restore place -d restored").contains(&format!("up to index #{last},")));
}

#[test]
fn last_write_before_a_crash_does_not_wait_for_the_interval() {
    let home = Home::new(false);
    set(&home.start_with(""), "a", "last");
    let _server = home.start_with("--backup-to place --backup-interval 1h");
    home.until("restore place -d restored --at 3", "restored up to index #3");
}

#[test]
fn short_files_are_joined_also_across_a_restart() {
    for home in Home::plain_and_encrypted() {
        let server = home.start("");
        home.back_up(&server, "a", "1");
        let first = home.stored("archive");
        home.back_up(&server, "a", "2");
        assert!(first.iter().all(|part| part.exists()), "nothing is uploaded again");
        server.kill();
        home.end_part(&home.start(""));
        home.run("backup verify place -i key");
    }
}
