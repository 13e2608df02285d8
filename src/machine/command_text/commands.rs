//! Commands and events as text.

use std::fmt;
use std::net::IpAddr;

use etcd_base::util::printable::Printable;
use etcd_log::{
    AddressedCommand, AuthenticatedCommand, Command, IdempotentCommand, KeyRange, LeaseChange,
    LeaseId, LeaseShift, Machine, MemberChange, MirrorStep, NodeId, Restore, Stage, StagedRestore,
    TestAndSet, Tested, TestedChange, Ttl, escape_key,
};
use etcd_projections::{TreeChange, TreeEvent, unknown_variant};

use super::accounts::{RoleText, TokenText, UserText};

/// The text of a command.
pub struct CommandText<'a>(pub &'a Command);

impl fmt::Display for CommandText<'_> {
    #[expect(clippy::too_many_lines, reason = "one short arm for each command")]
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ttl = |f: &mut fmt::Formatter<'_>, ttl: &Option<Ttl>| match ttl {
            Some(ttl) => write!(f, " for {ttl} s"),
            None => Ok(()),
        };
        let scope = |key: &Option<_>| {
            key.as_ref().map_or("all keys".to_owned(), |it| Printable(it).to_string())
        };
        match self.0 {
            Command::Set { key, value, ttl: seconds } => {
                write!(f, "set {} = {value:?}", Printable(key))?;
                ttl(f, seconds)
            }
            Command::TestAndSet(TestAndSet { key, prev_value, value, ttl: seconds }) => {
                write!(f, "testAndSet {} = {value:?} if it is {prev_value:?}", Printable(key))?;
                ttl(f, seconds)
            }
            Command::Create { key, value, ttl: seconds } => {
                write!(f, "set {} = {value:?}", Printable(key))?;
                ttl(f, seconds)?;
                f.write_str(" if it does not exist")
            }
            Command::TestAndDelete { key, prev_value } => {
                write!(f, "delete {} if it is {prev_value:?}", Printable(key))
            }
            Command::Restore(all) if all.scope().is_top() => {
                write!(f, "restore all keys to {}, {} changes", all.at, all.changes.len())
            }
            Command::Restore(Restore { key, at, changes, .. }) => {
                write!(f, "restore {} to {at}, {} changes", Printable(key), changes.len())
            }
            Command::Revert(it) => write!(f, "revert to {}, {} changes", it.at, it.changes.len()),
            Command::Stage(Stage { key, changes, .. }) => {
                write!(f, "stage {} changes to restore {}", changes.len(), scope(key))
            }
            Command::RestoreStaged(StagedRestore { key, at, after, .. }) => {
                write!(f, "restore {} to {at}, the changes staged up to {after}", scope(key))
            }
            Command::As(IdempotentCommand { id, command, .. }) => {
                write!(f, "{}, request {id}", CommandText(command))
            }
            Command::SetBytes(set) if set.value.is_erased() => {
                write!(f, "set {} = {}", Printable(&set.key), set.value)?;
                ttl(f, &set.ttl)
            }
            Command::Tested(Tested { key, then, .. }) => {
                match then {
                    TestedChange::Set(value, _) => {
                        write!(f, "testAndSet {} = {value:?}", Printable(key))
                    }
                    TestedChange::Delete => write!(f, "delete {}", Printable(key)),
                    TestedChange::Refresh(ttl) => {
                        write!(f, "refresh {} for {ttl} s", Printable(key))
                    }
                }?;
                f.write_str(" if it is (erased)")
            }
            Command::Refused {} => f.write_str("(erased)"),
            Command::Erase(erase) => {
                write!(f, "erase {}", keys_text(&erase.range))?;
                erase.upto.map_or(Ok(()), |upto| write!(f, " up to {}", upto.index))?;
                f.write_str(if erase.retention { ", for its retention" } else { "" })
            }
            Command::Retain { range, seconds: Some(seconds) } => {
                write!(f, "retain {}: erase after {seconds} s", keys_text(range))
            }
            Command::Retain { range, .. } => {
                write!(f, "retain {} forever", keys_text(range))
            }
            Command::SetBytes(set) => CommandText(&set.to_text()).fmt(f),
            Command::Txn(_) => f.write_str("transaction"),
            Command::TakeOver(taken) => write!(f, "take over {}", taken.revision),
            Command::Mirror(step) => MirrorText(step).fmt(f),
            Command::Alarm { alarm, raised: true } => write!(f, "raise alarm {alarm}"),
            Command::Alarm { alarm, .. } => write!(f, "clear alarm {alarm}"),
            Command::Skip {} => write!(f, "skip {} numbers", Command::SKIPPED),
            Command::SkipBy(lengths) => write!(f, "skip {} numbers", lengths.indexes),
            Command::Compact { revision } => write!(f, "compact up to {revision}"),
            Command::Lease { id, change, .. } => LeaseText(*id, *change).fmt(f),
            Command::ExtendLeases { .. } => f.write_str("extend all leases"),
            Command::ShiftLeases(LeaseShift { from, to, .. }) => {
                let nanos = i128::from(to.0) - i128::from(from.0);
                write!(f, "shift all leases by {} ms", nanos / 1_000_000)
            }
            Command::Upgrade { format } => write!(f, "upgrade to log format {format}"),
            Command::Delete { key } => write!(f, "delete {}", Printable(key)),
            Command::DeleteTree { key } => {
                write!(f, "delete {} and everything below it", Printable(key))
            }
            Command::Refresh { key, prev_value, ttl } => {
                write!(f, "refresh {} for {ttl} s", Printable(key))?;
                match prev_value {
                    Some(value) => write!(f, " if it is {value:?}"),
                    None => Ok(()),
                }
            }
            Command::DeleteDir { key } => write!(f, "delete directory {}", Printable(key)),
            Command::Sync { cluster, format } => {
                write!(f, "sync cluster {cluster}, log format {format}")
            }
            Command::Join(Machine { name, node, peer_url, client_url }) => {
                let [name, peers, clients] = [name, peer_url, client_url].map(Printable);
                write!(f, "join {name} ({node}) at {peers} and {clients}")
            }
            Command::Leave { name } => write!(f, "leave {}", Printable(name)),
            Command::RestrictJoins { enabled } => write!(f, "restrict joins: {enabled}"),
            Command::OpenMetrics {} => f.write_str("open metrics"),
            Command::Member { node, change } => MemberText(*node, change).fmt(f),
            Command::By(AuthenticatedCommand { user, command }) => {
                write!(f, "{}, by {user}", CommandText(command))
            }
            Command::From(AddressedCommand { address, command }) => {
                write!(f, "{}{}", CommandText(command), AddressText(*address))
            }
            Command::User { name, change } => UserText(name, change).fmt(f),
            Command::Role { name, change } => RoleText(name, change).fmt(f),
            Command::Token { id, change } => TokenText(*id, change).fmt(f),
            Command::Quota { prefix, bytes: Some(bytes) } => {
                write!(f, "quota of {bytes} bytes under {}", Printable(prefix))
            }
            Command::Quota { prefix, .. } => {
                write!(f, "no quota under {}", Printable(prefix))
            }
            Command::Auth { enabled: true } => f.write_str("auth enable"),
            Command::Auth { .. } => f.write_str("auth disable"),
            command => unknown_variant(command),
        }
    }
}

/// Returns the text of the range of one key, or of a prefix.
fn keys_text(range: &KeyRange) -> String {
    format!("{}{}", Printable(escape_key(range.start())), if range.is_one_key() { "" } else { "*" })
}

/// A step of a mirror, for people.
struct MirrorText<'s>(&'s MirrorStep);

impl fmt::Display for MirrorText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            MirrorStep::Source(source) => write!(f, "mirror {}", Printable(&source.urls)),
            MirrorStep::Revision { revision, .. } => write!(f, "mirror {revision}"),
            MirrorStep::OpenGap { cause, after, .. } => {
                write!(f, "begin a gap after {after}: {cause}")
            }
            MirrorStep::Listed { revision, .. } => write!(f, "list keys at {revision}"),
            MirrorStep::CloseGap { revision, .. } => write!(f, "end the gap at {revision}"),
            MirrorStep::Current(_) => f.write_str("the mirror is current"),
            MirrorStep::Lifetimes(_) => f.write_str("record the lifetimes of leases"),
            MirrorStep::Verified { revision, .. } => {
                write!(f, "the mirror is verified at {revision}")
            }
            MirrorStep::Diverged(why) => write!(f, "stop the mirror: {}", Printable(why)),
        }
    }
}

/// The text of a change of a lease.
struct LeaseText(LeaseId, LeaseChange);

impl fmt::Display for LeaseText {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(id, change) = self;
        match change {
            LeaseChange::Grant(ttl) => write!(f, "grant lease {id} for {ttl} s"),
            LeaseChange::KeepAlive => write!(f, "keep lease {id} alive"),
            LeaseChange::Revoke => write!(f, "revoke lease {id}"),
            change => unknown_variant(change),
        }
    }
}

/// The text of a change of a member.
struct MemberText<'a>(NodeId, &'a MemberChange);

impl fmt::Display for MemberText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(node, change) = self;
        let urls = Printable(change.peer_urls().join(", "));
        match change {
            MemberChange::Add { role, .. } => write!(f, "add member {node} as a {role} at {urls}"),
            MemberChange::Update { .. } => write!(f, "update member {node} to {urls}"),
            MemberChange::Promote => write!(f, "promote member {node}"),
            MemberChange::Cancel => write!(f, "remove member {node} before its start"),
            MemberChange::Advertise { client_urls, .. } => {
                let clients = Printable(client_urls.join(", "));
                write!(f, "advertise member {node} to peers at [{urls}], to clients at [{clients}]")
            }
            change => unknown_variant(change),
        }
    }
}

/// The text of an event that is shown without a command.
pub struct EventText<'a>(pub &'a TreeEvent);

impl fmt::Display for EventText<'_> {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = Printable(&self.0.key);
        match &self.0.change {
            TreeChange::Set { value, .. } => write!(f, "set {key} = {value:?}"),
            TreeChange::Delete { .. } => write!(f, "delete {key}"),
            TreeChange::DeleteDir => write!(f, "delete directory {key}"),
            TreeChange::Expire { .. } => write!(f, "expire {key}"),
            TreeChange::Refresh { .. } => write!(f, "refresh {key}"),
            change => unknown_variant(change),
        }
    }
}

/// The text of a client's address, to append to a command or an event; none for a loopback address,
/// which does not tell the machine.
pub struct AddressText(pub IpAddr);

impl fmt::Display for AddressText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_loopback() { Ok(()) } else { write!(f, ", from {}", self.0) }
    }
}
