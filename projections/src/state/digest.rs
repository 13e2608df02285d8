//! The digest: a rolling hash over the history, for comparing machines.
//!
//! ```text
//! digest(n) = xxh3-128( digest(n - 1) · item n )
//! ```
//!
//! An item is an event, a tick, or the result of a command that begins with no event: a refusal, a
//! refresh, staged changes, or a transaction, whose events follow.
//!
//! Machines with the same digest at the same position have processed the same history, and have the
//! same state. The hash detects bugs and damage. It is not cryptographic, and does not detect
//! manipulation.
//!
//! In the replay of a redacted log, the digest is erased from the first item that has lost a part, up to the
//! next anchor. In that of an export, it is erased for good from the first omitted hash of a password or token.

use etcd_log::{
    Anchor, Digest, KeyPath, LogFormat, RequestHash, Revision, SecretHash, UserName, Value,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::model::denied::Denied;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::position::Position;
use crate::model::refusal::Refusal;
use crate::model::request::Requested;
use crate::model::revisions::{EventRevisions, KeyRevisions};

/// The largest buffer that is kept for the next item. Only raised limits of requests need a larger one.
const MAX_KEPT_BYTES: usize = 4 << 20;

/// What the digest covers at one position.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    /// An event, the hash of a password or token, and the revisions, from log format 7 on. Later
    /// decisions depend on them.
    Event(&'a TreeEvent, Option<&'a SecretHash>, Option<EventRevisions>),
    Refusal(&'a Refusal),
    Refresh(&'a TreeEvent),
    /// A transaction, with the revision after its changes.
    Txn {
        succeeded: bool,
        revision: Revision,
    },
    /// The number of staged changes. Their contents count when they are made.
    Staged(usize),
    /// The revisions that a mirror has listed for the key of the last event.
    Listed(KeyRevisions),
    Tick,
}

/// The projection that computes the digest.
#[derive(Debug, Default)]
pub(super) struct Digester {
    digest: Digest,
    /// Whether the log has omitted a secret, which only an export does.
    lacks_secret: bool,
    /// A buffer for the encoded item, kept to avoid allocations.
    buffer: Vec<u8>,
}

impl Clone for Digester {
    fn clone(&self) -> Self {
        Self { buffer: Vec::new(), ..*self }
    }
}

impl Digester {
    pub(super) fn restore(digest: Digest) -> Self {
        Self { digest, lacks_secret: false, buffer: Vec::new() }
    }

    pub(super) fn digest(&self) -> Digest {
        self.digest
    }

    pub(super) fn lacks_secret(&self) -> bool {
        self.lacks_secret
    }

    /// Erases this digest and all later ones.
    pub(super) fn omit_secret(&mut self) {
        self.lacks_secret = true;
        self.digest = Digest::ERASED;
    }

    /// Adds the item that leads to a position. The first item of a command has its request id.
    pub(super) fn add(
        &mut self,
        format: LogFormat,
        position: Position,
        item: Item<'_>,
        request: Option<&Requested>,
    ) {
        self.buffer.clear();
        self.buffer.extend_from_slice(&self.digest.0.to_le_bytes());
        let mut layout =
            Layout { buffer: &mut self.buffer, format, is_erased: self.digest == Digest::ERASED };
        layout.item(position, item, request);
        self.digest =
            if layout.is_erased { Digest::ERASED } else { Digest(xxh3_128(&self.buffer)) };
        if self.buffer.capacity() > MAX_KEPT_BYTES {
            self.buffer = Vec::new();
        }
    }

    /// Continues after an erasure.
    pub(super) fn anchor(&mut self, anchor: Anchor) {
        match anchor {
            _ if self.lacks_secret => {}
            Anchor::Salt(_) if self.digest == Digest::ERASED => {}
            Anchor::Salt(salt) => self.digest.0 ^= salt.0,
            Anchor::Digest(digest) => self.digest = digest,
        }
    }

    /// Gives a digest to a new cluster whose history ends before the next anchor. One that had the secrets has not done so.
    pub(super) fn restart_if_erased(&mut self) {
        if self.digest == Digest::ERASED && !self.lacks_secret {
            self.digest = Digest::default();
        }
    }
}

/// The encoder of items for hashing. The encoding is part of the log format.
struct Layout<'a> {
    buffer: &'a mut Vec<u8>,
    format: LogFormat,
    /// Whether a part is missing because of an erasure.
    is_erased: bool,
}

impl Layout<'_> {
    fn item(&mut self, position: Position, item: Item<'_>, request: Option<&Requested>) {
        self.number(position.index.0);
        self.number(position.event.0);
        self.number(position.time.0);
        match item {
            Item::Event(event, ..) => {
                self.buffer.push(1);
                self.event(event);
            }
            Item::Refusal(refusal) => {
                self.buffer.push(2);
                self.refusal(refusal);
            }
            Item::Refresh(event) => {
                self.buffer.extend([2, 19]);
                self.event(event);
            }
            Item::Txn { succeeded, revision } => {
                self.buffer.extend([2, 21, u8::from(succeeded)]);
                self.number(revision.0);
            }
            Item::Staged(changes) => {
                self.buffer.push(8);
                self.number(changes as u64);
            }
            Item::Listed(KeyRevisions { created, modified, version }) => {
                self.buffer.push(9);
                for number in [created.0, modified.0, version] {
                    self.number(number);
                }
            }
            Item::Tick => self.buffer.push(3),
        }
        // Absent parts add no bytes, so that logs from before their format keep their digests.
        if let Some(request) = request {
            self.requested(request);
        }
        if let Item::Event(_, Some(secret), _) = item {
            self.tagged_text(5, secret.as_str());
        }
        if let Item::Event(_, _, Some(revisions)) = item {
            self.revisions(revisions);
        }
    }

    fn revisions(&mut self, revisions: EventRevisions) {
        let KeyRevisions { created, modified, version } = revisions.replaced;
        self.buffer.push(7);
        for number in [revisions.revision.0, created.0, modified.0, version] {
            self.number(number);
        }
    }

    fn requested(&mut self, requested: &Requested) {
        let Requested { id, hash, at, by } = requested;
        self.buffer.push(4);
        self.text(id.as_str());
        self.number(hash.0);
        self.is_erased |= *hash == RequestHash::ERASED;
        self.option(*at, |layout, at| layout.number(at.0));
        self.user(by.as_ref());
    }

    /// Encodes the user; adds no bytes if there is none.
    fn user(&mut self, by: Option<&UserName>) {
        if let Some(user) = by {
            self.buffer.push(6);
            self.text(user.as_str());
        }
    }

    fn number(&mut self, number: u64) {
        self.buffer.extend_from_slice(&number.to_le_bytes());
    }

    fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.buffer.extend_from_slice(bytes);
    }

    /// Encodes the text of a value; from format 9 on, the bytes of a binary one, after a length that no
    /// text has.
    fn value(&mut self, value: &Value) {
        self.is_erased |= value.is_erased();
        if value.is_text() || self.format < LogFormat::BYTES {
            return self.text(&value.encoded());
        }
        self.number(u64::MAX);
        self.bytes(value.as_bytes());
    }

    /// Encodes an optional part: zero if it is absent, otherwise one and the part.
    fn option<T>(&mut self, option: Option<T>, part: impl FnOnce(&mut Self, T)) {
        self.buffer.push(u8::from(option.is_some()));
        if let Some(value) = option {
            part(self, value);
        }
    }

    fn event(&mut self, event: &TreeEvent) {
        self.number(event.number.0);
        self.number(event.index.0);
        self.number(event.time.0);
        self.bytes(event.key.as_bytes());
        match &event.change {
            TreeChange::Set { value, prev, deadline } => {
                self.buffer.push(1);
                self.value(value);
                self.option(prev.as_ref(), Self::value);
                self.option(*deadline, |layout, deadline| layout.number(deadline.0));
            }
            TreeChange::Delete { prev, deadline } => {
                self.buffer.push(2);
                self.value(prev);
                self.option(*deadline, |layout, deadline| layout.number(deadline.0));
            }
            TreeChange::Expire { prev, deadline } => {
                self.buffer.push(3);
                self.value(prev);
                self.number(deadline.0);
            }
            TreeChange::DeleteDir => self.buffer.push(4),
            TreeChange::Refresh { deadline } => {
                self.buffer.push(5);
                self.number(deadline.0);
            }
        }
        self.user(event.by.as_ref());
    }

    /// Encodes a refusal. The tags 19 and 21 are taken by other items.
    fn refusal(&mut self, refusal: &Refusal) {
        match refusal {
            Refusal::KeyNotFound => self.buffer.push(1),
            Refusal::TestFailed { found, expected } => {
                self.buffer.push(2);
                self.value(found);
                self.value(expected);
            }
            Refusal::NotAFile(key) => self.tagged_key(3, key),
            Refusal::NotADirectory(key) => self.tagged_key(4, key),
            Refusal::Reserved(key) => self.tagged_key(5, key),
            Refusal::InvalidMachine(name) => self.tagged_text(6, name),
            Refusal::NotEmpty(key) => self.tagged_key(7, key),
            Refusal::KeyExists(key) => self.tagged_key(8, key),
            Refusal::Overtaken { base } => self.tagged_number(9, base.0),
            Refusal::NothingToDo => self.buffer.push(10),
            Refusal::Repeated(first) => self.tagged_number(11, first.index.0),
            Refusal::RequestIdUsed => self.buffer.push(12),
            Refusal::RequestForgotten => self.buffer.push(13),
            Refusal::Denied(Denied { by, wanted: _ }) => {
                self.buffer.push(14);
                self.user(by.as_ref());
            }
            Refusal::AccountNotFound(key) => self.tagged_key(15, key),
            Refusal::RootNeeded => self.buffer.push(16),
            Refusal::TooManyTokens(user) => {
                self.buffer.push(17);
                self.user(Some(user));
            }
            Refusal::OverQuota { prefix, max } => {
                self.buffer.push(18);
                self.bytes(prefix.as_bytes());
                self.number(*max);
            }
            Refusal::TreeTooLarge(key) => self.tagged_key(20, key),
            Refusal::Compacted(revision) => self.tagged_number(22, revision.0),
            Refusal::FutureRevision(revision) => self.tagged_number(23, revision.0),
            Refusal::LeaseNotFound(id) => self.tagged_number(24, id.0),
            Refusal::LeaseExists(id) => self.tagged_number(25, id.0),
            Refusal::LeaseFull(id) => self.tagged_number(26, id.0),
            Refusal::TooManyLeases => self.buffer.push(27),
            Refusal::NotStaged(index) => self.tagged_number(28, index.0),
            Refusal::Mirror(urls) => self.tagged_text(29, urls),
            Refusal::OtherHistory(key) => self.tagged_key(30, key),
            Refusal::Erased => self.is_erased = true,
        }
    }

    fn tagged_text(&mut self, tag: u8, text: &str) {
        self.buffer.push(tag);
        self.text(text);
    }

    fn tagged_key(&mut self, tag: u8, key: &KeyPath) {
        self.buffer.push(tag);
        self.bytes(key.as_bytes());
    }

    fn tagged_number(&mut self, tag: u8, number: u64) {
        self.buffer.push(tag);
        self.number(number);
    }
}
