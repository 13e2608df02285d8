//! A restore needs a base and the log after it, and never settles for an older state by itself.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Command;
use std::thread;
use std::time::Duration;

use etcd_base::util::clock::Clock;
use etcd_log::LogTime;
use etcd_storage::directory::clock_file::{ClockFile, ClockReading};

use super::home::{BASES, Home, flip_bit, get, index_of, set};
use crate::support::Server;

/// Leaves a backup with several bases between the values `first` and `last` of `a`. Returns the last index.
fn with_bases(home: &Home) -> u64 {
    let server = home.start(BASES);
    home.back_up(&server, "a", "first");
    home.write_bases(&server, 2);
    home.back_up(&server, "a", "earlier");
    home.back_up(&server, "a", "last")
}

#[test]
fn damage_before_the_newest_intact_base_costs_only_history() {
    for home in Home::plain_and_encrypted() {
        let last = with_bases(&home);
        let whole = home.run("restore place -i key -d whole");
        assert!(!whole.contains("left out"), "{whole}");
        assert_eq!(Server::start(&home.path("whole")).get("/v1/keys/a?at=3").status, 200);

        flip_bit(&home.stored("archive")[0]);
        flip_bit(&home.stored("checkpoints").pop().unwrap());
        let _lost = fs::remove_file(home.series().join("recipient"));
        let printed = home.run("restore place -i key -d restored");
        assert!(printed.contains("left out the history before index #"), "{printed}");
        let server = Server::start(&home.path("restored"));
        assert_eq!(get(&server, "a"), "last");
        assert_eq!(server.get("/v1/keys/a?at=3").status, 410);
        assert!(server.get(&format!("/v1/keys/a?at={}", last - 1)).body.contains("earlier"));
    }
}

#[test]
fn older_state_needs_a_flag() {
    let home = Home::new(false);
    let last = with_bases(&home);
    home.copy("place", "shorter");
    let newest = home.stored("archive").pop().unwrap();
    fs::remove_file(home.path("shorter").join(newest.strip_prefix(home.path("place")).unwrap()))
        .unwrap();
    flip_bit(&newest);
    let refused = home.try_run("restore place shorter -d restored").unwrap_err();
    assert!(refused.contains("is damaged") && refused.contains("add --intact-part"), "{refused}");
    for at in [last.to_string(), "-0s".to_owned(), chrono::Utc::now().to_rfc3339()] {
        let refused = home.try_run(&format!("restore place shorter -d restored --at {at}"));
        assert!(refused.unwrap_err().contains("is damaged") && !home.path("restored").exists());
    }
    assert_eq!(get(&home.restored("restored", "--intact-part"), "a"), "earlier");
}

#[test]
fn base_shows_that_the_newest_files_are_missing() {
    let home = Home::new(false);
    with_bases(&home);
    let bases = home.stored("checkpoints");
    bases[1..].iter().for_each(|base| fs::remove_file(base).unwrap());
    for kept in [1, 0] {
        home.stored("archive")[kept..].iter().for_each(|part| fs::remove_file(part).unwrap());
        for line in ["restore place -d restored", "backup verify place"] {
            assert!(home.try_run(line).unwrap_err().contains("files are missing"));
        }
    }
    assert_eq!(get(&home.restored("restored", "--intact-part"), "a"), "first");
}

#[test]
fn series_with_all_history_is_preferred_unless_it_lacks_the_state() {
    let home = Home::new(false);
    with_bases(&home);
    home.copy("place", "second");
    flip_bit(&home.stored("archive")[0]);
    let printed = home.run("restore place second -d whole");
    assert!(
        printed.starts_with("skipped backup place/") && !printed.contains("left out"),
        "{printed}"
    );
    let newest = home.stored("archive").pop().unwrap();
    flip_bit(&home.path("second").join(newest.strip_prefix(home.path("place")).unwrap()));
    assert!(home.run("restore place second -d short").contains("left out the history"));
}

#[test]
fn every_point_gives_the_state_of_the_log_with_any_amount_of_history() {
    let home = Home::new(false);
    let last = with_bases(&home);
    let base = index_of(&home.stored("checkpoints")[0]).unwrap();
    let digest = |dir: &str, at: &str| {
        let printed = home.run(&format!("log replay -d {dir} --at {at}"));
        printed.lines().find(|line| line.starts_with("digest")).unwrap().to_owned()
    };
    let indexes = [1, base - 1, base, base + 1, last].map(|index| index.to_string());
    for at in indexes.into_iter().chain([format!("rev:{base}")]) {
        for history in ["0", "5KiB", "1GiB"] {
            home.run(&format!("restore place -d then --at {at} --history {history}"));
            home.run("log verify -d then");
            assert_eq!(digest("then", &at), digest("data", &at), "{at} {history}");
            fs::remove_dir_all(home.path("then")).unwrap();
        }
    }
    let alone = home.restored("alone", "--history 0");
    assert_eq!(get(&alone, "a"), "last");
    assert!(set(&alone, "a", "new") > last);
}

#[test]
fn time_after_a_clock_was_ahead_is_refused() {
    let home = Home::new(false);
    home.back_up(&home.start(""), "a", "before");
    home.set_clock_ahead();
    let last = home.back_up(&home.start(""), "a", "after");

    let now = chrono::Utc::now().to_rfc3339();
    for line in ["restore place -d restored", "snapshot --backup place file.db"] {
        let refused = home.try_run(&format!("{line} --at {now}")).unwrap_err();
        assert!(
            refused.contains("a clock was ahead") && refused.contains("name an index"),
            "{refused}"
        );
    }
    assert!(home.try_run("restore place -d restored --at -1h").unwrap_err().contains("was ahead"));
    assert_eq!(get(&home.restored("restored", &format!("--at {last}")), "a"), "after");
}

#[test]
fn time_at_which_the_log_was_behind_the_clock_gets_a_warning() {
    const EARLY: &str = "were logged too early";
    let home = Home::new(false);
    fs::create_dir(home.path("data")).unwrap();
    let clock = ClockFile::of(&home.path("data"));
    let wall = Clock::default().now();
    let log = LogTime(wall.0 - 3_600_000_000_000);
    clock.write(Some(ClockReading { wall, log })).unwrap();

    let server = home.start("");
    let index = set(&server, "a", "early");
    let time = server.get("/v1/keys/a").header("x-etcd-time").to_owned();
    home.until("status -d data", "behind its clock");
    for line in ["get /a --at", "diff /a --from", "undo /a --dry-run --at"] {
        let printed = home.run(&format!("{line} {time} -d data"));
        assert!(printed.contains("differs from the clock"), "{line}: {printed}");
    }
    assert_eq!(home.run(&format!("get /a --at {index} -d data")), "early\n");
    server.kill();

    // The gap has closed.
    clock.write(None).unwrap();
    let server = home.start("");
    home.back_up(&server, "a", "in time");
    let later = server.get("/v1/keys/a").header("x-etcd-time").to_owned();
    for (at, is_early) in [(time, true), (later, false)] {
        let restore = format!("restore place -d restored-{is_early}");
        for line in ["get /a -d data", "log replay data", restore.as_str()] {
            let printed = home.run(&format!("{line} --at {at}"));
            assert_eq!(printed.contains(EARLY), is_early, "{line}: {printed}");
        }
        for line in ["log export data", "log export data --with-state"] {
            let printed = home.run(&format!("{line} --from {at}"));
            assert_eq!(printed.contains(EARLY), is_early, "{line}: {printed}");
        }
    }
}

#[test]
#[ignore = "slow_machine"]
fn slow_restore_shows_its_progress() {
    let home = Home::new(false);
    with_bases(&home);
    let oldest = home.stored("archive").remove(0);
    let bytes = fs::read(&oldest).unwrap();
    fs::remove_file(&oldest).unwrap();
    assert!(Command::new("mkfifo").arg(&oldest).status().unwrap().success());
    let slow_disk = thread::spawn(move || {
        let mut pipe = File::create(&oldest).unwrap();
        thread::sleep(Duration::from_secs(2));
        pipe.write_all(&bytes).unwrap();
    });
    let printed = home.run("restore place -d restored");
    assert!(printed.contains("INFO reading "), "{printed}");
    slow_disk.join().unwrap();
}

#[test]
fn killed_restore_is_run_again_and_clears_only_its_own_files() {
    let home = Home::new(false);
    with_bases(&home);
    // The restore stops at this pipe.
    let newest = home.stored("archive").pop().unwrap();
    fs::rename(&newest, home.path("aside")).unwrap();
    assert!(Command::new("mkfifo").arg(&newest).status().unwrap().success());
    let mut restore = home.command("restore place -d restored").spawn().unwrap();
    let pipe = File::create(&newest).unwrap();
    assert!(home.try_run("restore place -d restored").unwrap_err().contains("in use"));
    restore.kill().unwrap();
    restore.wait().unwrap();
    drop(pipe);
    fs::rename(home.path("aside"), &newest).unwrap();

    let refused = home.try_run("-c 0 -s 0 -d restored").unwrap_err();
    assert!(refused.contains("a restore was interrupted"), "{refused}");
    fs::write(home.path("restored/notes"), "mine").unwrap();
    assert_eq!(get(&home.restored("restored", ""), "a"), "last");
    assert!(home.path("restored/notes").exists());
    assert!(home.try_run("restore place -d restored").unwrap_err().contains("already holds"));
}
