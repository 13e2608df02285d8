//! The fold of a mirror: what each step does, and when it is refused.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod model;

use etcd_log::{
    Batch, ClusterId, Command, GapCause, Index, KeyPath, KeyRange, LeaseId, LogFormat, LogTime,
    MirrorSource, MirrorStep, MirroredChange, RestoreChange, Revision, Stage, Ttl,
};
use etcd_projections::{Commit, KeyRevisions, KeyState, KeyTree, Mirror, Position, Refusal, State};

const URLS: &str = "http://h:2379";

fn key(text: &str) -> KeyPath {
    KeyPath::exact(text).unwrap()
}

/// Returns a put with the revisions `created` and `modified`, and a version. The lease 0 is none.
fn leased(name: &str, value: &str, revisions: (u64, u64, u64), lease: u64) -> MirroredChange {
    let KeyRevisions { created, modified, version } = revisions.into();
    let (key, value, lease) = (key(name), value.into(), (lease > 0).then_some(LeaseId(lease)));
    MirroredChange::Put { key, value, lease, created, modified, version }
}

fn put(name: &str, value: &str, revisions: (u64, u64, u64)) -> MirroredChange {
    leased(name, value, revisions, 0)
}

fn delete(name: &str) -> MirroredChange {
    MirroredChange::Delete(key(name))
}

fn source(urls: &str, cluster: Option<u64>, is_protected: bool) -> MirrorSource {
    MirrorSource { urls: urls.into(), cluster: cluster.map(ClusterId), is_protected }
}

fn revision(revision: u64, changes: &[MirroredChange]) -> MirrorStep {
    MirrorStep::Revision { revision: Revision(revision), changes: changes.into(), staged: None }
}

fn open(id: u64, cause: GapCause, after: u64) -> MirrorStep {
    MirrorStep::OpenGap { id, cause, after: Revision(after), since: LogTime(id) }
}

fn listed(gap: u64, revision: u64, changes: &[MirroredChange]) -> MirrorStep {
    MirrorStep::Listed { gap, revision: Revision(revision), changes: changes.into() }
}

fn close(id: u64, revision: u64) -> MirrorStep {
    MirrorStep::CloseGap { id, revision: Revision(revision) }
}

fn stage<'k>(keys: impl IntoIterator<Item = &'k KeyPath>, after: Option<Index>) -> Command {
    let changes = keys.into_iter().cloned().map(RestoreChange::Delete).collect();
    Command::Stage(Stage { key: Some(Mirror::key()), after, changes })
}

fn sync(cluster: u64) -> Command {
    Command::Sync { cluster: ClusterId(cluster), format: LogFormat(10) }
}

fn put_of(found: KeyState) -> MirroredChange {
    let KeyState { key, value, lease, revisions, .. } = found;
    let KeyRevisions { created, modified, version } = revisions;
    MirroredChange::Put { key: key.path().clone(), value, lease, created, modified, version }
}

fn keys(tree: &KeyTree) -> Vec<MirroredChange> {
    tree.keys_in(&KeyRange::all()).map(|found| put_of(KeyState::from(&found))).collect()
}

/// Returns the changes of a commit, as a read model sees them.
fn changes(commit: &Commit) -> Vec<MirroredChange> {
    let all = commit.client_changes().map(|change| {
        change.after().map_or_else(|| MirroredChange::Delete(change.key().path().clone()), put_of)
    });
    all.collect()
}

/// Returns a batch that follows a state after a second.
fn next_batch(state: &State, command: Command) -> Batch {
    Batch::new(state.position().time.plus_seconds(1), vec![command])
}

/// A cluster that gets one command at a time.
struct Cluster(State);

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self(State::new(8));
        cluster.run(sync(1));
        cluster
    }

    /// Returns a mirror whose first copy, at revision 10, has these keys.
    fn with_copy(puts: &[MirroredChange]) -> Self {
        let mut cluster = Self::new();
        cluster.accept(MirrorStep::Source(source(URLS, None, false)));
        cluster.accept(open(1, GapCause::First, 1));
        cluster.accept(listed(1, 10, puts));
        cluster.accept(close(1, 10));
        cluster
    }

    fn tree(&self) -> &KeyTree {
        self.0.tree()
    }

    fn mirror(&self) -> &Mirror {
        self.tree().mirror().unwrap()
    }

    /// Returns the cause of each gap, and the revisions before and after it.
    fn gaps(&self) -> Vec<(GapCause, u64, Option<u64>)> {
        let gaps = self.mirror().gaps.iter();
        gaps.map(|it| (it.cause, it.start.revision.0, it.end.map(|end| end.revision.0))).collect()
    }

    fn run(&mut self, command: Command) -> Commit {
        let batch = next_batch(&self.0, command);
        self.0.commit(&batch).remove(0)
    }

    #[track_caller]
    fn accept(&mut self, step: MirrorStep) -> Commit {
        let commit = self.run(Command::Mirror(step));
        assert_eq!(commit.result.as_ref().err(), None);
        commit
    }

    /// Checks that a step is refused for a reason, and changes nothing.
    #[track_caller]
    fn refuse(&mut self, step: MirrorStep, why: &Refusal) {
        let (before, text) = (self.tree().revision(), format!("{step:?}"));
        let commit = self.run(Command::Mirror(step));
        assert_eq!(commit.result.as_ref().err(), Some(why), "{text}");
        assert_eq!((commit.revision, commit.changes.len()), (before, 0), "{text}");
    }

    #[track_caller]
    fn ignore(&mut self, step: MirrorStep) {
        self.refuse(step, &Refusal::NothingToDo);
    }
}

#[test]
fn only_a_cluster_that_has_never_had_keys_becomes_a_mirror() {
    let set = r#"{"set":{"key":"/a","value":"b"}}"#;
    let lease = r#"{"lease":{"id":"1","change":{"grant":30}}}"#;
    for commands in [&[set][..], &[set, r#"{"delete":{"key":"/a"}}"#], &[lease]] {
        let mut cluster = Cluster::new();
        for command in commands {
            cluster.run(serde_json::from_str(command).unwrap());
        }
        cluster.ignore(MirrorStep::Source(source(URLS, None, false)));
    }
    let mut cluster = Cluster::new();
    cluster.ignore(open(1, GapCause::First, 1));
    cluster.ignore(MirrorStep::Diverged("why".into()));
    cluster.accept(MirrorStep::Source(source(URLS, None, false)));
    assert!(!cluster.mirror().is_complete());
    cluster.ignore(revision(2, &[put("/a", "1", (2, 2, 1))]));
}

#[test]
fn source_keeps_its_cluster_and_its_protection() {
    let mut cluster = Cluster::with_copy(&[]);
    cluster.accept(MirrorStep::Source(source(URLS, Some(7), true)));
    cluster.ignore(MirrorStep::Source(source(URLS, Some(8), true)));
    cluster.accept(MirrorStep::Source(source("unix://a b", None, false)));
    assert_eq!(cluster.mirror().source, source("unix://a b", Some(7), true));
}

#[test]
fn clients_change_no_keys_and_leases_but_accounts_and_retention() {
    let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 2, 1))]);
    let mut refusal = |text: &str| cluster.run(serde_json::from_str(text).unwrap()).result.err();
    for text in [
        r#"{"set":{"key":"/a","value":"b"}}"#,
        r#"{"by":{"user":"root","do":{"delete":{"key":"/a"}}}}"#,
        r#"{"from":{"address":"::1","do":{"deleteTree":{"key":"/a"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"create":{"key":"/b","value":"b"}}}}"#,
        r#"{"refresh":{"key":"/a","ttl":5}}"#,
        r#"{"restore":{"key":"/a","at":3,"base":9,"changes":[{"delete":"/a"}]}}"#,
        r#"{"stage":{"changes":[{"delete":"/a"}]}}"#,
        r#"{"txn":{"then":[{"put":{"key":"/a","value":"b"}}]}}"#,
        r#"{"lease":{"id":"1","change":{"grant":30}}}"#,
        r#"{"extendLeases":{"from":"2013-07-11T20:31:12Z"}}"#,
        r#"{"quota":{"prefix":"/a","bytes":1}}"#,
    ] {
        assert_eq!(refusal(text), Some(Refusal::Mirror(URLS.into())), "{text}");
    }
    for text in [
        r#"{"role":{"name":"dev","change":"add"}}"#,
        r#"{"retain":{"range":"/a,/b","seconds":60}}"#,
        r#"{"compact":{"revision":10}}"#,
    ] {
        assert_eq!(refusal(text), None, "{text}");
    }
}

#[test]
fn only_the_next_revision_is_recorded() {
    let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 5, 3))]);
    let next = [put("/a", "2", (2, 11, 4)), put("b", "1", (11, 11, 1))];
    cluster.ignore(revision(12, &[delete("/a")]));
    cluster.ignore(revision(11, &[]));
    let commit = cluster.accept(revision(11, &next));
    assert_eq!((commit.revision, changes(&commit)), (Revision(11), next.to_vec()));
    cluster.ignore(revision(11, &next));
    assert_eq!(keys(cluster.tree()), next);
}

#[test]
fn key_may_change_several_times_in_a_revision() {
    let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 5, 3))]);
    let all = [
        put("/a", "2", (2, 11, 4)),
        delete("/a"),
        put("/a", "3", (11, 11, 1)),
        put("/a", "4", (11, 11, 2)),
        put("/d/b", "5", (11, 11, 1)),
        delete("/d/b"),
    ];
    let commit = cluster.accept(revision(11, &all));
    assert_eq!(changes(&commit), all);
    assert!(commit.changes.iter().all(|change| change.revision() == Revision(11)));
    assert_eq!(keys(cluster.tree()), all[3..4]);
    assert!(!cluster.tree().is_directory(&key("/d")));
}

#[test]
fn revision_that_does_not_continue_the_versions_is_refused_whole() {
    let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 5, 3))]);
    let fitting = put("/c", "1", (11, 11, 1));
    for wrong in [
        put("/a", "2", (2, 11, 5)),
        put("/a", "2", (3, 11, 4)),
        put("/a", "2", (2, 10, 4)),
        put("/a", "2", (11, 11, 1)),
        put("/b", "2", (2, 11, 2)),
        delete("/b"),
        fitting.clone(),
    ] {
        let why = Refusal::OtherHistory(wrong.key().unwrap().clone());
        cluster.refuse(revision(11, &[fitting.clone(), wrong]), &why);
    }
    let reserved = revision(11, &[fitting, delete("/_etcd/cluster")]);
    cluster.refuse(reserved, &Refusal::Reserved(key("/_etcd/cluster")));
}

#[test]
fn staged_deletions_take_their_places_in_one_revision() {
    let copy = ["/a", "/b", "/c"].map(|name| put(name, "1", (2, 2, 1)));
    let mut cluster = Cluster::with_copy(&copy);
    let first = cluster.run(stage(&[key("/a")], None)).position.index;
    let last = cluster.run(stage(&[key("/b"), key("/c")], Some(first))).position.index;
    assert_eq!((cluster.tree().revision(), keys(cluster.tree())), (Revision(10), copy.to_vec()));

    let again = put("/b", "2", (11, 11, 1));
    let step = |staged| MirrorStep::Revision {
        revision: Revision(11),
        changes: vec![MirroredChange::Staged(2), again.clone(), MirroredChange::Staged(1)],
        staged: Some(staged),
    };
    cluster.refuse(step(first), &Refusal::NotStaged(first));
    let changes_of_two = vec![MirroredChange::Staged(2)];
    cluster.ignore(MirrorStep::Revision {
        revision: Revision(11),
        changes: changes_of_two,
        staged: Some(last),
    });
    let commit = cluster.accept(step(last));
    assert_eq!(changes(&commit), [delete("/a"), delete("/b"), again, delete("/c")]);
    assert_eq!((commit.revision, cluster.0.staged().total_bytes()), (Revision(11), 0));
}

#[test]
fn lease_exists_while_it_has_keys_and_never_expires() {
    let copy = [leased("/a", "1", (2, 2, 1), 7), leased("/b", "1", (3, 3, 1), 7)];
    let (mut cluster, id) = (Cluster::with_copy(&copy), LeaseId(7));
    let ttl = |cluster: &Cluster| cluster.tree().leases().get(id).map(|lease| lease.ttl.get());
    let lifetime = |seconds| MirrorStep::Lifetimes(vec![(id, Ttl::new(seconds).unwrap())]);
    assert_eq!((ttl(&cluster), cluster.tree().leases().is_assumed(id)), (Some(60), true));
    cluster.accept(lifetime(5));
    cluster.ignore(lifetime(9));
    assert_eq!((ttl(&cluster), cluster.tree().leases().is_assumed(id)), (Some(5), false));

    cluster.0.commit(&Batch::new(LogTime(0).plus_seconds(1_000_000), Vec::new()));
    assert_eq!(keys(cluster.tree()), copy);

    // Within a revision, it may have no keys and keep its lifetime.
    let moved = [delete("/a"), put("/b", "2", (3, 11, 2)), leased("/c", "1", (11, 11, 1), 7)];
    cluster.accept(revision(11, &moved));
    assert_eq!((ttl(&cluster), cluster.tree().leases().keys(id)), (Some(5), vec![key("/c")]));
    cluster.accept(revision(12, &[delete("/c")]));
    cluster.ignore(lifetime(5));
    assert!(cluster.tree().leases().is_empty());
}

#[test]
fn listing_gives_keys_any_revisions_and_hides_what_lies_between() {
    let copy = ["/a", "/b", "/c"].map(|name| put(name, "1", (2, 9, 5)));
    let mut cluster = Cluster::with_copy(&copy);
    let before = cluster.0.position();
    cluster.accept(open(2, GapCause::Compacted, 10));
    // A restored source has brought back an earlier value of the first key.
    let found = [put("/a", "0", (2, 3, 2)), put("/b", "2", (15, 18, 3)), delete("/c")];
    let commit = cluster.accept(listed(2, 20, &found));
    assert_eq!((commit.revision, changes(&commit)), (Revision(20), found.to_vec()));
    assert_eq!(cluster.accept(listed(2, 21, &[delete("/c")])).revision, Revision(21));
    assert!(!cluster.mirror().is_complete());
    cluster.ignore(revision(22, &[delete("/a")]));

    let end = cluster.accept(close(2, 25));
    let after = end.position;
    assert_eq!(keys(cluster.tree()), found[..2]);
    let gap = cluster.mirror().gaps[1];
    assert_eq!((gap.start.position, gap.end.unwrap().position), (before, after));
    assert_eq!((commit.gaps().count(), end.gaps().collect()), (0, vec![gap]));
    let positions = [before, commit.position, after];
    assert_eq!(positions.map(|at| gap.hides_position(at)), [false, true, false]);
    let revisions = [10, 11, 24, 25].map(Revision);
    assert_eq!(revisions.map(|at| gap.hides_revision(at)), [false, true, true, false]);
    let times = [gap.since, before.time, after.time];
    assert_eq!(times.map(|at| gap.hides_time(at)), [false, true, false]);
    cluster.accept(revision(26, &[put("/a", "3", (2, 26, 3))]));
}

#[test]
fn no_state_before_the_first_copy_is_one_of_the_source() {
    let gap = Cluster::with_copy(&[put("/a", "1", (2, 2, 1))]).mirror().gaps[0];
    assert!(gap.hides_position(Position::default()) && gap.hides_position(gap.start.position));
    assert_eq!([0, 1, 9, 10].map(|at| gap.hides_revision(Revision(at))), [true, true, true, false]);
}

#[test]
fn impossible_listings_are_refused() {
    let mut cluster = Cluster::with_copy(&[]);
    cluster.accept(open(2, GapCause::Backlog, 10));
    cluster.ignore(listed(2, 10, &[]));
    cluster.accept(listed(2, 20, &[]));
    for revision in [19, u64::MAX] {
        cluster.ignore(listed(2, revision, &[]));
        cluster.ignore(close(2, revision));
    }
    for revisions in [(5, 4, 1), (5, 21, 2), (5, 5, 0), (5, 6, u64::MAX)] {
        let step = listed(2, 20, &[put("/a", "1", revisions)]);
        cluster.refuse(step, &Refusal::OtherHistory(key("/a")));
    }
    let reserved = listed(2, 20, &[delete("/_etcd/cluster")]);
    cluster.refuse(reserved, &Refusal::Reserved(key("/_etcd/cluster")));
}

#[test]
fn new_leader_continues_a_listing_and_steps_of_the_earlier_one_are_refused() {
    let mut cluster = Cluster::with_copy(&[]);
    cluster.accept(open(2, GapCause::Compacted, 10));
    cluster.accept(listed(2, 20, &[put("/a", "1", (12, 12, 1))]));
    cluster.accept(open(3, GapCause::Backlog, 20));
    cluster.ignore(open(2, GapCause::Compacted, 10));
    cluster.ignore(open(4, GapCause::Late, 20));
    cluster.ignore(listed(2, 21, &[delete("/a")]));
    cluster.ignore(close(2, 21));
    cluster.accept(close(3, 30));
    cluster.ignore(listed(3, 31, &[delete("/a")]));
    cluster.ignore(close(3, 31));
    assert_eq!(cluster.gaps()[1..], [(GapCause::Compacted, 10, Some(30))]);
    assert_eq!(cluster.mirror().gaps[1].since, LogTime(2));
}

#[test]
fn late_gap_lacks_only_times_and_ends_when_a_listing_begins() {
    let mut cluster = Cluster::with_copy(&[]);
    cluster.accept(open(2, GapCause::Late, 10));
    cluster.ignore(open(3, GapCause::Late, 10));
    cluster.ignore(listed(2, 20, &[]));
    let at = cluster.accept(revision(11, &[put("/a", "1", (11, 11, 1))])).position;
    assert_eq!(cluster.accept(close(2, 99)).revision, Revision(11));
    let gap = cluster.mirror().gaps[1];
    assert!(gap.hides_time(at.time) && !gap.hides_position(at) && !gap.lacks_changes());

    cluster.accept(open(3, GapCause::Late, 11));
    cluster.accept(revision(12, &[delete("/a")]));
    cluster.accept(open(4, GapCause::Skipped, 12));
    let (late, skipped) = (GapCause::Late, GapCause::Skipped);
    let expected = [(late, 10, Some(11)), (late, 11, Some(12)), (skipped, 12, None)];
    assert_eq!(cluster.gaps()[1..], expected);
}

#[test]
fn late_gap_without_changes_leaves_no_trace() {
    let mut cluster = Cluster::with_copy(&[]);
    cluster.accept(open(2, GapCause::Late, 10));
    cluster.accept(close(2, 10));
    cluster.accept(open(3, GapCause::Late, 10));
    cluster.accept(open(4, GapCause::Backlog, 10));
    assert_eq!(cluster.gaps()[1..], [(GapCause::Backlog, 10, None)]);
}

#[test]
#[ignore = "slow_computing"]
fn frequent_late_gaps_hide_no_revision() {
    let mut cluster = Cluster::with_copy(&[]);
    for after in 10..1020 {
        cluster.accept(open(after, GapCause::Late, after));
        cluster.accept(revision(after + 1, &[put("/a", "1", (11, after + 1, after - 9))]));
        cluster.accept(close(after, after + 1));
    }
    let gaps = cluster.gaps();
    assert_eq!((gaps.len(), gaps[0]), (1000, (GapCause::First, 1, Some(10))));
    assert_eq!(gaps[1], (GapCause::Late, 10, Some(22)));
}

#[test]
#[ignore = "slow_computing"]
fn beyond_a_thousand_gaps_two_become_one() {
    let mut cluster = Cluster::with_copy(&[]);
    for after in 10..1010 {
        assert_eq!(cluster.mirror().gaps.len() as u64, after - 9);
        cluster.accept(open(after, GapCause::Backlog, after));
        cluster.accept(close(after, after + 1));
    }
    let gaps = cluster.gaps();
    assert_eq!(gaps[..2], [(GapCause::First, 1, Some(11)), (GapCause::Backlog, 11, Some(12))]);
    assert_eq!(gaps[999..], [(GapCause::Backlog, 1009, Some(1010))]);
}

#[test]
fn notes_take_no_revision_and_a_divergence_ends_the_recording() {
    let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 2, 1))]);
    let now = cluster.accept(MirrorStep::Current(LogTime::MAX)).position.time;
    cluster.accept(MirrorStep::Current(LogTime(1)));
    assert_eq!(cluster.mirror().current_at, now, "it is never ahead, and never goes back");

    let verified = MirrorStep::Verified { revision: Revision(10), keys: 1 };
    let time = cluster.accept(verified.clone()).position.time;
    let found = cluster.mirror().verified.map(|it| (it.revision, it.keys));
    assert_eq!((found, cluster.mirror().compared_at()), (Some((Revision(10), 1)), Some(time)));

    assert_eq!(cluster.accept(MirrorStep::Diverged("first".into())).revision, Revision(10));
    cluster.ignore(MirrorStep::Diverged("second".into()));
    cluster.ignore(revision(11, &[delete("/a")]));
    cluster.ignore(open(2, GapCause::Compacted, 10));
    cluster.ignore(MirrorStep::Current(time));
    cluster.ignore(verified);
    assert_eq!(cluster.mirror().diverged.as_deref(), Some("first"));
}

#[test]
fn divergence_at_the_start_of_a_listing_leaves_the_keys_complete() {
    for (changes, is_complete) in [(None, true), (Some([delete("/a")]), false)] {
        let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 2, 1))]);
        cluster.accept(open(2, GapCause::Compacted, 10));
        if let Some(changes) = changes {
            cluster.accept(listed(2, 20, &changes));
        }
        cluster.accept(MirrorStep::Diverged("why".into()));
        assert_eq!(cluster.mirror().is_complete(), is_complete);
    }
}

#[test]
fn restored_mirror_keeps_the_revisions_of_its_source() {
    let mut cluster = Cluster::with_copy(&[put("/a", "1", (2, 2, 1))]);
    cluster.run(Command::Skip {});
    assert_eq!(cluster.run(sync(2)).revision, Revision(10));
    cluster.accept(revision(11, &[put("/a", "2", (2, 11, 2))]));
    cluster.accept(open(2, GapCause::Compacted, 11));
    assert_eq!(cluster.gaps(), [(GapCause::First, 1, Some(10)), (GapCause::Compacted, 11, None)]);
}
