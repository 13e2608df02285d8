//! The files and directories at and below a key, now or at a point in time, for the v1 API.

use std::borrow::Cow;
use std::sync::OnceLock;
use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_base::util::scope::Scope;
use etcd_cluster::reads_and_writes::View;
use etcd_log::{EventNumber, KeyPath, KeyRange, LeaseId, LogId, LogTime};
use etcd_projections::{KeyTree, KeyedEntry, LeaseOffset, Position, TreeEntry, lease_key};
use etcd_storage::events::{
    ChangedKey, ChangedKeys, Effect, EventSpan, EventStore, KeyEvent, Subject,
};
use itertools::{Either, Itertools as _};

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::moment::{PointInTime, Reached};
use super::reader::{Items, Reader, Refreshes, Unread, merge};

/// A step of a traversal: an entry, or `None` for something that was passed.
pub type Step<'a> = Option<(KeyPath, Cow<'a, TreeEntry>)>;

/// A key and everything below it. For the past, its methods block on disk reads.
#[derive(Debug)]
pub struct TreeView {
    now: View,
    key: KeyPath,
    since: Option<Box<Since>>,
    /// The entry of the key: its value, if it is a directory and has one.
    entry: Option<TreeEntry>,
    is_directory: bool,
    /// The range of a prefix, to which the files are limited; `None` for the whole subtree.
    range: Option<KeyRange>,
}

/// What has changed since a position.
#[derive(Debug)]
struct Since {
    then: Position,
    reader: Reader,
    changed: ChangedKeys,
    /// They are only searched once a key with a deadline is read.
    refreshes: OnceLock<Result<Refreshes, PastError>>,
}

/// How a view is traversed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traversal<'s> {
    /// The first entry, relative to the key of the view; empty for the beginning.
    pub start: &'s [u8],
    /// How many entries will probably be read.
    pub expected: Option<usize>,
    /// Whether a key with a lease has the deadline of that, if it is earlier than its own.
    pub shows_leases: bool,
}

/// An entry whose deadline is not final.
struct Node<'a> {
    key: KeyPath,
    entry: Cow<'a, TreeEntry>,
    /// The event that has replaced it, and its lease until then.
    replaced: Option<(EventNumber, Option<LeaseId>)>,
}

/// What a changed key is in a directory. Of those with the same name, the directory is listed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Directory,
    File,
    Deeper,
}

impl Past {
    /// Returns the keys of a scope at a point in time, from this machine's applied state. A relative
    /// point in time refers to `now`. Also returns what `first` reads of it, which is repeated if events are missing.
    ///
    /// # Errors
    ///
    /// If the point in time is in the future, or no longer kept, or the view is not ready within `timeout`.
    pub async fn view_at<T>(
        &self,
        (moment, now): (PointInTime, LogTime),
        scope: &Scope,
        timeout: Duration,
        first: impl Fn(&TreeView) -> Result<T, PastError>,
    ) -> Result<(TreeView, T), PastError> {
        let locate = move |past: &Self, events: &EventStore, view: &View| {
            past.position_at(events, moment, &Reached::of(view, now))
        };
        self.located_view(locate, scope, timeout, first).await
    }

    /// As [`Self::view_at`], at the position of an earlier response.
    pub async fn view_at_position<T>(
        &self,
        position: Position,
        scope: &Scope,
        timeout: Duration,
        first: impl Fn(&TreeView) -> Result<T, PastError>,
    ) -> Result<(TreeView, T), PastError> {
        let locate = move |past: &Self, events: &EventStore, view: &View| {
            past.checked_position(events, position, &Reached::of(view, view.time))
        };
        self.located_view(locate, scope, timeout, first).await
    }

    /// Returns the keys of a scope at the position that `locate` finds, which may block on disk reads.
    async fn located_view<T>(
        &self,
        locate: impl Fn(&Self, &EventStore, &View) -> Result<Position, PastError>
        + Copy
        + Send
        + 'static,
        scope: &Scope,
        timeout: Duration,
        first: impl Fn(&TreeView) -> Result<T, PastError>,
    ) -> Result<(TreeView, T), PastError> {
        let (deadline, first) = (Deadline::after(timeout), &first);
        self.once_stored(deadline, |reader, view| async move {
            let (past, key) = (self.clone(), scope.directory());
            let looking = deadline.within(move || {
                let then = locate(&past, &reader.events, &view)?;
                TreeView::at(reader, view, key, then)
            });
            let view = looking.await?.within(scope);
            first(&view).map(|read| (view, read))
        })
        .await
    }
}

impl TreeView {
    /// Returns a key and everything below it as a view has them.
    pub fn current(now: View, key: KeyPath) -> Self {
        let (entry, is_directory) = (now.tree.entry(&key).cloned(), now.tree.is_directory(&key));
        Self { now, key, since: None, entry, is_directory, range: None }
    }

    /// Returns the keys of a scope as a view has them.
    pub fn of_scope(now: View, scope: &Scope) -> Self {
        Self::current(now, scope.directory()).within(scope)
    }

    /// Limits the view of a scope's directory to the scope. The directory of a prefix always exists, so that
    /// nothing reveals the keys beside the prefix. Its children are not limited.
    fn within(mut self, scope: &Scope) -> Self {
        let Some(range) = scope.range() else { return self };
        let own = self.entry.take().filter(|_| range.holds(&self.key));
        self.entry = Some(own.unwrap_or(TreeEntry::Directory));
        (self.is_directory, self.range) = (true, Some(range));
        self
    }

    /// Returns them at an earlier position.
    pub(super) fn at(
        reader: Reader,
        now: View,
        key: KeyPath,
        then: Position,
    ) -> Result<Self, PastError> {
        let mut view = Self::current(now, key);
        if then == view.now.position {
            return Ok(view);
        }
        let span = EventSpan { after: then.event, upto: view.now.position.event };
        let changed = reader.changed(Subject::Subtree(&view.key), span)?;
        let first = changed.of_directories(std::slice::from_ref(&view.key));
        if let Some(Some(effect)) = first.map_err(|error| reader.failed(error))?.pop() {
            view.is_directory = effect == Effect::Deleted;
        }
        view.since = Some(Box::new(Since { then, reader, changed, refreshes: OnceLock::new() }));
        let file = view.file(&view.key, false)?;
        view.entry = file.or(view.is_directory.then_some(TreeEntry::Directory));
        Ok(view)
    }

    /// Lets the entries be read for this long, whatever the timeout of the request is.
    pub fn lasting(mut self, timeout: Duration) -> Self {
        if let Some(since) = &mut self.since {
            since.reader.deadline = Deadline::after(timeout);
        }
        self
    }

    /// Waits until a traversal that has failed can be repeated, with the same steps.
    pub async fn recover(&mut self, past: &Past, error: PastError) -> Result<(), PastError> {
        let Some(since) = &mut self.since else { return Err(error) };
        if let Some(Err(_)) = since.refreshes.get() {
            since.refreshes.take();
        }
        since.reader.recover(past, (&self.key, &mut since.changed), error).await
    }

    /// Returns the key.
    pub fn key(&self) -> &KeyPath {
        &self.key
    }

    /// Returns the range to which the view is limited, if it is that of a prefix.
    pub fn range(&self) -> Option<&KeyRange> {
        self.range.as_ref()
    }

    /// Returns the entry of the key; `None` if it does not exist.
    pub fn entry(&self) -> Option<&TreeEntry> {
        self.entry.as_ref()
    }

    /// Returns whether the key is a directory. It can have a value, too.
    pub fn is_directory(&self) -> bool {
        self.is_directory
    }

    /// Returns whether it is read from the event store.
    pub fn is_past(&self) -> bool {
        self.since.is_some()
    }

    /// Returns its position, and the last entry applied when it was made.
    pub fn position(&self) -> (Position, Option<LogId>) {
        (self.since.as_ref().map_or(self.now.position, |since| since.then), self.now.applied)
    }

    /// Returns the time for which expiries are computed.
    pub fn time(&self) -> LogTime {
        self.since.as_ref().map_or(self.now.time, |since| since.then.time)
    }

    /// Returns the memory of the reader.
    pub fn hold(&self) -> Hold {
        self.now.hold()
    }

    /// Returns the value of the key, if it has one.
    pub fn own_file(&self, shows_leases: bool) -> Result<Step<'_>, PastError> {
        Ok(self.file(&self.key, shows_leases)?.map(|file| (self.key.clone(), Cow::Owned(file))))
    }

    /// Returns the files below the key, in byte order.
    pub fn files(&self, how: Traversal<'_>) -> Items<'_, Step<'_>> {
        let (directory, range) = (self.key.before_children(), self.range());
        let first = range.and_then(|range| range.start().strip_prefix(directory.as_bytes()));
        let start = how.start.max(first.unwrap_or_default());
        let now = self.now.tree.files_below_from(&self.key, start);
        let now = now.take_while(move |(key, _)| range.is_none_or(|range| range.holds(key)));
        let now = now.map(|(key, entry)| (key.clone(), entry));
        let Some(Since { reader, changed, .. }) = self.since_below() else {
            return self.unchanged(now, how);
        };
        let mut cursor = changed.files(range.unwrap_or(&KeyRange::below(&self.key)));
        if let Err(error) = cursor.seek(&[directory.as_bytes(), start].concat()) {
            return Box::new(std::iter::once(Err(reader.failed(error))));
        }
        let below = reader.keys(cursor).filter_ok(|it| it.key != self.key.as_bytes());
        let merged = merge(now, below, |(key, _), changed| key.as_bytes().cmp(&changed.key));
        self.read(reader, merged.map_ok(|it| it.either(known, |file| replaced(file.first))), how)
    }

    /// Returns the children of the key, sorted by name.
    pub fn children(&self, how: Traversal<'_>) -> Items<'_, Step<'_>> {
        let now = children_by_name(&self.now.tree, &self.key, how.start);
        let Some(since) = self.since_below() else { return self.unchanged(now, how) };
        let prefix = self.key.before_children().as_bytes().len();
        let merged = merge(now, self.changed_children(since, how.start), move |now, (kind, it)| {
            let own = if *now.1 == TreeEntry::Directory { Kind::Directory } else { Kind::File };
            // The directory `//` has an empty name in the root.
            let name = if own == Kind::Directory && now.0.parts().next().is_none() {
                b""
            } else {
                now.0.name_bytes()
            };
            (name, own).cmp(&(&it.key[prefix..], *kind))
        });
        let found = merged.map_ok(move |found| match found {
            Either::Left(now) => known(now),
            Either::Right((Kind::File, file)) => replaced(file.first),
            Either::Right((Kind::Directory, it)) if it.first.effect == Effect::Deleted => known((
                self.key.child(&String::from_utf8_lossy(&it.key[prefix..])),
                &TreeEntry::Directory,
            )),
            Either::Right(_) => (None, None),
        });
        self.read(&since.reader, found, how)
    }

    /// Returns what has changed below the key. Only a path can have anything there.
    fn since_below(&self) -> Option<&Since> {
        self.since.as_deref().filter(|_| self.key.is_path())
    }

    /// Returns the changed children from a name on. It passes the files in a subdirectory with one step, so a
    /// short listing takes only a few.
    fn changed_children<'a>(
        &'a self,
        Since { reader, changed, .. }: &'a Since,
        start: &[u8],
    ) -> impl Iterator<Item = Result<(Kind, ChangedKey), PastError>> + Send + use<'a> {
        let (prefix, below) = (self.key.before_children(), KeyRange::below(&self.key));
        let (first, prefix) = ([prefix.as_bytes(), start].concat(), prefix.as_bytes().len());
        let slash = move |key: &[u8]| key[prefix..].iter().position(|byte| *byte == b'/');
        let (mut directories, mut cursor) =
            (changed.directories_in(&self.key, &below), changed.files(&below));
        let mut sought = directories.seek(&first).and_then(|()| cursor.seek(&first));
        let directories = reader.keys(directories).filter_ok(move |it| slash(&it.key).is_none());
        let files = std::iter::from_fn(move || {
            let found = sought.and_then(|()| cursor.next().transpose()).transpose()?;
            Some(found.map_err(|error| reader.failed(error)).map(|file| {
                if KeyPath::from_bytes(&file.key).is_some_and(|key| self.key.is_parent_of(&key)) {
                    return (Kind::File, file);
                }
                if let Some(slash) = slash(&file.key) {
                    // `0` follows `/` in ASCII.
                    sought = cursor.seek(&[&file.key[..prefix + slash], b"0"].concat());
                }
                (Kind::Deeper, file)
            }))
        });
        directories.map_ok(|it| (Kind::Directory, it)).merge_by(files, |one, other| {
            match (one, other) {
                (Ok((_, directory)), Ok((_, file))) => directory.key <= file.key,
                (one, _) => one.is_err(),
            }
        })
    }

    fn unchanged<'a>(
        &'a self,
        now: impl Iterator<Item = KeyedEntry<'a>> + Send + 'a,
        Traversal { shows_leases, .. }: Traversal<'_>,
    ) -> Items<'a, Step<'a>> {
        Box::new(now.map(move |entry| self.step(known(entry).0, shows_leases)))
    }

    fn read<'a>(
        &'a self,
        reader: &'a Reader,
        found: impl Iterator<Item = Result<Unread<Option<Node<'a>>>, PastError>> + Send + 'a,
        Traversal { expected, shows_leases, .. }: Traversal<'_>,
    ) -> Items<'a, Step<'a>> {
        let size = |node: &Option<Node<'_>>| {
            node.as_ref().map_or(0, |it| {
                it.key.as_bytes().len() + it.entry.value().map_or(0, etcd_log::Value::len)
            })
        };
        let nodes =
            reader.read_ahead(found, expected.unwrap_or(usize::MAX), size, |node, event| {
                Node::replaced_by(reader, event).map(|found| *node = Some(found))
            });
        Box::new(nodes.map(move |node| self.step(node?, shows_leases)))
    }

    /// Returns one file, which must be at or below the key if the view is of the past.
    fn file(&self, key: &KeyPath, shows_leases: bool) -> Result<Option<TreeEntry>, PastError> {
        let now = self.now.tree.entry(key).filter(|entry| entry.value().is_some());
        let mut node = now.and_then(|entry| known((key.clone(), entry)).0);
        if let Some(Since { reader, changed, .. }) = self.since.as_deref()
            && let Some(file) = reader.keys(changed.files(&KeyRange::of(key))).next()
        {
            node = replaced(file?.first).1.map(|it| Node::replaced_by(reader, it)).transpose()?;
        }
        Ok(self.step(node, shows_leases)?.map(|(_, entry)| entry.into_owned()))
    }

    /// Gives a file the deadline that it had.
    fn step<'a>(&self, node: Option<Node<'a>>, shows_leases: bool) -> Result<Step<'a>, PastError> {
        let Some(Node { key, mut entry, replaced }) = node else { return Ok(None) };
        let mut deadline = entry.deadline();
        if let Some(since) = self.since.as_deref().filter(|_| deadline.is_some()) {
            let find = || since.reader.refreshes(&self.key, (since.then, self.now.position));
            let first = since.refreshes.get_or_init(find).as_ref().map_err(Clone::clone)?.get(&key);
            let first = first.filter(|(after, _)| replaced.is_none_or(|(event, _)| *after < event));
            deadline = first.map_or(deadline, |(_, earlier)| *earlier);
        }
        let lease = || replaced.map_or_else(|| self.now.tree.key_ref(&key)?.lease, |(_, it)| it);
        // A mirror does not know when a lease ends.
        if shows_leases
            && self.now.tree.mirror().is_none()
            && let Some(lease) = lease()
        {
            // One that is missing has ended since.
            let ends = self.lease_deadline(lease)?.unwrap_or(self.time());
            deadline = deadline.into_iter().chain([ends]).min();
        }
        if deadline != entry.deadline()
            && let TreeEntry::File { deadline: own, .. } = entry.to_mut()
        {
            *own = deadline;
        }
        Ok(Some((key, entry)))
    }

    /// Returns when a lease ends. A view of the past below a directory has today's leases.
    fn lease_deadline(&self, id: LeaseId) -> Result<Option<LogTime>, PastError> {
        let key = lease_key(id);
        if !self.key.covers(&key) {
            return Ok(self.now.tree.leases().get(id).map(|lease| lease.deadline));
        }
        let offset = self.file(&LeaseOffset::key(), false)?;
        let offset = LeaseOffset::read(offset.as_ref().and_then(TreeEntry::value));
        Ok(self.file(&key, false)?.and_then(|it| Some(offset.deadline(it.deadline()?))))
    }
}

impl Node<'_> {
    fn replaced_by(reader: &Reader, event: EventNumber) -> Result<Self, PastError> {
        let state = reader.replaced_by(event, true)?;
        let entry = Cow::Owned(TreeEntry::File { value: state.value, deadline: state.deadline });
        Ok(Self { key: state.key.path().clone(), entry, replaced: Some((event, state.lease)) })
    }
}

fn known((key, entry): KeyedEntry<'_>) -> Unread<Option<Node<'_>>> {
    (Some(Node { key, entry: Cow::Borrowed(entry), replaced: None }), None)
}

/// Returns the file before its first change, if there was one.
fn replaced<'a>(first: KeyEvent) -> Unread<Option<Node<'a>>> {
    (None, (first.effect != Effect::Created).then_some(first.number))
}

/// Returns the children of a directory from a name on, sorted by name.
fn children_by_name<'a>(
    tree: &'a KeyTree,
    directory: &KeyPath,
    start: &[u8],
) -> impl Iterator<Item = KeyedEntry<'a>> + use<'a> {
    // The tree sorts `/` in the top, and `//` in the root, by their paths. Their names are empty.
    let is_special = start.is_empty() && directory.parts().next().is_none();
    let unnamed = is_special.then(|| directory.child("")).filter(|child| tree.is_directory(child));
    let named = tree.entries_in_from(directory, if is_special { b"\0" } else { start });
    unnamed.map(|child| (child, &TreeEntry::Directory)).into_iter().chain(named)
}
