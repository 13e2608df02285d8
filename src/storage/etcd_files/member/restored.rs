//! Recognizes a member that `etcdutl snapshot restore` has just made. For N members, its WAL is:
//!
//! ```text
//! N entries of term 1, each of which adds a member │ term 1, a vote, commit N │ snapshot at N
//! ```
//!
//! A new cluster of etcd begins with the same entries, but without the vote and the snapshot. No write is
//! accepted before an election, which begins term 2.

use std::io;
use std::path::PathBuf;

use etcd_log::IoError;
use prost::Message;
use serde::Deserialize;

use super::UnusableMember;
use super::wal::{HardState, Record, Records, WalFile, damaged};

/// A member that `etcdutl snapshot restore` has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredMember {
    /// The path of its database.
    pub database: PathBuf,
    /// Its name.
    pub name: String,
    /// The names and peer addresses of all members, ordered by name.
    pub members: Vec<(String, String)>,
}

/// `raftpb.ConfChange`.
#[derive(Message)]
struct ConfChange {
    /// A [`Member`], as JSON.
    #[prost(bytes = "vec", tag = "4")]
    context: Vec<u8>,
}

#[derive(Deserialize)]
struct Member {
    id: u64,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
}

impl Member {
    fn added_by(data: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(&ConfChange::decode(data)?.context)?)
    }

    fn name_and_address(self) -> (String, String) {
        let addresses = self.peer_urls.iter().filter_map(|url| Some(url.split_once("://")?.1));
        (self.name, addresses.min().unwrap_or_default().to_owned())
    }
}

pub(super) fn read(files: &[WalFile], database: PathBuf) -> Result<RestoredMember, UnusableMember> {
    let [WalFile { path, .. }] = files else { return Err(UnusableMember::Used) };
    let mut records = Records::open(path)?;
    let (mut owner, mut members, mut state, mut snapshot) =
        (0, Vec::new(), HardState::default(), 0);
    while let Some(record) = records.read()? {
        match record {
            Record::Owner(id) => owner = id,
            Record::Entry(entry) if entry.changes_members && entry.term == 1 => {
                members.push(Member::added_by(&entry.data).map_err(IoError::at("read", path))?);
            }
            Record::Entry(_) => return Err(UnusableMember::Used),
            Record::State(last) => state = last,
            Record::Snapshot(index) => snapshot = index,
        }
    }
    let count = members.len() as u64;
    if state.term != 1 || state.vote == 0 || state.commit != count || snapshot != count {
        return Err(UnusableMember::Used);
    }
    let own = members.iter().find(|member| member.id == owner);
    let unlisted = || IoError::at("read", path)(damaged("it does not list its own member"));
    let name = own.ok_or_else(unlisted)?.name.clone();
    let mut members: Vec<_> = members.into_iter().map(Member::name_and_address).collect();
    members.sort();
    Ok(RestoredMember { database, name, members })
}
