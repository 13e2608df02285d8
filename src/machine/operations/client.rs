//! The client: the operations of a machine, each with its permission check. The API has no other
//! access to the machine's data.
//!
//! ```text
//!  read    checked in the state that answers it, by that state's permissions
//!  write   checked in the log, where the command names its user
//!  stream  checked again before each event after permissions have changed
//! ```
//!
//! A user with etcd's usual grant, on the prefix `/app/`, may not read the key `/app`. For that user, a read of the
//! subtree `/app` becomes a read of the prefix.
//!
//! The writes are in `writes`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::util::point_in_time::StartPoint;
use etcd_base::util::scope::Scope;
use etcd_cluster::authentication::Principal;
use etcd_cluster::publishing::filter::Filter;
use etcd_cluster::publishing::published::{Published, StateGuard};
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_cluster::reads_and_writes::error::{ReadError, Unavailable, WriteError};
use etcd_cluster::reads_and_writes::permit::Permit;
use etcd_cluster::reads_and_writes::proposed::Proposed;
use etcd_cluster::reads_and_writes::view::View;
use etcd_log::{ClusterId, Command, KeyPath, LogFormat, LogTime, RequestId};
use etcd_projections::{Denied, KeyTree, Permission, Position, TreeEntry};
use tokio::time::Instant;

use super::Node;
use super::reads::Freshness;
use crate::past::{
    Diff, HistoryQuery, PastError, PastEvents, PastState, PointInTime, Start, StateError,
    StatePoint, TimelinePart, TreeView, UndoOutcome, UndoQuery, UndoTarget, Watch,
};

/// A client of the machine. Clones are separate handles for the same principal.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) node: Node,
    pub(super) principal: Principal,
    /// The address that the log names if there is no user.
    pub(super) address: Option<IpAddr>,
    /// Whether a closed mirror serves it.
    pub(super) is_trusted: bool,
    pub(super) proposed: Proposed,
}

impl Node {
    /// Returns the memory of the machine.
    pub fn memory(&self) -> &Memory {
        self.inner.published.memory()
    }

    /// Returns a client that acts for a principal.
    pub fn client(&self, principal: Principal) -> Client {
        let (is_trusted, proposed) = (principal == Principal::Owner, Proposed::default());
        Client { node: self.clone(), principal, address: None, is_trusted, proposed }
    }
}

impl UndoTarget for Client {
    async fn catch_up(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.node.inner.reads.state(Freshness::Linearizable, timeout).await.map(drop)
    }

    async fn propose(&self, command: Command, timeout: Duration) -> Result<Receipt, WriteError> {
        self.node.propose(self.addressed(command), timeout).await
    }
}

/// Returns the permission to read a key and everything that is returned with it.
fn reading(entry: Option<&TreeEntry>, key: &KeyPath) -> Permission {
    match entry {
        Some(TreeEntry::Directory) => Permission::ReadBelow(key.clone()),
        Some(TreeEntry::File { .. }) | None => Permission::Read(key.clone()),
    }
}

/// Returns the permission to read all keys of a scope.
pub(super) fn reading_all(scope: &Scope) -> Permission {
    scope.range().map_or_else(|| Permission::ReadBelow(scope.key().clone()), Permission::ReadRange)
}

impl Client {
    /// Sets the address of the client. History names it for changes without a user.
    #[must_use]
    pub fn at_address(self, address: IpAddr) -> Self {
        Self { address: (!address.is_unspecified()).then_some(address), ..self }
    }

    /// Returns a state that is fresh enough to read a key and everything below it, waiting for it
    /// up to `timeout`. This is for programs that embed a machine. Drop the state before waiting:
    /// while it is held, each change has to copy parts of it.
    ///
    /// # Errors
    ///
    /// If there is none in time, or the client may not read the key.
    pub async fn read(
        &self,
        key: &KeyPath,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<Arc<Published>, ReadError> {
        let now = self.read_current(key, freshness, timeout).await?;
        Ok(now.into_shared())
    }

    /// Returns a state, as [`Self::read`]. This crate uses this instead.
    pub async fn read_current(
        &self,
        key: &KeyPath,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<StateGuard, ReadError> {
        self.counters().reads.ranges.inc();
        let now =
            self.read_permitted(|tree| reading(tree.entry(key), key), freshness, timeout).await?;
        self.check_complete_at(now.state.tree(), key)?;
        Ok(now)
    }

    /// Returns a state that is fresh enough, if the client has a permission that depends on it.
    pub(super) async fn read_permitted(
        &self,
        required: impl FnOnce(&KeyTree) -> Permission,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<StateGuard, ReadError> {
        let now = self.node.inner.reads.state(freshness, timeout).await?;
        self.require_open()?;
        let access = now.state.access();
        if access.is_enabled() {
            self.principal.permit(access, &required(now.state.tree()))?;
        }
        Ok(now)
    }

    /// Returns a brief view of what the client may read of a scope, in a state that is fresh enough.
    pub async fn brief_tree(
        &self,
        scope: &Scope,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<TreeView, ReadError> {
        self.counters().reads.ranges.inc();
        let now = self.node.inner.reads.state(freshness, timeout).await?;
        self.check_complete_at(now.state.tree(), scope.key())?;
        Ok(self.permit_view(TreeView::of_scope(self.brief_view(&now), &self.readable(scope)))?)
    }

    /// Returns a lasting view of the same in the newest state. It waits up to `timeout` for a read permit.
    pub async fn lasting_tree(
        &self,
        scope: &Scope,
        timeout: Duration,
    ) -> Result<TreeView, ReadError> {
        let view = self.node.inner.reads.views.lasting(timeout).await?;
        self.check_complete_at(&view.tree, scope.key())?;
        Ok(self.permit_view(TreeView::of_scope(view, &self.readable(scope)))?)
    }

    /// Returns a view if the client may read its key, or its prefix.
    fn permit_view(&self, view: TreeView) -> Result<TreeView, Denied> {
        self.permit(match view.range() {
            Some(range) => Permission::ReadRange(range.clone()),
            None => reading(view.entry(), view.key()),
        })?;
        Ok(view)
    }

    /// Checks that the client may list a key. One with a value may have keys below it, too.
    pub fn permit_listing(&self, view: &TreeView) -> Result<(), Denied> {
        if view.is_directory() && view.range().is_none() {
            self.permit(Permission::ReadBelow(view.key().clone()))?;
        }
        Ok(())
    }

    /// Returns the memory of the machine.
    pub fn memory(&self) -> &Memory {
        self.node.memory()
    }

    /// Returns a brief view of a state that the client may read.
    pub fn brief_view(&self, published: &Published) -> View {
        self.node.inner.reads.views.brief(published)
    }

    /// Returns the current time for a state.
    pub fn time(&self, published: &Published) -> LogTime {
        self.node.time(published)
    }

    /// Watches the events that a filter matches.
    ///
    /// # Errors
    ///
    /// If the machine serves no reads within `timeout`, or the client may not read all keys below
    /// the prefix.
    pub async fn watch(
        &self,
        filter: Filter,
        start: Start,
        timeout: Duration,
    ) -> Result<Watch, ReadError> {
        let scope = Scope::Subtree(filter.prefix.clone());
        self.watch_scope(&scope, filter, start, timeout).await
    }

    /// As [`Self::watch`], with a scope in place of the key of the filter.
    pub async fn watch_scope(
        &self,
        scope: &Scope,
        filter: Filter,
        start: Start,
        timeout: Duration,
    ) -> Result<Watch, ReadError> {
        self.node.inner.reads.startup_gate.wait_until_open(timeout).await?;
        self.node.admit_watch()?;
        let filter = Filter { prefix: scope.directory(), ..filter };
        let permit = self.permit_scope(scope)?;
        let inner = &self.node.inner;
        Ok(inner.past.watch(filter, start, permit, &inner.reads.barrier))
    }

    /// Returns the keys at a point in time, as `Past::view_at`.
    ///
    /// # Errors
    ///
    /// As there, or if the client may not now read the key, and everything that was below it.
    pub async fn view_at<T>(
        &self,
        moment: PointInTime,
        key: &KeyPath,
        freshness: Freshness,
        timeout: Duration,
        first: impl Fn(&TreeView) -> Result<T, PastError>,
    ) -> Result<(TreeView, T), PastError> {
        self.scope_at(moment, &Scope::Subtree(key.clone()), freshness, timeout, first).await
    }

    /// As [`Self::view_at`], for a scope.
    pub async fn scope_at<T>(
        &self,
        moment: PointInTime,
        scope: &Scope,
        freshness: Freshness,
        timeout: Duration,
        first: impl Fn(&TreeView) -> Result<T, PastError>,
    ) -> Result<(TreeView, T), PastError> {
        let (now, left) = self.wait_for_state(&[Some(moment)], freshness, timeout).await?;
        let scope = self.readable(scope);
        self.permit_search(&scope)?;
        let (view, read) = self.node.inner.past.view_at((moment, now), &scope, left, first).await?;
        Ok((self.permit_view(view)?, read))
    }

    /// As [`Self::scope_at`], at the position of an earlier response. This machine must have reached it.
    pub async fn scope_at_position<T>(
        &self,
        position: Position,
        scope: &Scope,
        timeout: Duration,
        first: impl Fn(&TreeView) -> Result<T, PastError>,
    ) -> Result<(TreeView, T), PastError> {
        let scope = self.readable(scope);
        self.permit_search(&scope)?;
        let past = &self.node.inner.past;
        let (view, read) = past.view_at_position(position, &scope, timeout, first).await?;
        Ok((self.permit_view(view)?, read))
    }

    /// Checks that the client may search the past of a scope. What is found there is checked again.
    fn permit_search(&self, scope: &Scope) -> Result<(), Denied> {
        let of_key = || Permission::Read(scope.key().clone());
        self.permit(scope.range().map_or_else(of_key, Permission::ReadRange)).map(drop)
    }

    /// Waits until this machine has reached a position, up to `timeout`.
    pub async fn until_position(
        &self,
        position: Position,
        timeout: Duration,
    ) -> Result<(), Unavailable> {
        let reached = self.node.inner.published.wait_for(|now| now.state.position() >= position);
        let reached = tokio::time::timeout(timeout, reached).await;
        reached.ok().flatten().map(drop).ok_or(Unavailable::NotReached)
    }

    /// Returns the whole state at a point in time or now, if the client is `root`.
    pub async fn state_at(
        &self,
        at: Option<PointInTime>,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<PastState, StateError> {
        let moments = [at.or(Some(PointInTime::Ago(0)))];
        let (_, now, _) =
            self.permit_at(Permission::Everything, &moments, freshness, timeout).await?;
        let mut state = self.node.inner.past.state_at(at, now).await?;
        let recorder = self.node.inner.recorder.get();
        state.header.later_facts.has_password |=
            recorder.is_some_and(|it| it.options.source.login.is_some());
        // The replay may have taken long.
        self.permit(Permission::Everything).map_err(PastError::from)?;
        Ok(state)
    }

    /// Finds the first state of a feed, if the client is `root`; `None` if the start has none.
    pub async fn first_state(
        &self,
        start: StartPoint,
        timeout: Duration,
    ) -> Result<Option<StatePoint>, PastError> {
        let at = match start {
            StartPoint::Beginning => return Ok(None),
            StartPoint::Oldest => return Ok(Some(StatePoint::Oldest)),
            StartPoint::At(point) => Some(point),
            StartPoint::Now => None,
        };
        let (_, now, _) =
            self.permit_at(Permission::Everything, &[at], Freshness::Linearizable, timeout).await?;
        Ok(Some(StatePoint::At(self.node.inner.past.position_of_state(at, now).await?)))
    }

    /// Waits until a view that has met damaged events can be read again.
    pub async fn recover_view(
        &self,
        view: &mut TreeView,
        error: PastError,
    ) -> Result<(), PastError> {
        view.recover(&self.node.inner.past, error).await
    }

    /// The same for a difference.
    pub async fn recover_diff(&self, diff: &mut Diff, error: PastError) -> Result<(), PastError> {
        diff.recover(&self.node.inner.past, error).await
    }

    /// Searches past events, as `Past::history`.
    ///
    /// # Errors
    ///
    /// As there, or if the client may not read all that the query covers.
    pub async fn history(
        &self,
        query: HistoryQuery,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<PastEvents, PastError> {
        self.history_of(&Scope::Subtree(query.key.clone()), query, freshness, timeout).await
    }

    /// As [`Self::history`], with a scope in place of the key of the query. A prefix is always recursive.
    pub async fn history_of(
        &self,
        scope: &Scope,
        query: HistoryQuery,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<PastEvents, PastError> {
        let (now, left) = self.wait_for_state(&[query.from, query.to], freshness, timeout).await?;
        let (key, recursive) = (scope.directory(), query.recursive || scope.is_prefix());
        let permit = if recursive {
            self.permit_scope(scope)?
        } else {
            self.permit(Permission::Read(key.clone()))?
        };
        let query = HistoryQuery { key, recursive, ..query };
        self.node.inner.past.history(query, now, permit, left).await
    }

    /// Returns the kept history in equal parts, with the number of changes in each, as
    /// `Past::timeline`.
    ///
    /// # Errors
    ///
    /// As there, or if the client may not read all keys below the key.
    pub async fn timeline(
        &self,
        prefix: KeyPath,
        parts: usize,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<Vec<TimelinePart>, PastError> {
        let (_, left) = self.wait_for_state(&[], freshness, timeout).await?;
        let permit = self.permit_scope(&Scope::Subtree(prefix.clone()))?;
        self.node.inner.past.timeline(prefix, parts, permit, left).await
    }

    /// Returns the changes in a scope between two points in time.
    ///
    /// # Errors
    ///
    /// As `Past::diff`, or if the client may not read there.
    pub async fn diff(
        &self,
        scope: &Scope,
        between: (PointInTime, Option<PointInTime>),
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<Diff, PastError> {
        let moments = [Some(between.0), between.1];
        let (now, left) = self.wait_for_state(&moments, freshness, timeout).await?;
        let range = self.permit_scope(scope)?.range().cloned();
        Ok(self.node.inner.past.diff(scope.directory(), between, now, left).await?.within(range))
    }

    /// Undoes changes of keys, as `Past::revert`.
    ///
    /// # Errors
    ///
    /// As there, or if the client is not `root`.
    pub async fn undo(
        &self,
        query: UndoQuery,
        id: Option<RequestId>,
        timeout: Duration,
    ) -> Result<UndoOutcome, PastError> {
        // The log decides on permission. This check avoids an expensive computation for a request
        // that it would refuse.
        let (moments, freshness) = (query.undone.points(), Freshness::Linearizable);
        let permitted =
            self.permit_at(Permission::Everything, &moments, freshness, timeout).await?;
        let (_, now, left) = permitted;
        let by = self.author(&self.node.current().state);
        self.node.inner.past.undo(self, (query, now), id, by, left).await
    }

    /// Returns the position of the applied state.
    pub fn position(&self) -> Position {
        self.node.current().state.position()
    }

    /// Returns the identity of the cluster.
    pub fn cluster(&self) -> ClusterId {
        self.node.cluster()
    }

    /// Returns the log format in force, as this machine knows it.
    pub fn log_format(&self) -> LogFormat {
        self.node.inner.published.format()
    }

    /// Checks a permission against the current state.
    pub(super) fn permit(&self, required: Permission) -> Result<Permit, Denied> {
        Permit::of(&self.principal, self.is_trusted, &self.node.inner.published, required)
    }

    /// Checks the permission to read a scope. Its reader must omit the keys that the permit excludes.
    pub(super) fn permit_scope(&self, scope: &Scope) -> Result<Permit, Denied> {
        self.permit(reading_all(&self.readable(scope)))
    }

    /// Returns the scope; for a subtree without its own key, if the client may read just that.
    fn readable(&self, scope: &Scope) -> Scope {
        let may = |required: Permission| self.permit(required).is_ok();
        if let Scope::Subtree(key) = scope
            && !may(Permission::Read(key.clone()))
            && let Some(below) = Scope::below(key)
            && below.range().map(Permission::ReadRange).is_some_and(may)
        {
            return below;
        }
        scope.clone()
    }

    /// Checks a permission against a state that is fresh enough, before any further work. Also returns what
    /// [`Self::wait_for_state`] does.
    pub(super) async fn permit_at(
        &self,
        required: Permission,
        moments: &[Option<PointInTime>],
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<(Permit, LogTime, Duration), PastError> {
        let (now, left) = self.wait_for_state(moments, freshness, timeout).await?;
        Ok((self.permit(required)?, now, left))
    }

    /// Waits for a state that is fresh enough for a request about points in time. Returns the current time, to
    /// which relative ones refer, and what remains of `timeout`.
    pub(super) async fn wait_for_state(
        &self,
        moments: &[Option<PointInTime>],
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<(LogTime, Duration), PastError> {
        let until = Instant::now() + timeout;
        // First, so that the state read next contains everything logged up to this time.
        let now = self.node.inner.reads.current_time(moments, freshness, timeout).await?;
        let left = until.saturating_duration_since(Instant::now());
        drop(self.node.inner.reads.state(freshness, left).await?);
        Ok((now, until.saturating_duration_since(Instant::now())))
    }
}
