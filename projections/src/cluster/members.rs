//! What an operator has set for members: their role, and their peer URLs.
//!
//! The command `member` sets a key below `/_etcd/members`. A member without one is a voter at the address
//! that it has registered. A member with such a key and no registration has not started yet.
//!
//! ```text
//! /_etcd/members/00000000000000a4 = role=learner&raft=http://10.0.0.4:7001&raft=http://db4:7001
//! ```

use std::sync::Arc;

use etcd_log::MemberRole;

/// The settings of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberSettings {
    /// Whether it is meant to have a vote.
    pub role: MemberRole,
    /// The peer URLs that were set since the machine has last registered its own.
    pub peer_urls: Vec<Arc<str>>,
}

impl MemberSettings {
    /// Returns whether [`Self::decode`] can read what [`Self::encode`] writes.
    pub(crate) fn can_encode(&self) -> bool {
        !self.peer_urls.iter().any(|url| url.contains('&'))
    }

    /// Encodes the settings as the value of their key.
    pub(crate) fn encode(&self) -> String {
        let start = format!("role={}", self.role);
        self.peer_urls.iter().fold(start, |value, url| value + "&raft=" + url)
    }

    /// Decodes the value of a key. Clients cannot write these keys.
    pub(crate) fn decode(value: &str) -> Self {
        let mut fields = value.split("&raft=");
        let role = fields.next().and_then(|role| MemberRole::parse(role.strip_prefix("role=")?));
        Self {
            role: role.expect("the value has a role"),
            peer_urls: fields.map(Arc::from).collect(),
        }
    }
}
