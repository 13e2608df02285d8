//! Changes of a member (format 9). A machine registers itself with `join`.
//!
//! ```text
//! {"member":{"node":"00000000000000a4","change":{"add":{"peerUrls":["http://10.0.0.4:7001"],"role":"learner"}}}}
//! {"member":{"node":"00000000000000a4","change":"promote"}}
//! ```

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::format::LogFormat;

/// Whether a member is meant to have a vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum MemberRole {
    /// It gets a vote as soon as it has caught up with the log.
    #[default]
    Voter,
    /// It waits for its promotion.
    Learner,
    /// It serves clients without a vote, unless it is promoted.
    Replica,
}

impl MemberRole {
    /// Parses the text form; `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Voter, Self::Learner, Self::Replica].into_iter().find(|role| role.name() == text)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Replica => "replica",
        }
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A change of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum MemberChange {
    /// Adds a member that has not started yet.
    Add {
        /// The URLs by which the machine is recognized when it starts.
        peer_urls: Vec<Arc<str>>,
        /// Its role.
        role: MemberRole,
    },
    /// Sets the peer URLs of a member, until it registers again. From format 10 on, several URLs stay
    /// while it registers one of them.
    Update {
        /// The URLs.
        peer_urls: Vec<Arc<str>>,
    },
    /// Makes a learner or a replica a voter.
    Promote,
    /// Removes a member that has not started. One that has started leaves by its name.
    Cancel,
    /// Sets all URLs that a machine advertises (format 10). A list is empty if the machine has only the URL
    /// that it has registered. Changed peer URLs replace those of [`Self::Add`] and [`Self::Update`].
    Advertise {
        /// The URLs for other machines.
        peer_urls: Vec<Arc<str>>,
        /// The URLs for clients.
        client_urls: Vec<Arc<str>>,
    },
}

impl MemberChange {
    /// The first log format with [`Self::Advertise`].
    pub const ADVERTISE_FORMAT: LogFormat = LogFormat(10);

    /// Returns the peer URLs that it sets.
    pub fn peer_urls(&self) -> &[Arc<str>] {
        match self {
            Self::Add { peer_urls, .. }
            | Self::Update { peer_urls }
            | Self::Advertise { peer_urls, .. } => peer_urls,
            Self::Promote | Self::Cancel => &[],
        }
    }

    /// Returns the client URLs that it sets.
    pub fn client_urls(&self) -> &[Arc<str>] {
        if let Self::Advertise { client_urls, .. } = self { client_urls } else { &[] }
    }

    /// Returns the oldest log format that has the change.
    pub(super) fn format(&self) -> LogFormat {
        if matches!(self, Self::Advertise { .. }) { Self::ADVERTISE_FORMAT } else { LogFormat(9) }
    }
}
