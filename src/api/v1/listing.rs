//! Listings of a directory or a subtree, complete or in parts.
//!
//! ```text
//! GET /v1/keys/dir/                      [{…},{…}]
//! GET /v1/list/dir/                      {…} {…}
//! GET /v1/keys/dir/?recursive=true       {…}
//!                                        {…}
//! ```
//!
//! The first two have the format of the first etcd, in one line. A listing shows one state. Short
//! ones are written directly, others are streamed (`large`).
//!
//! `limit=` and `start=` select a part. `X-Etcd-Next` is the `start=` of the next part, already
//! encoded for a query. It is relative to the directory: a name, or a path for a subtree.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Index, KeyPath, LogId, LogTime, escape_key, unescape_key};
use etcd_projections::{KeyTree, KeyedEntry, Position, Refusal, TreeEntry};
use percent_encoding::utf8_percent_encode;

use super::api_request::ApiRequest;
use super::json;
use super::problem::Problem;
use super::request::{Fields, start_field};
use super::stream::StreamFormat;
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::{Pieces, Response, TruncatedBody};
use crate::api::transport::slow_readers::{self, PIECE_BYTES, PieceSender, RESPONSE_TIMEOUT};
use crate::node::{Client, PastError, View};
use crate::util::path_encoding::ENCODED;

/// The maximum size of a listing that is written directly.
const SHORT_BYTES: usize = 64 << 10;

/// The maximum number of steps for it, including skipped nodes, which produce no output.
const SHORT_STEPS: usize = 4096;

/// The number of steps after which other tasks may run.
const STEPS_AT_ONCE: usize = 4096;

/// The same for a text search, where each value may be a megabyte.
const SEARCHED_AT_ONCE: usize = 32;

/// A step of the traversal: an entry, or `None` for a skipped node.
type Step<'a> = Option<KeyedEntry<'a>>;

/// What is listed, and in which format.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    /// The directory, or the file or directory at the root of a subtree.
    pub(super) key: KeyPath,
    pub(super) kind: ListingKind,
    pub(super) selection: Selection,
}

/// The types of listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListingKind {
    /// The children with their values, as an array.
    Children {
        /// Whether the request is for the value of a key alone, so that a directory is refused.
        raw: bool,
    },
    /// The names of the children.
    Names,
    /// All files below the directory.
    Subtree {
        /// Whether only direct children are included.
        children: bool,
        /// The format of the lines.
        format: StreamFormat,
    },
}

impl ListingKind {
    /// Responds to a request for a key that does not exist, or for the value of one. Returns `None`
    /// if there is something to list.
    pub(super) fn unlisted(
        self,
        tree: &KeyTree,
        key: &KeyPath,
        index: Index,
        time: impl FnOnce() -> LogTime,
    ) -> Option<Response> {
        match (tree.entry(key), self) {
            (None, _) => Some(Problem::not_found().into_response()),
            (Some(TreeEntry::File { value, .. }), Self::Children { .. })
                if let Some(erased) = value.erased() =>
            {
                Some(Problem::past("At", PastError::Erased(erased.clone())).into_response())
            }
            (Some(TreeEntry::File { value, .. }), Self::Children { raw: true }) => {
                Some(Response::value(value))
            }
            (Some(TreeEntry::Directory), Self::Children { raw: true }) => {
                Some(Problem::from(Refusal::NotAFile(key.clone())).into_response())
            }
            (Some(file @ TreeEntry::File { deadline, .. }), Self::Children { raw: false }) => {
                // Reading the clock takes longer than looking up the key.
                let time = deadline.map_or(LogTime(0), |_| time());
                Some(Response::json(json::node(key, file, index, time)))
            }
            (Some(TreeEntry::File { .. }), Self::Names) if !tree.is_directory(key) => {
                Some(Problem::from(Refusal::NotADirectory(key.clone())).into_response())
            }
            (Some(_), _) => None,
        }
    }

    /// Adds the position of the state, and the start of the next part.
    fn described(
        self,
        response: Response,
        position: Position,
        applied: Option<LogId>,
        next: Option<&str>,
    ) -> Response {
        let is_subtree = matches!(self, Self::Subtree { .. });
        let event = is_subtree.then_some(position.event);
        response.read_at(position, applied).with_event(event).with_next(next)
    }
}

/// The selected part of a listing.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    /// The maximum number of entries.
    limit: Option<usize>,
    /// The first entry, relative to the directory; empty for the beginning.
    start: String,
    /// Whether the request names its key with `exact`.
    has_exact: bool,
    /// The text that a key or its value must contain; only for subtrees.
    search: Option<Arc<str>>,
    /// Whether a key with a lease has the expiration of that; only for subtrees.
    shows_leases: bool,
}

impl Selection {
    /// Parses the selection of a request.
    pub(super) fn of(fields: &Fields, is_deep: bool) -> Result<Self, Problem> {
        if is_deep && fields.raw()? {
            return Err(Problem::invalid("Raw And Recursive Cannot Be Combined"));
        }
        let (limit, start) = (fields.limit()?, fields.start(is_deep)?);
        let search = if is_deep { fields.text("match")? } else { None };
        let shows_leases = is_deep && fields.flag("leases")?;
        Ok(Self { limit, start, has_exact: fields.has("exact"), search, shows_leases })
    }

    /// Returns whether the listing is complete.
    pub(super) fn is_all(&self) -> bool {
        self.limit.is_none() && self.start.is_empty()
    }
}

impl Listing {
    /// Responds with the listing of an existing directory, from a brief view if it is short enough.
    pub(super) async fn respond(
        self,
        client: &Client,
        brief: View,
        request: &ApiRequest,
        timeout: Duration,
    ) -> Result<Response, Problem> {
        client.permit_listing(&brief.tree, &self.key)?;
        if let Some((complete, next)) = self.short(&brief) {
            let View { position, applied, .. } = brief;
            return Ok(self.kind.described(
                Response::json_lines(complete),
                position,
                applied,
                next.as_deref(),
            ));
        }
        // Waiting for a lasting view must not keep the old state in memory.
        drop(brief);
        let view = client.lasting_view(&self.key, timeout).await?;
        if view.tree.entry(&self.key).is_none() {
            return Err(Problem::not_found());
        }
        client.permit_listing(&view.tree, &self.key)?;
        Ok(self.streamed(view, request).await)
    }

    /// Streams the listing of an existing directory from a lasting view.
    pub(super) async fn streamed(self, view: View, request: &ApiRequest) -> Response {
        let next = self.next(&view.tree).await;
        let (kind, View { position, applied, .. }) = (self.kind, &view);
        let (position, applied) = (*position, *applied);
        let response = Response::pieces(self.pieces(view, Arc::clone(&request.connection)));
        kind.described(response, position, applied, next.as_deref())
    }

    /// Responds with the complete listing, from a view that may be held for any time.
    pub(super) async fn complete(self, view: &View) -> Response {
        let next = self.next(&view.tree).await;
        let (mut out, mut writer) = (Vec::new(), self.writer());
        for (key, node) in self.entries(&view.tree) {
            writer.write(&mut out, &key, node, view);
        }
        writer.end(&mut out);
        self.kind.described(Response::json_lines(out), view.position, view.applied, next.as_deref())
    }

    /// Returns the listing of a lasting view in pieces.
    pub(super) fn pieces(self, view: View, connection: Arc<ConnectionState>) -> Pieces {
        slow_readers::spawn_writer(connection, Some(RESPONSE_TIMEOUT), |output| {
            self.write_pieces(view, output)
        })
    }

    async fn write_pieces(self, view: View, output: PieceSender) -> Result<(), TruncatedBody> {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        let (mut writer, mut part) = (self.writer(), self.part());
        for (step, number) in self.steps(&view.tree).zip(1..) {
            if step.as_ref().map_or(part.left == 0, |(key, _)| !part.takes(key)) {
                break;
            }
            if number % self.steps_at_once() == 0 {
                tokio::task::yield_now().await;
            }
            let Some((key, node)) = step else { continue };
            writer.write(&mut piece, &key, node, &view);
            if piece.len() >= PIECE_BYTES {
                let next = Vec::with_capacity(PIECE_BYTES);
                output.piece(std::mem::replace(&mut piece, next)).await?;
            }
        }
        writer.end(&mut piece);
        drop(view);
        output.piece(piece).await
    }

    /// Returns the selected entries in order.
    fn entries<'a>(&self, tree: &'a KeyTree) -> impl Iterator<Item = KeyedEntry<'a>> + use<'a> {
        let mut part = self.part();
        self.steps(tree).flatten().take_while(move |(key, _)| part.takes(key))
    }

    /// Returns the steps of the traversal from the start of the selection.
    fn steps<'a>(&self, tree: &'a KeyTree) -> Box<dyn Iterator<Item = Step<'a>> + Send + 'a> {
        let (key, start) = (&self.key, &*unescape_key(&self.selection.start));
        let ListingKind::Subtree { children, .. } = self.kind else {
            return Box::new(children_by_name(tree, key, start).map(Some));
        };
        match tree.entry(key) {
            Some(file @ TreeEntry::File { .. }) if !children && !tree.is_directory(key) => {
                Box::new(std::iter::once(Some((key.clone(), file))))
            }
            _ if children => {
                let children = tree.entries_in_from(key, start);
                let is_file = |(_, node): &KeyedEntry<'_>| matches!(node, TreeEntry::File { .. });
                Box::new(children.map(move |child| Some(child).filter(is_file)))
            }
            own => {
                // A directory may have a value, too.
                let own = own.filter(|node| **node != TreeEntry::Directory && start.is_empty());
                let own = own.map(|node| Some((key.clone(), node)));
                let below = tree.files_below_from(key, start);
                let below = below.map(|(key, node)| Some((key.clone(), node)));
                let search = self.selection.search.clone();
                let found = move |(key, node): &KeyedEntry<'_>| match (&search, node) {
                    (Some(search), TreeEntry::File { value, .. }) => {
                        key.escaped().contains(&**search) || value.encoded().contains(&**search)
                    }
                    (Some(_), TreeEntry::Directory) | (None, _) => true,
                };
                Box::new(own.into_iter().chain(below).map(move |step| step.filter(&found)))
            }
        }
    }

    /// Returns a counter for the entries of the selected part.
    fn part(&self) -> Part {
        let limit = self.selection.limit;
        let unnamed = limit.map(|_| self.key.child(""));
        Part { left: limit.unwrap_or(usize::MAX), last: None, unnamed }
    }

    fn steps_at_once(&self) -> usize {
        if self.selection.search.is_some() { SEARCHED_AT_ONCE } else { STEPS_AT_ONCE }
    }

    /// Returns the start of the next part, if there is one.
    async fn next(&self, tree: &KeyTree) -> Option<String> {
        let mut part = self.selection.limit.map(|_| self.part())?;
        for (step, number) in self.steps(tree).zip(1..) {
            if number % self.steps_at_once() == 0 {
                tokio::task::yield_now().await;
            }
            if let Some((next, _)) = step.filter(|(key, _)| !part.takes(key)) {
                return self.start_at(&next);
            }
        }
        None
    }

    /// Returns the `start=` for a part that begins with this entry.
    fn start_at(&self, next: &KeyPath) -> Option<String> {
        let above = self.key.as_bytes().len() + usize::from(self.key.parts().next().is_some());
        // A listing of a single file has no next part.
        let rest = escape_key(next.as_bytes().get(above..)?);
        let start = start_field(&rest, self.selection.has_exact);
        Some(utf8_percent_encode(&start, ENCODED).to_string())
    }

    /// Returns the complete listing and the start of the next part, or `None` if it is not short.
    pub(super) fn short(&self, view: &View) -> Option<(Vec<u8>, Option<String>)> {
        if self.selection.search.is_some() {
            return None;
        }
        let (mut out, mut writer) = (Vec::with_capacity(1024), self.writer());
        let (mut part, mut next) = (self.part(), None);
        for (step, number) in self.steps(&view.tree).zip(1..) {
            if number > SHORT_STEPS || out.len() > SHORT_BYTES {
                return None;
            }
            let Some((key, node)) = step else { continue };
            if !part.takes(&key) {
                next = self.start_at(&key);
                break;
            }
            writer.write(&mut out, &key, node, view);
        }
        writer.end(&mut out);
        Some((out, next))
    }

    /// Returns a writer for the listing.
    fn writer(&self) -> ListingWriter {
        ListingWriter {
            kind: self.kind,
            shows_leases: self.selection.shows_leases,
            has_begun: false,
        }
    }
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

/// Counts the entries of one part of a listing.
struct Part {
    /// The number of entries up to the limit.
    left: usize,
    /// The entry that reached the limit.
    last: Option<KeyPath>,
    /// The key that has an empty name in the listed directory.
    unnamed: Option<KeyPath>,
}

impl Part {
    /// Returns whether the next entry belongs to the part. One more than the limit does if no
    /// `start=` can tell it from the entry before: the value after the directory of the same key,
    /// and `a/` after `a`.
    fn takes(&mut self, key: &KeyPath) -> bool {
        if self.left == 0 {
            return [&self.last, &self.unnamed].iter().any(|twin| twin.as_ref() == Some(key));
        }
        self.left -= 1;
        if self.left == 0 {
            self.last = Some(key.clone());
        }
        true
    }
}

/// Writes the entries of a listing.
struct ListingWriter {
    kind: ListingKind,
    shows_leases: bool,
    has_begun: bool,
}

impl ListingWriter {
    /// Writes an entry.
    fn write(&mut self, out: &mut Vec<u8>, key: &KeyPath, node: &TreeEntry, view: &View) {
        out.extend_from_slice(match (self.kind, self.has_begun) {
            (ListingKind::Children { .. }, false) => b"[",
            (ListingKind::Children { .. }, true) => b",",
            (ListingKind::Names, true) => b" ",
            (ListingKind::Names, false) | (ListingKind::Subtree { .. }, _) => b"",
        });
        self.has_begun = true;
        let index = view.position.index;
        out.extend(match self.kind {
            ListingKind::Children { .. } => json::node(key, node, index, view.time),
            ListingKind::Names => json::child(&escape_key(key.name_bytes()), node),
            ListingKind::Subtree { format, .. } => {
                let leased = self.shows_leases.then(|| with_lease_deadline(key, view)).flatten();
                let node = leased.as_ref().unwrap_or(node);
                format.line(&json::listed_node(key, node, index, view.time))
            }
        });
    }

    /// Writes the end of the listing.
    fn end(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(match (self.kind, self.has_begun) {
            (ListingKind::Children { .. }, false) => b"[]\n",
            (ListingKind::Children { .. }, true) => b"]\n",
            (ListingKind::Names, _) => b"\n",
            (ListingKind::Subtree { .. }, _) => b"",
        });
    }
}

/// Returns a key with the time at which its lease, or its own TTL, ends; `None` if it has no lease.
fn with_lease_deadline(key: &KeyPath, view: &View) -> Option<TreeEntry> {
    let found = view.tree.key_ref(key)?;
    // A view of the past below a directory has today's leases. One that is missing has ended since.
    let ends = view.tree.leases().get(found.lease?).map_or(view.time, |lease| lease.deadline);
    let deadline = Some(found.deadline.map_or(ends, |own| own.min(ends)));
    Some(TreeEntry::File { value: found.value.clone(), deadline })
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, LogTime};
    use etcd_projections::State;
    use futures_util::FutureExt as _;

    use super::*;

    /// A directory with one file after many empty directories.
    fn many_empty() -> View {
        let key = |path: &str| KeyPath::clean(path).unwrap();
        let mut state = State::new(10);
        let set = |key| Command::Set { key, value: "v".into(), ttl: None };
        let mut commands = vec![set(key("/d/z"))];
        for number in 0..2 * STEPS_AT_ONCE {
            let key = key(&format!("/d/{number}/x"));
            commands.extend([set(key.clone()), Command::Delete { key }]);
        }
        state.commit(&Batch::new(LogTime(1), commands));
        View::of(&state)
    }

    /// Skipped nodes take time although they produce no output.
    #[test]
    fn skipped_nodes_count_as_steps() {
        let view = many_empty();
        let listing = |children| {
            let format = StreamFormat::Lines { bookmarks: false };
            let kind = ListingKind::Subtree { children, format };
            let selection = Selection { limit: Some(1), ..Selection::default() };
            Listing { key: KeyPath::clean("/d").unwrap(), kind, selection }
        };
        let (children, subtree) = (listing(true), listing(false));
        assert_eq!(children.entries(&view.tree).count(), 1);
        assert_eq!(children.short(&view), None);
        assert_eq!(children.next(&view.tree).now_or_never(), None, "it yields to other tasks");
        assert_eq!(subtree.steps(&view.tree).count(), 1, "it passes no directories");
    }
}
