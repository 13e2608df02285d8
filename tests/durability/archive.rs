//! The archive of a real process: history served from sealed files, backups by copying, deletion of
//! old files, and detection of damage.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::support::{Server, etcd, eventually};

const ARGS: [&str; 12] = [
    "-c",
    "0",
    "-s",
    "0",
    "-m",
    "10",
    "--segment-bytes",
    "4096",
    "--checkpoint-bytes",
    "8000",
    "--retain",
    "forever",
];

/// The number of keys that are set.
const KEYS: u64 = 200;

fn sealed(dir: &Path) -> Vec<PathBuf> {
    let Ok(files) = fs::read_dir(dir.join("archive")) else { return Vec::new() };
    let paths = files.map(|file| file.unwrap().path());
    let mut sealed: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|end| end == "sealed")).collect();
    sealed.sort();
    sealed
}

/// Starts a machine and writes some history.
fn filled(dir: &Path, args: &[&str]) -> Server {
    let server = Server::start_with(dir, args);
    let value = "v".repeat(100);
    for number in 0..KEYS {
        server.post(&format!("/v1/keys/k/{number}"), &[("value", &value)]);
    }
    server
}

/// Starts a machine with most of its history in sealed files.
fn with_sealed_history(dir: &Path) -> Server {
    let server = filled(dir, &ARGS);
    eventually("five files are sealed", || sealed(dir).len() >= 5);
    server
}

/// The numbers of the keys that a watch from an index sees, in order.
fn watched(server: &Server, index: u64, count: usize) -> Vec<u64> {
    let lines = server.lines(&format!("/v1/watch/k?stream=true&index={index}"), &[]);
    let number = |line: String| -> u64 {
        let (_, rest) = line.split_once(r#""key":"/k/"#).unwrap();
        rest.split('"').next().unwrap().parse().unwrap()
    };
    lines.map(number).take(count).collect()
}

fn verify(dir: &Path) -> (bool, String) {
    let output = etcd(&["log", "verify", "-d"]).arg(dir).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap() {
        let path = file.unwrap().path();
        if let Err(error) = fs::copy(&path, to.join(path.file_name().unwrap())) {
            // A running machine renames its draft.
            assert!(path.ends_with("draft.tmp"), "{}: {error}", path.display());
        }
    }
}

#[test]
fn watch_continues_from_sealed_files_to_live_events() {
    let dir = TempDir::new().unwrap();
    let server = with_sealed_history(dir.path());
    let all: Vec<_> = (0..KEYS).collect();
    assert_eq!(watched(&server, 3, all.len()), all);
    assert_eq!(watched(&server, 103, 20), all[100..120]);
    assert!(server.stop("-TERM").0.success());
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(watched(&server, 3, all.len()), all);
}

#[test]
fn start_from_sealed_history_writes_no_checkpoint() {
    let dir = TempDir::new().unwrap();
    let server = with_sealed_history(dir.path());
    assert!(server.stop("-TERM").0.success());
    let checkpoints = || fs::read_dir(dir.path().join("checkpoints")).unwrap().count();
    let before = checkpoints();
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(server.get("/v1/keys/k/0").status, 200);
    assert_eq!(checkpoints(), before);
}

#[test]
fn copy_of_the_archive_is_a_backup() {
    let dir = TempDir::new().unwrap();
    let server = with_sealed_history(dir.path());
    let backup = TempDir::new().unwrap();
    // The machine continues to write meanwhile.
    copy(&dir.path().join("archive"), &backup.path().join("archive"));
    drop(server);
    let (good, text) = verify(backup.path());
    assert!(good && text.starts_with("good: "), "{text}");
    let exported = etcd(&["log", "export", "-d"]).arg(backup.path()).output().unwrap();
    assert!(exported.status.success());
    let recorded = backup.path().join("recorded.jsonl");
    fs::write(&recorded, exported.stdout).unwrap();
    let restored = TempDir::new().unwrap();
    let imported = etcd(&["log", "import"])
        .arg(recorded)
        .arg("-d")
        .arg(restored.path().join("data"))
        .output()
        .unwrap();
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
    let server = Server::start_with(&restored.path().join("data"), &ARGS);
    assert_eq!(server.get("/v1/keys/k/10").status, 200);
}

#[test]
fn deleted_history_is_reported_as_deleted() {
    let dir = TempDir::new().unwrap();
    let mut args = ARGS;
    args[11] = "2000B";
    let server = filled(dir.path(), &args);
    eventually("the oldest history is deleted", || server.get("/v1/watch/k?index=3").status == 410);
    eventually("no more history is deleted", || {
        let gone = server.get("/v1/watch/k?index=3").body;
        let (start, oldest) = gone.trim_end().rsplit_once(' ').unwrap();
        assert_eq!(start, "watch from index: 3 is no longer kept; the oldest is");
        let oldest: u64 = oldest.parse().unwrap();
        assert!(oldest > 4, "{gone}");
        let stream = server.get("/v1/watch/k?index=3&stream=true");
        let seen = server.get(&format!("/v1/watch/k?index={oldest}")).body;
        if server.get("/v1/watch/k?index=3").body != gone {
            return false;
        }
        // A stream returns the same error, before its body begins.
        assert_eq!((stream.status, &stream.body[..]), (410, &gone[..]));
        // The oldest index in the error can in fact be watched.
        assert!(seen.contains(&format!(r#""key":"/k/{}""#, oldest - 3)), "{oldest}: {seen}");
        true
    });
    assert!(server.stop("-TERM").0.success());
    let (good, text) = verify(dir.path());
    assert!(good, "{text}");
    let server = Server::start_with(dir.path(), &args);
    assert_eq!(server.get("/v1/keys/k/0").status, 200);
    assert_eq!(server.get("/v1/watch/k?index=3").status, 410);
}

#[test]
fn machine_serves_keys_although_its_history_is_damaged() {
    let dir = TempDir::new().unwrap();
    let server = with_sealed_history(dir.path());
    assert!(server.stop("-TERM").0.success());
    let path = &sealed(dir.path())[1];
    let mut bytes = fs::read(path).unwrap();
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
    let (good, text) = verify(dir.path());
    let expected = format!("{} is damaged at byte 16", path.display());
    assert!(!good && text.contains(&expected), "{text}");
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(server.get("/v1/keys/k/0").status, 200);
    // The damage is detected in the background, without a request.
    eventually("the damage is reported", || {
        server
            .startup_log
            .iter()
            .chain(&server.new_log_lines())
            .any(|line| line.contains(&expected))
    });
    let ready = server.get("/readyz");
    let failed = "[-]archive_intact failed: sealed file damaged";
    assert!(ready.status == 503 && ready.body.contains(failed), "{}", ready.body);
    assert_eq!(server.get("/readyz?exclude=archive_intact").status, 200);
    assert_eq!(server.post("/v1/keys/a", &[("value", "x")]).status, 200);
}

/// A stream that reaches damaged history ends with an error line that names the last event sent. A
/// new watch from there is refused.
#[test]
fn stream_that_reaches_damage_ends_with_an_error() {
    let dir = TempDir::new().unwrap();
    assert!(with_sealed_history(dir.path()).stop("-TERM").0.success());
    // Without stored events, the history has to be restored from the log.
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    let path = &sealed(dir.path())[1];
    let mut bytes = fs::read(path).unwrap();
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let why = |last: usize| format!("the log cannot be read; resume after event {last}");
    // The stream ends regularly, so the connection can be reused.
    let lines: Vec<_> = server.lines("/v1/watch/?stream=true&after=0", &[]).collect();
    let (error, events) = lines.split_last().unwrap();
    assert!(!events.is_empty(), "{error}");
    for (line, number) in events.iter().zip(1..) {
        assert!(line.contains(&format!(r#""event":{number},"#)), "{number}: {line}");
    }
    assert_eq!(*error, format!(r#"{{"error":"{}"}}"#, why(events.len())));
    let accept = [("Accept", "text/event-stream")];
    let lines: Vec<_> = server.lines("/v1/watch/?after=0", &accept).collect();
    let words = format!(r#"data: {{"error":"{}"}}"#, why(events.len()));
    assert_eq!(lines[3 * events.len()..], ["event: error", &words, ""]);
    for fields in ["", "&stream=true"] {
        let refused = server.get(&format!("/v1/watch/?after={}{fields}", events.len()));
        assert_eq!((refused.status, &*refused.body), (500, "the log cannot be read\n"));
    }
    assert_eq!(server.get("/v1/watch/k?index=202").status, 200);
}
