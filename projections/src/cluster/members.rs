//! The settings of members: the role and the peer URLs that an operator has set, and the URLs that a
//! machine advertises.
//!
//! The command `member` sets a key below `/_etcd/members`. A member without one is a voter at the address
//! that it has registered. A member with such a key and no registration has not started yet.
//!
//! ```text
//! /_etcd/members/00000000000000a4 = role=learner&raft=http://10.0.0.4:7001&raft=http://db4:7001
//! /_etcd/members/00000000000000a5 = role=voter&client=http://10.0.0.5:2379&client=http://db5:2379
//! ```

use std::sync::Arc;

use etcd_log::MemberRole;

/// The fields for the peer URLs of an operator, and for the advertised URLs for peers and clients.
const URL_FIELDS: [&str; 3] = ["raft=", "peer=", "client="];

/// The settings of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberSettings {
    /// Whether it is meant to have a vote.
    pub role: MemberRole,
    /// The peer URLs that an operator has set, until the machine replaces them by its own.
    pub peer_urls: Vec<Arc<str>>,
    /// The URLs that the machine advertises (log format 10).
    pub advertised: AdvertisedUrls,
}

/// All URLs of a machine. A list is empty if the machine has only the URL that it has registered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdvertisedUrls {
    /// The URLs for other machines.
    pub peers: Vec<Arc<str>>,
    /// The URLs for clients.
    pub clients: Vec<Arc<str>>,
}

impl MemberSettings {
    /// Returns whether [`Self::decode`] can read what [`Self::encode`] writes.
    pub(crate) fn can_encode(&self) -> bool {
        !self.urls().any(|(_, url)| url.contains('&'))
    }

    /// Encodes the settings as the value of their key.
    pub(crate) fn encode(&self) -> String {
        let start = format!("role={}", self.role);
        self.urls().fold(start, |value, (field, url)| value + "&" + field + url)
    }

    /// Decodes the value of a key. Clients cannot write these keys.
    pub(crate) fn decode(value: &str) -> Self {
        Self::parse(value).expect("the value has a role")
    }

    /// Returns `None` for a text that [`Self::encode`] has not written.
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let all =
            |field: &'static str| value.split('&').filter_map(move |it| it.strip_prefix(field));
        let [peer_urls, peers, clients] = URL_FIELDS.map(|it| all(it).map(Arc::from).collect());
        let role = all("role=").find_map(MemberRole::parse)?;
        Some(Self { role, peer_urls, advertised: AdvertisedUrls { peers, clients } })
    }

    /// Returns all URLs, each with its field.
    fn urls(&self) -> impl Iterator<Item = (&str, &str)> {
        let lists = [&self.peer_urls, &self.advertised.peers, &self.advertised.clients];
        let fields = URL_FIELDS.into_iter().zip(lists);
        fields.flat_map(|(field, urls)| urls.iter().map(move |url| (field, &**url)))
    }
}
