//! Decisions about members: `join`, `leave` and `member`.
//!
//! | command | the key of the machine | the key of its settings |
//! |---|---|---|
//! | `join` | is set | loses its URLs, but for lists with the registered one (format 10). That of a replaced machine is deleted |
//! | `leave` | is deleted | is deleted |
//! | `member` | stays | is set, or deleted if it has only defaults |
//!
//! Not here: whether a change endangers the majority. The leader checks that before it proposes one.

use std::sync::Arc;

use etcd_log::{KeyPath, LogFormat, Machine, MemberChange, MemberRole, NodeId};

use super::Decision;
use crate::cluster::machines::{self, Machines};
use crate::cluster::members::{AdvertisedUrls, MemberSettings};
use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::{machine_key, member_key};
use crate::model::unknown::unknown_variant;

type Change = (KeyPath, TreeChange);

pub(super) fn join<'c>(tree: &KeyTree, machine: &Machine) -> Result<Decision<'c>, Refusal> {
    let known = Machines::of(tree);
    let invalid = || Refusal::InvalidMachine(Arc::clone(&machine.name));
    let key = machine_key(&machine.name).ok_or_else(invalid)?;
    if !machines::can_encode(machine) {
        return Err(invalid());
    }
    let mut changes = vec![tree.overwriting(key, machines::encode(machine))];
    let replaced = known.get(&machine.name).filter(|replaced| replaced.node != machine.node);
    changes.extend(replaced.and_then(|replaced| tree.deleting(member_key(replaced.node))));
    if let Some(before) = known.settings(machine.node) {
        let settings = after_join(before, machine, tree.format());
        changes.extend(storing(tree, machine.node, &settings).filter(|_| settings != *before));
    }
    Ok(one_or_more(changes))
}

/// Returns the settings without the lists of URLs that a registration outdates, or makes needless.
fn after_join(before: &MemberSettings, machine: &Machine, format: LogFormat) -> MemberSettings {
    let kept = |urls: &[Arc<str>], registered: &Arc<str>| {
        let has_more = urls.len() > 1 && urls.contains(registered);
        if has_more && format >= MemberChange::ADVERTISE_FORMAT {
            urls.to_vec()
        } else {
            Vec::new()
        }
    };
    MemberSettings {
        role: before.role,
        peer_urls: kept(&before.peer_urls, &machine.peer_url),
        advertised: AdvertisedUrls {
            peers: kept(&before.advertised.peers, &machine.peer_url),
            clients: kept(&before.advertised.clients, &machine.client_url),
        },
    }
}

pub(super) fn leave<'c>(tree: &KeyTree, name: &Arc<str>) -> Result<Decision<'c>, Refusal> {
    let known = Machines::of(tree);
    let key = machine_key(name).ok_or_else(|| Refusal::InvalidMachine(Arc::clone(name)))?;
    let mut changes = vec![tree.deleting(key).ok_or(Refusal::KeyNotFound)?];
    changes.extend(known.get(name).and_then(|machine| tree.deleting(member_key(machine.node))));
    Ok(one_or_more(changes))
}

pub(super) fn change_member(
    tree: &KeyTree,
    node: NodeId,
    change: &MemberChange,
) -> Result<Change, Refusal> {
    let known = Machines::of(tree);
    let invalid = || Refusal::InvalidMachine(Arc::from(node.to_string()));
    let (has_started, before) = (known.by_node(node).is_some(), known.settings(node));
    let is_member = has_started || before.is_some();
    let before = before.cloned().unwrap_or_default();
    let settings = match change {
        MemberChange::Add { .. } if has_started => {
            return Err(Refusal::KeyExists(member_key(node)));
        }
        MemberChange::Add { peer_urls, .. } | MemberChange::Update { peer_urls }
            if peer_urls.is_empty() =>
        {
            return Err(invalid());
        }
        MemberChange::Add { peer_urls, role } => {
            MemberSettings { role: *role, peer_urls: peer_urls.clone(), ..before }
        }
        _ if !is_member => return Err(Refusal::KeyNotFound),
        MemberChange::Update { peer_urls } => {
            MemberSettings { peer_urls: peer_urls.clone(), ..before }
        }
        MemberChange::Promote if before.role == MemberRole::Voter => {
            return Err(Refusal::NothingToDo);
        }
        MemberChange::Promote => MemberSettings { role: MemberRole::Voter, ..before },
        MemberChange::Advertise { peer_urls, client_urls } if has_started => {
            let advertised =
                AdvertisedUrls { peers: peer_urls.clone(), clients: client_urls.clone() };
            let has_same_peers = advertised.peers == before.advertised.peers;
            let peer_urls = if has_same_peers { before.peer_urls } else { Vec::new() };
            MemberSettings { role: before.role, peer_urls, advertised }
        }
        MemberChange::Advertise { .. } => return Err(invalid()),
        MemberChange::Cancel if has_started => return Err(invalid()),
        MemberChange::Cancel => MemberSettings::default(),
        _ => unknown_variant(change),
    };
    if !settings.can_encode() {
        return Err(invalid());
    }
    storing(tree, node, &settings).ok_or(Refusal::NothingToDo)
}

fn one_or_more<'c>(changes: Vec<Change>) -> Decision<'c> {
    <[Change; 1]>::try_from(changes).map_or_else(Decision::Changes, |[one]| Decision::Change(one))
}

/// Returns the change that stores the settings of a member. The defaults need no key.
fn storing(tree: &KeyTree, node: NodeId, settings: &MemberSettings) -> Option<Change> {
    if *settings == MemberSettings::default() {
        return tree.deleting(member_key(node));
    }
    Some(tree.overwriting(member_key(node), settings.encode()))
}
