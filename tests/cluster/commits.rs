//! A read model gets the same commits from a running cluster as from its log.

use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use etcd_follow::{FollowError, Follower, LiveFeedError};
use etcd_log::History;
use etcd_projections::{
    Bookmark, Commit, FeedError, ModelError, ReadModel, Refusal, Success, feed,
};
use tempfile::TempDir;

use crate::support::cluster::Cluster;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Server, etcd, eventually};

/// Keeps every commit, and fails once it has flushed one that sets the key `/end`.
#[derive(Clone, Default)]
struct Commits(Arc<Mutex<Vec<Commit>>>);

impl Commits {
    fn all(&self) -> Vec<Commit> {
        self.0.lock().unwrap().clone()
    }

    fn has(&self, key: &str) -> bool {
        let is_of_key =
            |commit: &Commit| commit.client_changes().any(|it| it.key().as_str() == Some(key));
        self.0.lock().unwrap().iter().any(is_of_key)
    }

    fn follow(&self, urls: Vec<String>) -> JoinHandle<LiveFeedError> {
        let mut model = self.clone();
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(Follower::new(urls).feed(&mut model)).unwrap_err()
        })
    }
}

impl ReadModel for Commits {
    fn bookmark(&self) -> Bookmark {
        self.0.lock().unwrap().last().map_or_default(Commit::bookmark)
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        self.0.lock().unwrap().push(commit.clone());
        Ok(())
    }

    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        assert_eq!(bookmark, self.bookmark());
        if self.has("/end") { Err("the end".into()) } else { Ok(()) }
    }
}

/// Makes a commit of each kind. One is larger than a line of the stream.
fn write(server: &Server, last: &str) {
    let large = "x".repeat(200 << 10);
    for key in ["a", "b", "c", "d"] {
        assert_eq!(server.post(&format!("/v1/keys/large/{key}"), &[("value", &large)]).status, 200);
    }
    assert_eq!(server.delete("/v1/keys/large?recursive=true").status, 200);
    assert_eq!(server.delete("/v1/keys/missing").status, 404);
    assert_eq!(server.post("/v1/keys/brief", &[("value", "x"), ("ttl", "1")]).status, 200);
    eventually("the key expires", || server.get("/v1/keys/brief").status == 404);
    assert_eq!(server.post(&format!("/v1/keys{last}"), &[("value", "x")]).status, 200);
}

#[test]
#[ignore = "slow_cluster"]
fn cluster_and_log_feed_the_same_commits() {
    let mut cluster = Cluster::start(3, &[]);
    let (live, urls) = (Commits::default(), cluster.running().map(|it| it.url.clone()).collect());
    // These come from a replay, the next ones as they are applied, the last from another machine.
    write(cluster.server(0), "/replayed");
    let following = live.follow(urls);
    eventually("the past is fed", || live.has("/replayed"));
    write(cluster.server(1), "/applied");
    eventually("the present is fed", || live.has("/applied"));
    cluster.kill(0);
    cluster.leader_without(0);
    write(cluster.server(1), "/end");
    assert!(matches!(following.join().unwrap(), LiveFeedError::Model(_)));
    // The directory of a killed machine has only the entries that it knew to be committed.
    (0..3).for_each(|_| drop(cluster.server(1).delete("/v1/keys/missing")));
    cluster.kill(1);

    // A model that has a part of them resumes on the log.
    let all = live.all();
    let mut resumed = Commits(Arc::new(Mutex::new(all[..5].to_vec())));
    let ended = feed(History::open(cluster.dir(1)).unwrap(), &mut resumed).unwrap_err();
    assert!(matches!(ended, FeedError::Model(_)), "{ended}");
    assert!(resumed.all().starts_with(&all));
    let count = |result| all.iter().filter(|commit| commit.result == result).count();
    assert_eq!((count(Err(Refusal::KeyNotFound)), count(Ok(Success::Expired))), (3, 3));
    assert_eq!(all.iter().filter(|commit| commit.client_changes().count() == 4).count(), 3);
}

#[test]
fn bookmark_of_another_history_is_refused() {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let [one, other] = dirs.each_ref().map(|dir| Server::start(dir.path()));
    one.post("/v1/keys/end", &[("value", "x")]);
    let mut model = Commits::default();
    model.follow(vec![one.url.clone()]).join().unwrap();
    // First the other history is shorter, then longer.
    for _ in 0..2 {
        let ended = model.follow(vec![other.url.clone()]).join().unwrap();
        assert!(matches!(ended, LiveFeedError::Follow(FollowError::Gone { .. })), "{ended}");
        (0..9).for_each(|_| drop(other.post("/v1/keys/a", &[("value", "x")])));
    }
    other.stop("-TERM");
    let ended = feed(History::open(dirs[1].path()).unwrap(), &mut model).unwrap_err();
    assert!(matches!(ended, FeedError::UnknownBookmark(_)), "{ended}");
    assert_eq!(one.get("/v1/commits?after=7").status, 400);
}

/// The replay of the redacted log starts its digest again at the restore.
#[test]
fn bookmark_of_a_restored_cluster_outlives_an_erasure() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for value in ["secret", "new"] {
        server.post("/v1/keys/pw", &[("value", value)]);
    }
    server.stop("-TERM");
    let recovered = etcd(&["recover", "--force-new-cluster", "-d"]).arg(dir.path()).output();
    assert!(recovered.unwrap().status.success());
    let mut server = Server::start(dir.path());
    server.post("/v1/keys/end", &[("value", "x")]);
    let mut model = Commits::default();
    model.follow(vec![server.url.clone()]).join().unwrap();
    server.post("/v1/erase/pw", &[]);
    server.wait_for_log("from all files");
    let resumed = server.lines(&format!("/v1/commits?after={}", model.bookmark()), &[]).next();
    assert!(resumed.as_ref().unwrap().starts_with(r#"{"commit""#), "{resumed:?}");
    server.stop("-TERM");
    let ended = feed(History::open(dir.path()).unwrap(), &mut model).unwrap_err();
    assert!(matches!(ended, FeedError::Model(_)), "{ended}");
    // From the erasure on, digests are compared again.
    model.0.lock().unwrap().last_mut().unwrap().digest.0 ^= 1;
    let ended = feed(History::open(dir.path()).unwrap(), &mut model).unwrap_err();
    assert!(matches!(ended, FeedError::UnknownBookmark(_)), "{ended}");
}

#[test]
fn only_root_reads_commits_and_they_have_no_password_hash() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    assert_eq!(server.anonymous_client().get("/v1/commits").status, 401);
    assert_eq!(server.client_as("alice", ALICE).get("/v1/commits").status, 403);
    let lines = server.client_as("root", ROOT).lines("/v1/commits");
    let text: String = lines.take_while(|line| !line.contains("/_etcd/auth/enabled")).collect();
    assert!(text.contains("/_etcd/auth/users/alice") && !text.contains("argon2"), "{text}");
}

/// A retry is small in the log, but its commit has the whole first result.
#[test]
fn retries_of_a_large_write_are_streamed_in_pieces() {
    const RETRIES: u64 = 400;
    const VALUE_KIB: u64 = 256;
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let value = "x".repeat(usize::try_from(VALUE_KIB << 10).unwrap());
    assert_eq!(server.put("/v1/keys/large", &[("value", &value)]).status, 200);
    for _ in 0..=RETRIES {
        assert_eq!(server.ask("DELETE", "/v1/keys/large", &[("idempotency-key", "k")]).status, 200);
    }

    let before = server.peak_kib();
    let retry = server.lines("/v1/commits", &[]).find(|line| line.contains("repeated"));
    assert!(retry.unwrap().contains(&value));
    let growth = server.peak_kib() - before;
    assert!(growth < RETRIES * VALUE_KIB / 4, "{growth} KiB");
}
