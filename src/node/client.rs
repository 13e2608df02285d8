//! The client: the operations of a machine, each with its permission check. The API has no other
//! access to the machine's data.
//!
//! ```text
//!  read    checked in the state that answers it, by that state's permissions
//!  write   checked in the log, where the command names its user
//!  stream  checked again before each event after permissions have changed
//! ```
//!
//! A user who may write a key but not read it gets the result of the write, without the previous
//! value.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{
    AddressedCommand, Command, KeyPath, LogFormat, LogTime, RequestId, TokenChange, TokenId,
    TokenOf, Ttl, UserName,
};
use etcd_projections::{
    Denied, Event, FirstAnswer, KeyTree, Outcome, OutcomeKind, Permission, Position, Rejection,
    State, TreeNode,
};
use tokio::time::Instant;

use super::Node;
use super::error::{ReadError, Unavailable, WriteError};
use super::keep_alive::keeps_alive;
use super::permit::{Permit, authored};
use super::proposed::Proposed;
use super::reads::Freshness;
use super::redact::{key_with_previous, redacted, redacted_event};
use super::view::View;
use crate::members::LeaveError;
use crate::metrics::ShedReason;
use crate::past::{
    Diff, HistoryQuery, PastError, PastEvents, PointInTime, RestoreQuery, RestoreTarget, Restored,
    Start, TimelinePart, Watch,
};
use crate::security::{Principal, generate_token};
use crate::state::filter::Filter;
use crate::state::published::{Published, StateGuard};
use crate::state::recent_outcomes::CommandResult;

/// A client of the machine. Clones are separate handles for the same principal.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) node: Node,
    pub(super) principal: Principal,
    /// The address that the log names if there is no user.
    pub(super) address: Option<IpAddr>,
    proposed: Proposed,
}

impl Node {
    /// Returns a client that acts for a principal.
    pub fn client(&self, principal: Principal) -> Client {
        Client { node: self.clone(), principal, address: None, proposed: Proposed::default() }
    }
}

impl RestoreTarget for Client {
    async fn catch_up(&self, limit: Duration) -> Result<(), Unavailable> {
        self.node.inner.reads.state(Freshness::Linearizable, limit).await.map(drop)
    }

    async fn propose(&self, command: Command, limit: Duration) -> Result<Outcome, WriteError> {
        self.node.propose(self.addressed(command), limit).await
    }
}

/// Returns the permission to read a key and everything that is returned with it.
fn reading(tree: &KeyTree, key: &KeyPath) -> Permission {
    match tree.get(key) {
        Some(TreeNode::Directory) => Permission::ReadBelow(key.clone()),
        Some(TreeNode::File { .. }) | None => Permission::Read(key.clone()),
    }
}

impl Client {
    /// Sets the address of the client. History names it for changes without a user.
    #[must_use]
    pub fn at_address(self, address: IpAddr) -> Self {
        Self { address: (!address.is_unspecified()).then_some(address), ..self }
    }

    /// Adds the address of the client to a command without a user, if the log format has it.
    fn addressed(&self, command: Command) -> Command {
        let has_user = matches!(command, Command::By(_));
        let is_supported = || self.node.inner.published.format() >= LogFormat(6);
        match self.address.filter(|_| !has_user && is_supported()) {
            Some(address) => {
                Command::From(AddressedCommand { address, command: Box::new(command) })
            }
            None => command,
        }
    }

    /// Returns a state that is fresh enough to read a key and everything below it, waiting for it
    /// up to `limit`. This is for programs that embed a machine. Drop the state before waiting:
    /// while it is held, each change has to copy parts of it.
    ///
    /// # Errors
    ///
    /// If there is none in time, or the client may not read the key.
    pub async fn read(
        &self,
        key: &KeyPath,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<Arc<Published>, ReadError> {
        let now = self.read_current(key, freshness, limit).await?;
        Ok(now.into_shared())
    }

    /// Returns a state, as [`Self::read`]. This crate uses this instead.
    pub(crate) async fn read_current(
        &self,
        key: &KeyPath,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<StateGuard, ReadError> {
        self.read_permitted(|tree| reading(tree, key), freshness, limit).await
    }

    /// Returns a state that is fresh enough, if the client has a permission that depends on it.
    pub(super) async fn read_permitted(
        &self,
        wanted: impl FnOnce(&KeyTree) -> Permission,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<StateGuard, ReadError> {
        let now = self.node.inner.reads.state(freshness, limit).await?;
        let access = now.state.access();
        if access.is_enabled() {
            self.principal.permit(access, &wanted(now.state.tree()))?;
        }
        Ok(now)
    }

    /// Returns a lasting view of the newest state, to read a key and everything below it.
    ///
    /// # Errors
    ///
    /// If no read permit is free within `limit`, or the client may not read the key.
    pub async fn lasting_view(&self, key: &KeyPath, limit: Duration) -> Result<View, ReadError> {
        let view = self.node.inner.reads.views.lasting(limit).await?;
        self.permit(reading(&view.tree, key))?;
        Ok(view)
    }

    /// Checks that the client may list a key. One with a value may have keys below it, too.
    pub(crate) fn permit_listing(&self, tree: &KeyTree, key: &KeyPath) -> Result<(), Denied> {
        if tree.is_directory(key) {
            self.permit(Permission::ReadBelow(key.clone()))?;
        }
        Ok(())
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
    /// If the machine serves no reads within `limit`, or the client may not read all of the prefix.
    pub async fn watch(
        &self,
        filter: Filter,
        start: Start,
        limit: Duration,
    ) -> Result<Watch, ReadError> {
        self.node.inner.reads.startup_gate.wait_until_open(limit).await?;
        let permit = self.permit(Permission::ReadBelow(filter.prefix.clone()))?;
        Ok(self.node.inner.past.watch(filter, start, permit))
    }

    /// Returns the keys at a point in time, as `Past::view_at`.
    ///
    /// # Errors
    ///
    /// As there, or if the client may not now read the key, and everything that was below it.
    pub async fn view_at(
        &self,
        moment: PointInTime,
        key: &KeyPath,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<View, PastError> {
        let wanted = Permission::Read(key.clone());
        let (_, now, left) = self.permit_at(wanted, &[Some(moment)], freshness, limit).await?;
        let view = self.node.inner.past.view_at(moment, key, now, left).await?;
        self.permit(reading(&view.tree, key))?;
        Ok(view)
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
        limit: Duration,
    ) -> Result<PastEvents, PastError> {
        let moments = [query.from, query.to];
        let permitted = self.permit_at(query.wanted(), &moments, freshness, limit).await?;
        let (permit, now, left) = permitted;
        self.node.inner.past.history(query, now, permit, left).await
    }

    /// Returns the kept history in equal parts, with the number of changes in each, as
    /// `Past::timeline`.
    ///
    /// # Errors
    ///
    /// As there, or if the client may not read the key and everything below it.
    pub async fn timeline(
        &self,
        prefix: KeyPath,
        parts: usize,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<Vec<TimelinePart>, PastError> {
        let wanted = Permission::ReadBelow(prefix.clone());
        let (_, left) = self.permit_by(wanted, freshness, limit).await?;
        self.node.inner.past.timeline(prefix, parts, left).await
    }

    /// Returns the changes at and below a key between two points in time.
    ///
    /// # Errors
    ///
    /// As `Past::diff`, or if the client may not read there.
    pub async fn diff(
        &self,
        key: KeyPath,
        between: (PointInTime, Option<PointInTime>),
        freshness: Freshness,
        limit: Duration,
    ) -> Result<Diff, PastError> {
        let (wanted, moments) = (Permission::ReadBelow(key.clone()), [Some(between.0), between.1]);
        let (_, now, left) = self.permit_at(wanted, &moments, freshness, limit).await?;
        self.node.inner.past.diff(key, between, now, left).await
    }

    /// Returns what a restore would change, without changing anything.
    ///
    /// # Errors
    ///
    /// As [`Self::restore`], but permission to read is enough.
    pub async fn dry_restore(
        &self,
        query: RestoreQuery,
        limit: Duration,
    ) -> Result<Diff, PastError> {
        let wanted = Permission::ReadBelow(query.key.clone());
        let (moments, freshness) = ([Some(query.at)], Freshness::Linearizable);
        let (_, now, left) = self.permit_at(wanted, &moments, freshness, limit).await?;
        self.node.inner.past.dry_restore(query, now, left).await
    }

    /// Restores a key and everything below it to a point in time, as `Past::restore`.
    ///
    /// # Errors
    ///
    /// As there, or if the client is not `root`.
    pub async fn restore(
        &self,
        query: RestoreQuery,
        id: Option<RequestId>,
        limit: Duration,
    ) -> Result<Restored, PastError> {
        // The log decides on permission. This check avoids an expensive computation for a request
        // that it would refuse.
        let (moments, freshness) = ([Some(query.at)], Freshness::Linearizable);
        let permitted = self.permit_at(Permission::Everything, &moments, freshness, limit).await?;
        let (_, now, left) = permitted;
        let by = self.author(&self.node.current().state);
        self.node.inner.past.restore(self, (query, now), id, by, left).await
    }

    /// Gives a command a request id, which makes it idempotent from here on.
    ///
    /// # Panics
    ///
    /// If the command does not contain everything that the client has sent: see
    /// [`etcd_log::IdempotentCommand::new`].
    pub fn once(&self, id: RequestId, command: Command) -> Command {
        self.node.once(id, command)
    }

    /// Proposes a command. Returns its outcome once it is committed, and applied on this machine.
    /// The log decides whether the client has permission.
    ///
    /// # Errors
    ///
    /// If that takes longer than `limit`. The error tells whether the command may still be
    /// executed.
    pub async fn propose(&self, command: Command, limit: Duration) -> Result<Outcome, WriteError> {
        Ok(self.submit(command, limit).await?.outcome)
    }

    /// As [`Self::propose`], and also returns the revision of the command.
    pub(crate) async fn submit(
        &self,
        command: Command,
        limit: Duration,
    ) -> Result<CommandResult, WriteError> {
        if !keeps_alive(&command) {
            self.admit(command.size(), limit)?;
        }
        let by = match self.precheck(&command, limit).await {
            Ok(by) => by,
            Err(ReadError::Unavailable(unavailable)) => return Err(unavailable.into()),
            Err(ReadError::Denied(denied)) => {
                let what = OutcomeKind::Rejection(Rejection::Denied(denied));
                let outcome = Outcome::new(self.position(), what);
                return Ok(CommandResult { outcome, revision: self.revision() });
            }
        };
        let key = key_with_previous(&command).filter(|_| by.is_some()).cloned();
        let command = self.addressed(authored(by, command));
        let mut result = self.node.propose_and_note(command, limit, &self.proposed).await?;
        if key.is_some_and(|key| !self.may_read(&key)) {
            result.outcome.what = redacted(result.outcome.what);
        }
        Ok(result)
    }

    /// Admits a write of this size and time limit. The owner of the machine's directory is always
    /// admitted, as this may be a repair.
    ///
    /// # Errors
    ///
    /// If the cluster is overloaded.
    pub fn admit(&self, bytes: usize, limit: Duration) -> Result<(), Unavailable> {
        if self.principal == Principal::Owner {
            return Ok(());
        }
        let admitted = self.node.inner.proposer.admit(bytes, limit);
        admitted.inspect_err(|_| self.node.inner.metrics.shed(ShedReason::Overloaded))
    }

    /// Returns when the client's write entered the queue, and when it was taken from there, if it
    /// was.
    pub fn proposed_at(&self) -> Option<(Instant, Instant)> {
        self.proposed.at()
    }

    /// Checks a command against the current permissions, and returns the user that it will name.
    /// The log decides, but a command that it refuses has already been written on all machines.
    ///
    /// # Errors
    ///
    /// If the client has no permission, or `limit` passes before this machine knows of permissions
    /// granted elsewhere.
    pub async fn precheck(
        &self,
        command: &Command,
        limit: Duration,
    ) -> Result<Option<UserName>, ReadError> {
        if let Ok(by) = self.permitted_author(command) {
            return Ok(by);
        }
        drop(self.node.inner.reads.state(Freshness::Linearizable, limit).await?);
        Ok(self.permitted_author(command)?)
    }

    /// Adds a token, as [`Self::propose`]. Returns the token itself, which is not stored and cannot
    /// be returned again.
    ///
    /// # Errors
    ///
    /// As there, or if it is a join token, and the client does not own this machine's directory.
    pub async fn add_token(
        &self,
        of: TokenOf,
        ttl: Option<Ttl>,
        limit: Duration,
    ) -> Result<(String, Outcome), WriteError> {
        // A join token gives access to the private key of the cluster's certificate authority.
        if of == TokenOf::Newcomer && self.principal != Principal::Owner {
            return Err(WriteError::OwnerOnly);
        }
        let (id, (secret, hash)) = (TokenId::random(), generate_token());
        let command = Command::Token { id, change: TokenChange::Add { of, secret: hash, ttl } };
        Ok((id.token(&secret), self.propose(command, limit).await?))
    }

    /// Returns the number of keys that the client's command with this request id has changed; `None`
    /// if that is no longer known.
    pub fn changed_by(&self, id: &RequestId) -> Option<u32> {
        let now = self.node.current();
        let by = self.author(&now.state);
        let first = now.state.requests().find(by.as_ref(), id, now.state.position().time)?;
        Some(first.changed)
    }

    /// Returns the event or refresh of an earlier command with the same request id: the first event
    /// if there were several, and `None` if the command was refused.
    ///
    /// # Errors
    ///
    /// If the event is no longer kept, or not found within `limit`.
    pub async fn event_again(
        &self,
        first: &FirstAnswer,
        limit: Duration,
    ) -> Result<Option<Arc<Event>>, PastError> {
        let event = self.node.inner.past.event_of(first.index, limit).await?;
        let shown = |event: Arc<Event>| {
            if self.may_read(&event.key) { event } else { redacted_event(&event) }
        };
        Ok(event.map(shown))
    }

    /// Removes a machine from the cluster. Any machine may execute this.
    ///
    /// # Errors
    ///
    /// If the machine may not be removed, the client is not `root`, or the log cannot be written
    /// within `limit`.
    pub async fn leave(&self, name: &Arc<str>, limit: Duration) -> Result<(), LeaveError> {
        let by = self.author(&self.node.current().state);
        self.node.inner.members.remove(name, by, limit).await
    }

    /// Returns the position of the applied state.
    pub fn position(&self) -> Position {
        self.node.current().state.position()
    }

    /// Checks a permission against the current state.
    pub(super) fn permit(&self, wanted: Permission) -> Result<Permit, Denied> {
        Permit::of(&self.principal, &self.node.access(), wanted)
    }

    /// Checks a permission against a state that is fresh enough, before any further work. Also
    /// returns what remains of `limit`.
    async fn permit_by(
        &self,
        wanted: Permission,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<(Permit, Duration), PastError> {
        let until = Instant::now() + limit;
        drop(self.node.inner.reads.state(freshness, limit).await?);
        Ok((self.permit(wanted)?, until.saturating_duration_since(Instant::now())))
    }

    /// As [`Self::permit_by`], for a request about points in time. Also returns the current time,
    /// to which relative ones refer.
    async fn permit_at(
        &self,
        wanted: Permission,
        moments: &[Option<PointInTime>],
        freshness: Freshness,
        limit: Duration,
    ) -> Result<(Permit, LogTime, Duration), PastError> {
        let until = Instant::now() + limit;
        // First, so that the state read next contains everything logged up to this time.
        let now = self.node.inner.reads.current_time(moments, freshness, limit).await?;
        let left = until.saturating_duration_since(Instant::now());
        let (permit, left) = self.permit_by(wanted, freshness, left).await?;
        Ok((permit, now, left))
    }

    /// Returns the user that a command will name. While authentication is disabled, that is only a
    /// user who is identified by the connection: the owner of the machine's directory, or a client
    /// with a certificate.
    pub(super) fn author(&self, state: &State) -> Option<UserName> {
        if state.access().is_enabled() {
            self.principal.name(state.access())
        } else {
            self.principal.claimed_user().filter(|_| state.format() >= LogFormat(4))
        }
    }

    /// Checks a command against the current permissions. Returns the user that it will name.
    fn permitted_author(&self, command: &Command) -> Result<Option<UserName>, Denied> {
        let now = self.node.current();
        let (by, access) = (self.author(&now.state), now.state.access());
        access.permit_command(by.as_ref(), command)?;
        let is_of_accounts = matches!(command, Command::User { .. } | Command::Token { .. });
        // A stolen token must not give access to further credentials.
        let is_bearer = is_of_accounts
            && access.is_enabled()
            && !self.principal.is_authenticated_without_token();
        match by.as_ref().filter(|by| is_bearer && !access.is_root(by)) {
            Some(user) => Err(Denied { by: Some(user.clone()), wanted: Permission::InPerson }),
            None => Ok(by),
        }
    }

    fn may_read(&self, key: &KeyPath) -> bool {
        let now = self.node.current();
        self.principal.permit(now.state.access(), &Permission::Read(key.clone())).is_ok()
    }
}
