//! What surrounds and names a stored object.
//!
//! ```text
//! k8s\0 {1: {1: apiVersion, 2: kind}, 2: the object}     protobuf: runtime.Unknown
//! k8s:enc:aescbc:v1:key1:…                               encrypted: provider, version, key
//! ```

use super::{fields, schema};
use crate::decode::protobuf::Message;
use crate::decode::tree::{Budget, Node};

/// The first bytes of an object in protobuf.
pub(in crate::decode) const MAGIC: &[u8] = b"k8s\0";

/// The maximum length of a name in Kubernetes.
const MAX_NAME_BYTES: usize = 253;

/// Returns the tree of an object in protobuf; `None` if it is damaged or too large. If its kind is
/// unknown, or it does not fit that kind, its fields have numbers.
pub(in crate::decode) fn parse(value: &[u8]) -> Option<Node> {
    let split = |bytes| Budget::with(|budget| Message::parse(bytes, budget));
    let envelope = split(value.strip_prefix(MAGIC)?)?;
    let (meta, object) = (split(envelope.bytes(1)?)?, envelope.bytes(2)?);
    let (version, kind) = (meta.text(1)?, meta.text(2).filter(|kind| !kind.is_empty())?);
    let decode = |known| Budget::with(|budget| fields::decode(object, known, budget));
    let fields = schema::of_kind(version, kind).and_then(decode).or_else(|| decode(&[]))?;
    let meta = [("apiVersion", version), ("kind", kind)]
        .map(|(name, text)| (name.to_owned(), Node::Text(text.to_owned())));
    Node::map(meta.into_iter().chain(fields).collect())
}

/// Returns the provider and the name of the key, if a value is encrypted.
pub fn encryption(value: &[u8]) -> Option<(&str, &str)> {
    let parts: Vec<_> = value.strip_prefix(b"k8s:enc:")?.splitn(4, |byte| *byte == b':').collect();
    let [provider, _version, key, _ciphertext] = parts[..] else { return None };
    let [provider, key] = [provider, key].map(|part| as_name(str::from_utf8(part).ok()?));
    provider.zip(key)
}

/// Returns the kind and the name of an object, as `Pod shop/web`; `None` for other trees.
pub(in crate::decode) fn title(tree: &Node) -> Option<String> {
    let kind = as_name(tree.text_field("apiVersion").and(tree.text_field("kind"))?)?;
    let meta = |field| as_name(tree.field("metadata")?.text_field(field)?);
    Some(match (meta("namespace"), meta("name")) {
        (Some(namespace), Some(name)) => format!("{kind} {namespace}/{name}"),
        (None, Some(name)) => format!("{kind} {name}"),
        (_, None) => kind.to_owned(),
    })
}

/// Accepts only names that cannot be taken for another part of a line, since they are not quoted.
fn as_name(text: &str) -> Option<&str> {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    (is_name && (1..=MAX_NAME_BYTES).contains(&text.len())).then_some(text)
}
