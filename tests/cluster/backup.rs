//! Disaster recovery: all machines of a cluster are lost under load, and a new one is restored from
//! their backups.

use std::cmp::Reverse;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use etcd_log::NodeId;
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::{Server, WAIT_TIMEOUT, agent, etcd, eventually};

fn run(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{args:?}: {printed}");
    printed
}

/// Replays a log up to an index and returns the output, with the digest; `None` if the log ends
/// before.
fn replayed(dir: &Path, to: u64) -> Option<String> {
    let replay = ["log", "replay", "--at", &to.to_string(), "-d", dir.to_str().unwrap()];
    let output = etcd(&replay).output().unwrap();
    // If the log ends earlier, the replay succeeds with a lower index.
    let index = format!("index: {to}");
    let printed = output.status.success().then(|| String::from_utf8(output.stdout).unwrap());
    printed.filter(|printed| printed.lines().any(|line| line == index))
}

/// The index that every backup must reach before the machines are killed.
const MIN_INDEX: u64 = 100;

/// The index and key of each acknowledged write.
type Acknowledged = Mutex<Vec<(u64, String)>>;

/// Writes one key after the other until the machine is killed.
fn write_to_the_end(machine: usize, url: &str, acknowledged: &Acknowledged) {
    let agent = agent(WAIT_TIMEOUT);
    for number in 0.. {
        let key = format!("{machine}/{number}");
        let written = agent.put(format!("{url}/v1/keys/{key}")).send_form([("value", "x")]);
        let Ok(mut reply) = written.map(ureq::http::Response::into_body) else { return };
        let Ok(body) = reply.read_to_string() else { return };
        if let Some(index) = body.split(r#""index":"#).nth(1) {
            let index = index.trim_end().trim_end_matches('}').parse().unwrap();
            acknowledged.lock().unwrap().push((index, key));
        }
    }
}

/// Kills all machines of a cluster while clients write, and returns the acknowledged writes.
fn lose_under_load(place: &Path) -> Vec<(u64, String)> {
    let args = ["--backup-to", place.to_str().unwrap(), "--backup-interval", "200ms"];
    let mut cluster = Cluster::start(3, &args);
    let acknowledged = Acknowledged::default();
    let urls: Vec<_> = cluster.running().map(|server| server.url.clone()).collect();
    thread::scope(|scope| {
        for (machine, url) in urls.iter().enumerate() {
            let acknowledged = &acknowledged;
            scope.spawn(move || write_to_the_end(machine, url, acknowledged));
        }
        eventually("three machines have backups, and there are many writes", || {
            machines(place).len() == 3 && acknowledged.lock().unwrap().len() > 500
        });
        eventually("each backup has reached the required index", || {
            machines(place).iter().all(|machine| replayed(machine, MIN_INDEX).is_some())
        });
        (0..3).for_each(|at| cluster.kill(at));
    });
    acknowledged.into_inner().unwrap()
}

/// The finished files and the folders in a folder. A killed machine may leave unfinished files.
fn files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files
        .filter(|file| file.is_dir() || file.extension().is_some_and(|it| it == "sealed"))
        .collect()
}

/// The backups of the machines of the only cluster.
fn machines(place: &Path) -> Vec<PathBuf> {
    files(place).first().map_or(Vec::new(), |cluster| files(cluster))
}

/// Damages the longest backup and returns its folder.
fn damage_longest(place: &Path) -> PathBuf {
    let last = |machine: &PathBuf| {
        let names = files(&machine.join("archive")).into_iter();
        let newest =
            names.map(|file| file.to_str().unwrap().rsplit_once('-').unwrap().1.to_owned());
        (newest.max(), Reverse(machine.clone()))
    };
    let machine = machines(place).into_iter().max_by_key(last).unwrap();
    for file in files(&machine.join("archive")) {
        let mut bytes = fs::read(&file).unwrap();
        bytes[40] ^= 1;
        fs::write(&file, bytes).unwrap();
    }
    machine
}

#[test]
#[ignore = "slow_cluster"]
fn lost_cluster_is_restored_from_backups_up_to_the_newest_one() {
    let (place, found) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let acknowledged = lose_under_load(place.path());
    let restore = |into: &Path, args: &[&str]| {
        let (place, into) = (place.path().to_str().unwrap(), into.to_str().unwrap());
        let printed = run(&[&["restore", place, "-d", into], args].concat());
        let (before, rest) = printed.split_once("restored up to index #").unwrap();
        (before.to_owned(), rest.split(',').next().unwrap().parse::<u64>().unwrap())
    };
    let into = found.path().join("one");
    let (_, last) = restore(&into, &[]);
    assert!(acknowledged.iter().any(|(index, _)| *index <= last), "up to {last}");
    // A state restored at any index equals that of the lost machines.
    for _ in 0..10 {
        let at = 1 + NodeId::random().0 % last;
        let then = found.path().join("then");
        assert_eq!(restore(&then, &["--at", &at.to_string()]).1, at);
        let expected = replayed(&into, at);
        assert!(expected.is_some() && replayed(&then, at) == expected, "restored up to {at}");
        fs::remove_dir_all(&then).unwrap();
        for machine in machines(place.path()) {
            // The backup of a machine may end before this index.
            let kept = replayed(&machine, at);
            assert!(kept.is_none() || kept == expected, "{} at {at}", machine.display());
        }
    }
    // If the longest backup is damaged, another one is used, with the flag if that ends earlier.
    let machine = damage_longest(place.path());
    let (skipped, other) = restore(&found.path().join("other"), &["--intact-part"]);
    assert!(skipped.starts_with(&format!("skipped backup {}: ", machine.display())), "{skipped}");
    assert!((MIN_INDEX..=last).contains(&other), "{other} of {last}");
    let longer = machines(place.path()).into_iter().filter(|backup| *backup != machine);
    let longer: Vec<_> = longer.filter(|backup| replayed(backup, other + 1).is_some()).collect();
    assert!(longer.is_empty(), "{longer:?} continue after {other}");
    let server = Server::start(&into);
    for (index, key) in &acknowledged {
        let is_there = server.get(&format!("/v1/keys/{key}")).status == 200;
        assert!(
            is_there || *index > last,
            "{key}, written at {index}, is lost: the backup has everything up to {last}"
        );
    }
    // The other machines start with empty directories and join the restored one.
    let through = ["-C", server.peer_url.trim_start_matches("http://"), "-c", "0", "-s", "0"];
    let other = Server::start_with(&found.path().join("two"), &through);
    let (_, key) = acknowledged.iter().find(|(index, _)| *index <= last).unwrap();
    assert_eq!(other.get(&format!("/v1/keys/{key}")).status, 200);
}
