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
//! ones are written directly, others are streamed (`slow_readers`).
//!
//! `limit=` and `start=` select a part. `X-Etcd-Next` is the `start=` of the next part, already
//! encoded for a query. It names the state of the first part (`page_state`), and an entry relative to the
//! directory: a name, or a path for a subtree.
//!
//! A client may choose the entry in `start=` itself. It is then normalized, unless it begins with `./` or the
//! request has `exact=`.
//!
//! A key of etcd v3 can have both a value and children. A read then returns the value, `/v1/list` the children, and
//! `recursive=true` both. Its parent lists it twice.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_base::util::path_encoding::ENCODED;
use etcd_base::util::scope::Scope;
use etcd_log::{Index, KeyPath, LogId, LogTime, escape_key, unescape_key};
use etcd_machine::operations::{Client, Items, PastError, Step, Traversal, TreeView};
use etcd_projections::{Position, Refusal, TreeEntry};
use itertools::Itertools as _;
use percent_encoding::utf8_percent_encode;

use super::api_request::ApiRequest;
use super::json;
use super::page_state::PageState;
use super::problem::Problem;
use super::request::{Fields, start_field};
use super::search::Search;
use super::stream::StreamFormat;
use crate::api::transport::connection_state::ConnectionState;
use crate::api::transport::response::{Pieces, Response, TruncatedBody};
use crate::api::transport::slow_readers::{self, PIECE_BYTES, PieceSender, RESPONSE_TIMEOUT};

/// The maximum size of a listing that is written directly.
const SHORT_BYTES: usize = 64 << 10;

/// The number of steps after which other tasks may run, including skipped nodes, which produce no output.
const STEPS_AT_ONCE: usize = 4096;

/// The same for a text search, where each value may be a megabyte.
const SEARCHED_AT_ONCE: usize = 32;

/// A complete listing, and the start of the next part.
pub(super) type Complete = (Vec<u8>, Option<String>);

/// What is listed, and in which format.
#[derive(Clone, Debug)]
pub(super) struct Listing {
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
        (entry, is_directory): (Option<&TreeEntry>, impl FnOnce() -> bool),
        key: &KeyPath,
        index: Index,
        time: impl FnOnce() -> LogTime,
    ) -> Option<Response> {
        match (entry, self) {
            (None, _) => Some(Problem::not_found().into_response()),
            (Some(TreeEntry::File { value, .. }), Self::Children { .. })
                if let Some(erased) = value.erased() =>
            {
                Some(Problem::past("at", PastError::Erased(erased.clone())).into_response())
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
            (Some(TreeEntry::File { .. }), Self::Names) => (!is_directory())
                .then(|| Problem::from(Refusal::NotADirectory(key.clone())).into_response()),
            (Some(_), _) => None,
        }
    }

    /// As [`Self::unlisted`], for the key of a view.
    pub(super) fn unlisted_in(self, view: &TreeView) -> Option<Response> {
        let found = (view.entry(), || view.is_directory());
        let (position, applied) = view.position();
        let response = self.unlisted(found, view.key(), position.index, || view.time())?;
        Some(response.read_at(position, applied))
    }

    /// Adds the position of the state and the start of the next part, and marks lines of JSON.
    fn described(
        self,
        response: Response,
        (position, applied): (Position, Option<LogId>),
        next: Option<&str>,
    ) -> Response {
        let is_subtree = matches!(self, Self::Subtree { .. });
        let response = if is_subtree { response.of_json_lines() } else { response };
        response.read_at(position, applied).with_next(next)
    }
}

/// The selected part of a listing.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection {
    /// The maximum number of entries.
    limit: Option<usize>,
    /// The first entry, relative to the directory; empty for the beginning.
    start: String,
    /// The state of the earlier parts, if this one continues them.
    state: Option<PageState>,
    /// Whether the request names its key with `exact`.
    has_exact: bool,
    /// The text that a key or its value must contain; only for subtrees.
    search: Option<Search>,
    /// Whether a key with a lease has the expiration of that; only for subtrees.
    shows_leases: bool,
}

impl Selection {
    /// Parses the selection of a request.
    pub(super) fn of(fields: &Fields, is_deep: bool) -> Result<Self, Problem> {
        if is_deep && fields.raw()? {
            return Err(Problem::invalid("raw and recursive cannot be combined"));
        }
        let (limit, start) = (fields.limit()?, fields.start(is_deep)?);
        let search = if is_deep { Search::of(fields)? } else { None };
        let shows_leases = is_deep && fields.flag("leases")?;
        let state = fields.page_state()?;
        Ok(Self { limit, start, state, has_exact: fields.has("exact"), search, shows_leases })
    }

    /// Returns whether the listing is complete.
    pub(super) fn is_all(&self) -> bool {
        self.limit.is_none() && self.start.is_empty()
    }
}

impl Listing {
    /// Responds with the listing of a scope, from its brief view if it is short enough.
    pub(super) async fn respond(
        self,
        client: &Client,
        (brief, scope): (TreeView, &Scope),
        request: &ApiRequest,
        timeout: Duration,
    ) -> Result<Response, Problem> {
        if let Some(response) = self.respond_if_short(client, &brief)? {
            return Ok(response);
        }
        // Waiting for a lasting view must not keep the old state in memory.
        drop(brief);
        let view = client.lasting_tree(scope, timeout).await?;
        if view.entry().is_none() {
            let (position, applied) = view.position();
            return Ok(Problem::not_found().into_response().read_at(position, applied));
        }
        client.permit_listing(&view)?;
        self.streamed(client, view, request).await
    }

    /// Responds from a brief view, unless the listing is too long for that.
    pub(super) fn respond_if_short(
        &self,
        client: &Client,
        brief: &TreeView,
    ) -> Result<Option<Response>, Problem> {
        if let Some(response) = self.kind.unlisted_in(brief) {
            return Ok(Some(response));
        }
        client.permit_listing(brief)?;
        let complete = self.short(brief).map_err(unread)?;
        Ok(complete.map(|complete| self.whole(client, complete, brief)))
    }

    /// Streams the listing of an existing directory from a lasting view.
    pub(super) async fn streamed(
        self,
        client: &Client,
        mut view: TreeView,
        request: &ApiRequest,
    ) -> Result<Response, Problem> {
        let next = loop {
            match self.next(&view).await {
                Ok(next) => break next,
                Err(error) => client.recover_view(&mut view, error).await.map_err(unread)?,
            }
        };
        let next = next.map(|entry| self.next_header(client, &view, entry));
        let (kind, position) = (self.kind, view.position());
        let response = Response::pieces(self.pieces(client, view, Arc::clone(&request.connection)));
        Ok(kind.described(response, position, next.as_deref()))
    }

    /// Returns the listing of a lasting view in pieces.
    pub(super) fn pieces(
        self,
        client: &Client,
        view: TreeView,
        connection: Arc<ConnectionState>,
    ) -> Pieces {
        slow_readers::spawn_writer(connection, Some(RESPONSE_TIMEOUT), view.hold(), |output| {
            self.write_pieces(client.clone(), view.lasting(RESPONSE_TIMEOUT), output)
        })
    }

    async fn write_pieces(
        self,
        client: Client,
        mut view: TreeView,
        output: PieceSender,
    ) -> Result<(), TruncatedBody> {
        let (mut writer, mut piece) = (self.writer(&view), Vec::with_capacity(PIECE_BYTES));
        loop {
            match writer.write(&mut piece, PIECE_BYTES) {
                Ok(true) => break,
                Ok(false) if piece.len() < PIECE_BYTES => tokio::task::yield_now().await,
                Ok(false) => {
                    let full = std::mem::replace(&mut piece, Vec::with_capacity(PIECE_BYTES));
                    output.piece(full).await?;
                }
                Err(error) => {
                    let progress = writer.into_progress();
                    client.recover_view(&mut view, error).await.map_err(|_| TruncatedBody)?;
                    writer =
                        ListingWriter { repeated: progress.steps, progress, ..self.writer(&view) };
                }
            }
        }
        drop(writer);
        drop(view);
        output.piece(piece).await
    }

    /// Returns the complete listing, or `None` if it is not short.
    pub(super) fn short(&self, view: &TreeView) -> Result<Option<Complete>, PastError> {
        if self.selection.search.is_some() {
            return Ok(None);
        }
        let (mut writer, mut out) = (self.writer(view), Vec::with_capacity(1024));
        Ok(writer.write(&mut out, SHORT_BYTES)?.then_some((out, writer.next)))
    }

    /// Responds with a complete listing.
    pub(super) fn whole(
        &self,
        client: &Client,
        (lines, next): Complete,
        view: &TreeView,
    ) -> Response {
        let next = next.map(|entry| self.next_header(client, view, entry));
        self.kind.described(Response::json_lines(lines), view.position(), next.as_deref())
    }

    /// Returns `X-Etcd-Next` for the first entry of the next part.
    fn next_header(&self, client: &Client, view: &TreeView, entry: String) -> String {
        let looks_like_state = PageState::split(entry.as_bytes()).is_some();
        if client.log_format() < PageState::FORMAT && !looks_like_state {
            return entry;
        }
        format!("{}{entry}", self.state(view))
    }

    /// Returns the state of the first part.
    fn state(&self, view: &TreeView) -> PageState {
        let (position, _) = view.position();
        self.selection.state.unwrap_or(PageState { position, time: view.time() })
    }

    /// Returns the first entry of the next part, if there is one.
    async fn next(&self, view: &TreeView) -> Result<Option<String>, PastError> {
        if self.selection.limit.is_none() {
            return Ok(None);
        }
        let mut writer = self.writer(view);
        while !writer.advance(|_, _| true)? {
            tokio::task::yield_now().await;
        }
        Ok(writer.next)
    }

    fn writer<'a>(&'a self, view: &'a TreeView) -> ListingWriter<'a> {
        let limit = self.selection.limit;
        let unnamed = limit.map(|_| view.key().child(""));
        let counter = EntryCounter { left: limit.unwrap_or(usize::MAX), last: None, unnamed };
        let steps = busy(view.is_past(), || self.steps(view));
        let progress = Progress { counter, steps: 0, has_begun: false };
        ListingWriter { listing: self, view, steps, progress, repeated: 0, next: None }
    }

    /// Returns the steps of the traversal from the start of the selection.
    fn steps<'a>(&'a self, view: &'a TreeView) -> Items<'a, Step<'a>> {
        let Selection { limit, search, shows_leases, .. } = &self.selection;
        let (start, expected) =
            (&*unescape_key(&self.selection.start), limit.map(|it| it.saturating_add(2)));
        let how = Traversal { start, expected, shows_leases: *shows_leases };
        let own = || std::iter::once(view.own_file(*shows_leases));
        match self.kind {
            ListingKind::Children { .. } | ListingKind::Names => view.children(how),
            ListingKind::Subtree { children: true, .. } => {
                Box::new(view.children(how).map_ok(|step| step.filter(|it| it.1.value().is_some())))
            }
            ListingKind::Subtree { .. } if !view.is_directory() => Box::new(own()),
            ListingKind::Subtree { .. } => {
                // A directory may have a value, too.
                let has_own = start.is_empty() && view.entry().and_then(TreeEntry::value).is_some();
                let all = has_own.then(own).into_iter().flatten().chain(view.files(how));
                let Some(search) = search else { return Box::new(all) };
                Box::new(all.map_ok(move |step| {
                    step.filter(|(key, file)| {
                        search.is_in(&key.escaped())
                            || file.value().is_some_and(|it| search.is_in(&it.encoded()))
                    })
                }))
            }
        }
    }

    /// Returns the `start=` for a part of the listing of a directory that begins with this entry.
    fn start_at(&self, directory: &KeyPath, next: &KeyPath) -> Option<String> {
        let above = directory.as_bytes().len() + usize::from(directory.parts().next().is_some());
        // A listing of a single file has no next part.
        let rest = escape_key(next.as_bytes().get(above..)?);
        let start = start_field(&rest, self.selection.has_exact);
        Some(utf8_percent_encode(&start, ENCODED).to_string())
    }
}

/// Describes why a view was not read.
pub(super) fn unread(error: PastError) -> Problem {
    Problem::past("at", error)
}

/// Counts the entries of one part of a listing.
struct EntryCounter {
    /// The number of entries up to the limit.
    left: usize,
    /// The entry that reached the limit.
    last: Option<KeyPath>,
    /// The key that has an empty name in the listed directory.
    unnamed: Option<KeyPath>,
}

impl EntryCounter {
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

/// How much of a listing is done.
struct Progress {
    counter: EntryCounter,
    steps: usize,
    has_begun: bool,
}

/// Traverses a listing, and writes its entries.
struct ListingWriter<'a> {
    listing: &'a Listing,
    view: &'a TreeView,
    steps: Items<'a, Step<'a>>,
    progress: Progress,
    /// The number of steps that are done already, but come again after an error.
    repeated: usize,
    /// The start of the next part, once this one is complete.
    next: Option<String>,
}

impl ListingWriter<'_> {
    fn into_progress(self) -> Progress {
        self.progress
    }

    /// Passes the next entries to a function, until that returns `false`, or other tasks should run. Returns whether
    /// the part is complete.
    fn advance(
        &mut self,
        mut each: impl FnMut(&KeyPath, &TreeEntry) -> bool,
    ) -> Result<bool, PastError> {
        // The past is read while other tasks have another thread. Each such move may start one.
        let is_search = self.listing.selection.search.is_some() && !self.view.is_past();
        busy(self.view.is_past(), || {
            for _ in 0..if is_search { SEARCHED_AT_ONCE } else { STEPS_AT_ONCE } {
                let Some(step) = self.steps.next().transpose()? else { return Ok(true) };
                if self.repeated > 0 {
                    self.repeated -= 1;
                    continue;
                }
                self.progress.steps += 1;
                match step {
                    Some((key, _)) if !self.progress.counter.takes(&key) => {
                        self.next = self.listing.start_at(self.view.key(), &key);
                        return Ok(true);
                    }
                    Some((key, node)) if !each(&key, &node) => break,
                    Some(_) | None => {}
                }
            }
            Ok(false)
        })
    }

    /// Writes the next entries, up to about this size. Returns whether it has written the end.
    fn write(&mut self, out: &mut Vec<u8>, max_bytes: usize) -> Result<bool, PastError> {
        let (kind, mut has_begun) = (self.listing.kind, self.progress.has_begun);
        let PageState { position: Position { index, .. }, time } = self.listing.state(self.view);
        let advanced = self.advance(|key, node| {
            out.extend_from_slice(match (kind, std::mem::replace(&mut has_begun, true)) {
                (ListingKind::Children { .. }, false) => b"[",
                (ListingKind::Children { .. }, true) => b",",
                (ListingKind::Names, true) => b" ",
                (ListingKind::Names, false) | (ListingKind::Subtree { .. }, _) => b"",
            });
            out.extend(match kind {
                ListingKind::Children { .. } => json::node(key, node, index, time),
                ListingKind::Names => json::child(&escape_key(key.name_bytes()), node),
                ListingKind::Subtree { format, .. } => {
                    format.line(&json::listed_node(key, node, index, time))
                }
            });
            out.len() <= max_bytes
        });
        self.progress.has_begun = has_begun;
        let is_complete = advanced?;
        out.extend_from_slice(match (kind, has_begun) {
            _ if !is_complete => b"",
            (ListingKind::Children { .. }, false) => b"[]\n",
            (ListingKind::Children { .. }, true) => b"]\n",
            (ListingKind::Names, _) => b"\n",
            (ListingKind::Subtree { .. }, _) => b"",
        });
        Ok(is_complete)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, LogTime};
    use etcd_machine::operations::View;
    use etcd_projections::State;
    use futures_util::FutureExt as _;

    use super::*;

    /// A directory with one file after many empty directories.
    fn many_empty() -> TreeView {
        let key = |path: &str| KeyPath::clean(path).unwrap();
        let mut state = State::new(10);
        let set = |key| Command::Set { key, value: "v".into(), ttl: None };
        let mut commands = vec![set(key("/d/z"))];
        for number in 0..2 * STEPS_AT_ONCE {
            let key = key(&format!("/d/{number}/x"));
            commands.extend([set(key.clone()), Command::Delete { key }]);
        }
        state.commit(&Batch::new(LogTime(1), commands));
        TreeView::current(View::of(&state), key("/d"))
    }

    /// Skipped nodes take time although they produce no output.
    #[test]
    fn skipped_nodes_count_as_steps() {
        let view = many_empty();
        let listing = |children| {
            let format = StreamFormat::Lines { bookmarks: false };
            let kind = ListingKind::Subtree { children, format };
            let selection = Selection { limit: Some(1), ..Selection::default() };
            Listing { kind, selection }
        };
        let (children, subtree) = (listing(true), listing(false));
        assert_eq!(children.steps(&view).flatten_ok().count(), 1);
        assert_eq!(children.short(&view).unwrap(), None);
        assert!(children.next(&view).now_or_never().is_none(), "it yields to other tasks");
        assert_eq!(subtree.steps(&view).count(), 1, "it passes no directories");
    }
}
