//! The client's writes: admitted, checked, and proposed in the name of its user.
//!
//! A user who may write a key but not read it gets the result of the write, without the previous
//! value.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::metrics::ShedReason;
use etcd_cluster::authentication::{Principal, generate_token};
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_cluster::reads_and_writes::error::{ReadError, Unavailable, WriteError};
use etcd_cluster::reads_and_writes::permit::authored;
use etcd_cluster::reads_and_writes::precedence::keeps_alive;
use etcd_log::{
    AddressedCommand, Command, Index, KeyPath, RequestId, TokenChange, TokenId, TokenOf, Ttl,
    UserName,
};
use etcd_projections::{
    Access, Commit, Denied, Permission, Position, RecordedResult, Refusal, RequestRecord, State,
    TreeEvent,
};
use tokio::time::Instant;

use super::client::Client;
use super::reads::Freshness;
use super::redact::{key_with_previous, redact, redacted_event};
use crate::past::{PastError, PointInTime};

/// How long the response to a repeated request waits for the position of the first one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Gives a command a request id, which makes it idempotent from here on.
    ///
    /// # Panics
    ///
    /// If the command does not contain everything that the client has sent: see
    /// [`etcd_log::IdempotentCommand::new`].
    pub fn once(&self, id: RequestId, command: Command) -> Command {
        self.node.once(id, command)
    }

    /// Proposes a command. Returns its commit once it is committed, and applied on this machine.
    /// The log decides whether the client has permission.
    ///
    /// # Errors
    ///
    /// If that takes longer than `timeout`. The error tells whether the command may still be
    /// executed.
    pub async fn propose(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<Receipt, WriteError> {
        if !keeps_alive(&command) {
            self.admit(command.size(), timeout)?;
        }
        let by = self.precheck(&command, timeout).await?;
        let key = key_with_previous(&command).filter(|_| by.is_some()).cloned();
        let command = self.addressed(authored(by, command));
        let mut result = self.node.propose_and_note(command, timeout, &self.proposed).await?;
        if key.is_some_and(|key| !self.may_read(&key)) {
            redact(Arc::make_mut(&mut result.commit));
        }
        Ok(result)
    }

    /// Admits a write of this size and timeout. The owner of the machine's directory is always
    /// admitted, as this may be a repair.
    ///
    /// # Errors
    ///
    /// If the cluster is overloaded.
    fn admit(&self, bytes: usize, timeout: Duration) -> Result<(), Unavailable> {
        if self.principal == Principal::Owner {
            return Ok(());
        }
        let admitted = self.node.inner.proposer.admit(bytes, timeout);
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
    /// If the client has no permission, or `timeout` passes before this machine knows of
    /// permissions granted elsewhere.
    pub async fn precheck(
        &self,
        command: &Command,
        timeout: Duration,
    ) -> Result<Option<UserName>, ReadError> {
        if let Ok(by) = self.permitted_author(command) {
            return Ok(by);
        }
        drop(self.node.inner.reads.state(Freshness::Linearizable, timeout).await?);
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
        timeout: Duration,
    ) -> Result<(String, Receipt), WriteError> {
        // A join token gives access to the private key of the cluster's certificate authority.
        if of == TokenOf::Newcomer && self.principal != Principal::Owner {
            return Err(WriteError::OwnerOnly);
        }
        let (id, (secret, hash)) = (TokenId::random(), generate_token());
        let command = Command::Token { id, change: TokenChange::Add { of, secret: hash, ttl } };
        Ok((id.token(&secret), self.propose(command, timeout).await?))
    }

    /// Returns the number of keys that the client's command with this request id has changed; `None`
    /// if that is no longer known.
    pub fn changed_by(&self, id: &RequestId) -> Option<u32> {
        let now = self.node.current();
        let by = self.author(&now.state);
        let first = now.state.requests().get(by.as_ref(), id, now.state.position().time)?;
        Some(first.changed)
    }

    /// Returns the event or refresh of an earlier command with the same request id: the first event
    /// if there were several, and `None` if the command was refused.
    ///
    /// # Errors
    ///
    /// If the event is no longer kept, or not found within `timeout`.
    pub async fn event_again(
        &self,
        first: &RequestRecord,
        timeout: Duration,
    ) -> Result<Option<Arc<TreeEvent>>, PastError> {
        let event = self.node.inner.past.event_of(first.index, timeout).await?;
        let shown = |event: Arc<TreeEvent>| {
            if self.may_read(&event.key) { event } else { redacted_event(&event) }
        };
        Ok(event.map(shown))
    }

    /// Returns the position of the state that decided a write: for a repeated request, that after the first one.
    /// Returns `None` as [`Self::position_of_command`] does.
    pub async fn position_of_result(&self, commit: &Commit) -> Option<Position> {
        let Err(Refusal::Repeated(first)) = &commit.result else { return Some(commit.position) };
        match &first.result {
            RecordedResult::Succeeded(event) if first.changed <= 1 => {
                Some(Position { index: event.index, event: event.number, time: event.time })
            }
            _ => Box::pin(self.position_of_command(first.index)).await,
        }
    }

    /// Returns the position directly after an applied command, before any expiry that follows. Returns `None`
    /// if the event store cannot tell at once.
    pub async fn position_of_command(&self, index: Index) -> Option<Position> {
        let at = Some(PointInTime::Index(index));
        let lookup = self.node.inner.past.position_of_state(at, self.position().time);
        tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()
    }

    /// Returns the user that a command will name. While authentication is disabled, that is only a
    /// user who is identified by the connection: the owner of the machine's directory, or a client
    /// with a certificate.
    pub(super) fn author(&self, state: &State) -> Option<UserName> {
        self.author_by(state.access())
    }

    fn author_by(&self, access: &Access) -> Option<UserName> {
        if access.is_enabled() {
            self.principal.name(access)
        } else {
            self.principal.claimed_user(access)
        }
    }

    /// Checks a command against the current permissions. Returns the user that it will name.
    fn permitted_author(&self, command: &Command) -> Result<Option<UserName>, Denied> {
        self.require_open()?;
        let now = self.node.summary();
        let access = &now.access;
        let by = self.author_by(access);
        access.permit_command(by.as_ref(), command)?;
        let is_of_accounts = matches!(command, Command::User { .. } | Command::Token { .. });
        let is_logout = matches!(command, Command::Token { id, change: TokenChange::Remove }
            if self.principal.is_authenticated_with(*id));
        // A stolen token must not give access to further credentials.
        let is_bearer = is_of_accounts
            && !is_logout
            && access.is_enabled()
            && !self.principal.is_authenticated_without_token(access);
        match by.as_ref().filter(|by| is_bearer && !access.is_root(by)) {
            Some(user) => Err(Denied { by: Some(user.clone()), wanted: Permission::InPerson }),
            None => Ok(by),
        }
    }

    fn may_read(&self, key: &KeyPath) -> bool {
        self.principal.permit(&self.node.summary().access, &Permission::Read(key.clone())).is_ok()
    }

    /// Adds the address of the client to a command without a user.
    pub(super) fn addressed(&self, command: Command) -> Command {
        let has_user = matches!(command, Command::By(_));
        match self.address.filter(|_| !has_user) {
            Some(address) => {
                Command::From(AddressedCommand { address, command: Box::new(command) })
            }
            None => command,
        }
    }
}
