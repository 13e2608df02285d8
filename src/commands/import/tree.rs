//! The nodes of etcd 2: keys and directories, nested.
//!
//! ```text
//! {"key":"/tmp","dir":true,"expiration":"2026-12-20T14:29:13.38Z","ttl":1000,"nodes":[
//!     {"key":"/tmp/x","value":"1","modifiedIndex":9,"createdIndex":9}], …}
//! ```
//!
//! A key expires with the first directory above it that does.

use std::fmt;

use chrono::{DateTime, TimeDelta, Utc};
use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

use super::entry::{Content, Entry, Format, InputPosition, SkipReason};
use super::export::Each;

/// The outermost node: a directory, or a single key.
pub(super) struct Root<'e> {
    /// When a TTL without a time of expiry begins.
    pub(super) now: DateTime<Utc>,
    pub(super) each: Each<'e>,
}

impl<'de> DeserializeSeed<'de> for Root<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let Self { now, each } = self;
        let mut walk = TreeWalk { now, each, at: Vec::new() };
        Etcd2Node { walk: &mut walk, inherited: None }.deserialize(json)
    }
}

/// The way through the tree.
struct TreeWalk<'e> {
    now: DateTime<Utc>,
    each: Each<'e>,
    /// The position of the current node in each array above it.
    at: Vec<usize>,
}

/// A node, and when the directories above it expire.
struct Etcd2Node<'w, 'e> {
    walk: &'w mut TreeWalk<'e>,
    inherited: Option<DateTime<Utc>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum NodeField {
    Key,
    Value,
    Dir,
    Expiration,
    Ttl,
    Nodes,
    #[serde(other)]
    Other,
}

/// When a node expires, as its own fields say.
#[derive(Default)]
struct Expiry {
    expiration: Option<DateTime<Utc>>,
    ttl: Option<i64>,
}

impl Expiry {
    /// Returns the earlier of this and the inherited time.
    fn earliest(
        &self,
        now: DateTime<Utc>,
        inherited: Option<DateTime<Utc>>,
    ) -> Option<DateTime<Utc>> {
        let after = |ttl| now.checked_add_signed(TimeDelta::try_seconds(ttl)?);
        let own = self.expiration.or_else(|| self.ttl.and_then(after));
        own.into_iter().chain(inherited).min()
    }
}

impl<'de> DeserializeSeed<'de> for Etcd2Node<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Etcd2Node<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a node of etcd 2")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { walk, inherited } = self;
        let (mut key, mut value, mut is_dir) = (String::new(), None::<String>, false);
        let (mut expiry, mut nodes) = (Expiry::default(), None);
        while let Some(field) = map.next_key()? {
            match field {
                NodeField::Key => key = map.next_value()?,
                NodeField::Value => value = map.next_value()?,
                NodeField::Dir => is_dir = map.next_value()?,
                NodeField::Expiration => expiry.expiration = map.next_value()?,
                NodeField::Ttl => expiry.ttl = map.next_value()?,
                NodeField::Nodes => {
                    let inherited = expiry.earliest(walk.now, inherited);
                    let count = map.next_value_seed(Nodes { walk: &mut *walk, inherited })?;
                    nodes = Some((count, inherited));
                }
                NodeField::Other => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        let expires = expiry.earliest(walk.now, inherited);
        let content = match nodes {
            Some((_, used)) if used != expires => {
                let why = "the expiration of a directory must precede its nodes";
                return Err(A::Error::custom(why));
            }
            Some((1.., _)) => return Ok(()),
            // An empty root is a cluster without keys.
            _ if is_dir && walk.at.is_empty() => return Ok(()),
            _ if is_dir => Err(SkipReason::EmptyDirectory),
            _ => {
                let value = value.unwrap_or_default().into_bytes();
                Ok(Content { value, expires, has_lease: false })
            }
        };
        let place =
            InputPosition::Json { root: ".node", field: ".nodes", at: walk.at.clone().into() };
        let entry = Entry { format: Format::Etcd2, place, key: key.into_bytes(), content };
        (walk.each)(entry).map_err(A::Error::custom)
    }
}

/// The nodes of a directory. Returns their number.
struct Nodes<'w, 'e> {
    walk: &'w mut TreeWalk<'e>,
    inherited: Option<DateTime<Utc>>,
}

impl<'de> DeserializeSeed<'de> for Nodes<'_, '_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<usize, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Nodes<'_, '_> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of nodes")
    }

    fn visit_unit<E>(self) -> Result<usize, E> {
        Ok(0)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<usize, A::Error> {
        let Self { walk, inherited } = self;
        let mut count = 0;
        loop {
            walk.at.push(count);
            let next = list.next_element_seed(Etcd2Node { walk: &mut *walk, inherited })?;
            walk.at.pop();
            if next.is_none() {
                return Ok(count);
            }
            count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::export::tests::shown;

    /// As etcd 3.4 with `--enable-v2` writes it.
    const ETCD2: &str = r#"{"action":"get","node":{"dir":true,"nodes":[{"key":"/foo","value":"bar","modifiedIndex":4,"createdIndex":4},{"key":"/app","dir":true,"nodes":[{"key":"/app/config","value":"a\tb\n\u003c\u0026\u003eé","modifiedIndex":5,"createdIndex":5},{"key":"/app/empty","value":"","modifiedIndex":6,"createdIndex":6}],"modifiedIndex":5,"createdIndex":5},{"key":"/job","value":"1","expiration":"2026-12-20T15:12:33.368377417Z","ttl":3600,"modifiedIndex":7,"createdIndex":7},{"key":"/tmp","dir":true,"expiration":"2026-12-20T14:29:13.383726838Z","ttl":1000,"nodes":[{"key":"/tmp/x","value":"y","modifiedIndex":9,"createdIndex":9},{"key":"/tmp/z","value":"y","expiration":"2026-12-20T14:45:53.41618881Z","ttl":2000,"modifiedIndex":10,"createdIndex":10}],"modifiedIndex":8,"createdIndex":8},{"key":"/none","dir":true,"modifiedIndex":11,"createdIndex":11}]}}
"#;

    #[test]
    fn etcd_2_export_is_read() {
        let expected = r".node.nodes[0] /foo=bar
.node.nodes[1].nodes[0] /app/config=a\tb\n<&>\xc3\xa9
.node.nodes[1].nodes[1] /app/empty=
.node.nodes[2] /job=1 until 2026-12-20T15:12:33.368377417+00:00
.node.nodes[3].nodes[0] /tmp/x=y until 2026-12-20T14:29:13.383726838+00:00
.node.nodes[3].nodes[1] /tmp/z=y until 2026-12-20T14:29:13.383726838+00:00
.node.nodes[4] /none: an empty directory, or one exported without recursive=true
";
        assert_eq!(shown(ETCD2.as_bytes(), None).unwrap(), expected);
        assert_eq!(shown(br#"{"action":"get","node":{"dir":true}}"#, None).unwrap(), "");
    }

    /// Programs that sort fields write the TTL of a directory last, but its expiration before its
    /// nodes.
    #[test]
    fn expiration_precedes_the_nodes() {
        let text = r#"{"node":{"dir":true,"expiration":"2026-12-20T04:00:00-08:00","key":"/a",
            "nodes":[{"key":"/a/b","ttl":60,"value":"1"}],"ttl":5}}"#;
        let expected = ".node.nodes[0] /a/b=1 until 2026-12-20T12:00:00+00:00\n";
        assert_eq!(shown(text.as_bytes(), None).unwrap(), expected);
        let late = r#"{"node":{"dir":true,"nodes":[{"key":"/a/b","value":"1"}],"ttl":5}}"#;
        let error = shown(late.as_bytes(), None).unwrap_err();
        assert!(
            error.starts_with("the expiration of a directory must precede its nodes"),
            "{error}"
        );
    }
}
