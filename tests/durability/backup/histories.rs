//! A series is one history: after a rollback, another one begins, and a restore asks which.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::home::{Home, files, flip_bit, random_value, set};
use crate::support::port::kept_port;
use crate::support::{Server, eventually};

fn keys_below(server: &Server, directory: &str) -> usize {
    (0..20).filter(|key| server.get(&format!("/v1/keys/{directory}/{key}")).status == 200).count()
}

/// Writes five keys below `lost`, and puts the directory back. Returns the last index that is lost.
fn lose_five_keys(home: &Home) -> u64 {
    home.start("").stop("-TERM");
    home.rolled_back(|server| {
        (0..5).map(|key| home.back_up(server, &format!("lost/{key}"), "x")).last().unwrap()
    })
}

/// Writes keys below `new`, and only then lets the machine see a place.
fn write_other_keys(home: &Home, count: usize, place: &str) {
    let server = home.start_with("");
    for key in 0..count {
        set(&server, &format!("new/{key}"), "x");
    }
    server.stop("-TERM");
    home.begin_series(place);
    let server = home.start_with(&format!("--backup-to {place} --backup-interval 50ms"));
    let last = format!(" to {} ", set(&server, "last", "x"));
    eventually("it is backed up, and verified", || {
        server.get("/metrics").body.contains("etcd_backup_verified_age_seconds")
            && home.run(&format!("backup list {place}")).lines().last().unwrap().contains(&last)
    });
}

/// Restores each choice that a restore names, and returns its lost and its new keys.
fn choices(home: &Home, places: &str) -> Vec<[usize; 2]> {
    let refused = home.try_run(&format!("restore {places} -i key -d restored")).unwrap_err();
    assert!(refused.contains("have diverged") && !home.path("restored").exists(), "{refused}");
    let restore = |(at, choice)| {
        home.run(&format!("restore {choice} -i key -d choice-{at}"));
        let server = Server::start(&home.path(&format!("choice-{at}")));
        [keys_below(&server, "lost"), keys_below(&server, "new")]
    };
    // A warning before it may name a series, too.
    let (_, named) = refused.split_once("have diverged").unwrap();
    named.split(' ').filter(|word| word.contains('/')).enumerate().map(restore).collect()
}

#[test]
fn rollback_begins_another_series_however_much_is_written_after_it() {
    for (is_encrypted, count) in [(true, 20), (true, 1), (false, 20), (false, 3)] {
        let home = Home::new(is_encrypted);
        lose_five_keys(&home);
        write_other_keys(&home, count, "place");
        home.run("backup verify place -i key");
        assert_eq!(choices(&home, "place"), [[0, count], [5, 0]]);
    }
}

#[test]
fn series_at_several_places_are_compared() {
    let home = Home::new(false);
    home.start_with("").stop("-TERM");
    home.run("backup make early -d data");
    let last = lose_five_keys(&home);
    let restored = home.run("restore early place -d longest");
    assert!(restored.contains(&format!("up to index #{last},")), "{restored}");
    write_other_keys(&home, 2, "elsewhere");
    assert_eq!(choices(&home, "early place elsewhere"), [[0, 2], [5, 0]]);
}

#[test]
fn damaged_series_is_no_choice_if_another_one_has_its_state() {
    let damages: [fn(&Path); 2] = [flip_bit, |file| fs::remove_file(file).unwrap()];
    for damage in damages {
        let home = Home::new(false);
        lose_five_keys(&home);
        let server = home.start_with("");
        set(&server, "new/0", "x");
        let mut parts = Vec::new();
        // The end of the damaged series stays readable, so it is the first of its history.
        while parts.len() < 2 {
            set(&server, "filler", &random_value(400_000));
            home.run("backup make damaged -d data");
            parts = files(&home.path("damaged"));
            parts.retain(|file| file.parent().unwrap().ends_with("archive"));
        }
        home.run("backup make intact -d data");
        damage(parts.iter().min().unwrap());
        assert_eq!(choices(&home, "place damaged intact"), [[0, 1], [5, 0]]);
    }
}

/// Releases before 0.8.0 have written no records.
#[test]
fn rollback_is_told_by_the_time_of_a_file_without_a_record() {
    let home = Home::new(true);
    lose_five_keys(&home);
    fs::remove_dir_all(home.series().join("records")).unwrap();
    let newest = fs::File::open(home.stored("archive").pop().unwrap()).unwrap();
    newest.set_modified(SystemTime::now() - Duration::from_secs(10)).unwrap();
    write_other_keys(&home, 20, "place");
    assert_eq!(choices(&home, "place"), [[0, 20], [5, 0]]);
}

/// As after `cp -r`, the times of the files tell nothing either.
#[test]
fn files_without_records_are_not_trusted_with_the_newest_state() {
    let home = Home::new(true);
    lose_five_keys(&home);
    fs::remove_dir_all(home.series().join("records")).unwrap();
    for part in home.stored("archive") {
        let later = SystemTime::now() + Duration::from_hours(1);
        fs::File::open(part).unwrap().set_modified(later).unwrap();
    }
    write_other_keys(&home, 20, "place");
    let restored = home.restored("restored", "");
    assert_eq!([keys_below(&restored, "lost"), keys_below(&restored, "new")], [0, 20]);
}

#[test]
fn two_running_copies_of_a_directory_do_not_mix_their_histories() {
    let home = Home::new(false);
    let start = |dir: &str, ports: &str| {
        let flags = format!("{ports} -d {dir} --backup-to place --backup-interval 50ms");
        Server::start_command(&mut home.command(&flags))
    };
    // With other ports, the first would log a command, for which the second would stop.
    let ports = format!("-c {} -s {}", kept_port(), kept_port());
    start("data", &ports).stop("-TERM");
    home.copy("data", "copy");
    let one = start("data", &ports);
    // The second would also stop if it found the first at their address.
    one.signal("-STOP");
    let other = start("copy", "-c 0 -s 0");
    one.signal("-CONT");
    let mut last = [0; 2];
    for key in 0..20 {
        last[0] = set(&one, &format!("lost/{key}"), "x");
        last[1] = set(&other, &format!("new/{key}"), "x");
    }
    eventually("both are backed up", || {
        let listed = home.run("backup list place");
        last.iter().all(|last| listed.contains(&format!(" to {last} ")))
            && home.try_run("backup verify place").is_ok()
    });
    drop((one, other));
    let mut restored = choices(&home, "place");
    restored.sort_unstable();
    assert_eq!(restored, [[0, 20], [20, 0]]);
}
