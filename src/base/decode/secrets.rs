//! Masks the Secrets of Kubernetes, in any format. This keeps them off screens and out of tickets; it is
//! no permission, since the reader has the bytes.

use super::tree::Node;

/// The annotation in which `kubectl apply` keeps a copy of the object.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Whether the data of Kubernetes Secrets is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Secrets {
    /// Only its names are shown, and whether it has changed.
    #[default]
    Masked,
    /// It is shown like other fields.
    Shown,
}

/// Masks each Secret in a tree. Returns whether there is one.
pub(super) fn mask(node: &mut Node) -> bool {
    let is_secret = matches!(node.text_field("kind"), Some("Secret" | "SecretList"))
        && node.field("apiVersion").or(node.field("data")).or(node.field("stringData")).is_some();
    match node {
        Node::Map(fields) if is_secret => {
            fields.iter_mut().fold(false, |found, (name, value)| found | mask_field(name, value))
        }
        Node::Map(fields) => fields.iter_mut().fold(false, |found, (_, value)| found | mask(value)),
        Node::List(items) => items.iter_mut().fold(false, |found, item| found | mask(item)),
        _ => false,
    }
}

/// Masks a field of a Secret, unless it is known to be harmless. Returns whether it masked anything.
fn mask_field(name: &str, value: &mut Node) -> bool {
    let secrets: Vec<_> = match name {
        // The last six are those of a reference to a Secret, which has its kind too.
        "apiVersion" | "kind" | "type" | "immutable" | "name" | "namespace" | "uid"
        | "resourceVersion" | "controller" | "blockOwnerDeletion" => Vec::new(),
        "metadata" => fields_of(value)
            .filter(|(name, _)| name == "annotations")
            .flat_map(|(_, annotations)| fields_of(annotations))
            .filter(|(name, value)| is_copy(name, value))
            .map(|(_, value)| value)
            .collect(),
        _ if matches!(value, Node::Map(_)) => fields_of(value).map(|(_, value)| value).collect(),
        _ => vec![value],
    };
    let found = !secrets.is_empty();
    for secret in secrets {
        *secret = Node::Masked(Box::new(std::mem::replace(secret, Node::null())));
    }
    found
}

fn fields_of(node: &mut Node) -> std::slice::IterMut<'_, (String, Node)> {
    if let Node::Map(fields) = node { fields.iter_mut() } else { [].iter_mut() }
}

/// Returns whether an annotation may repeat the object. Other tools than kubectl keep JSON there too.
fn is_copy(name: &str, value: &Node) -> bool {
    name == LAST_APPLIED || matches!(value, Node::Text(text) if text.starts_with('{'))
}

/// Returns whether a value is an object of Kubernetes that may be a Secret, without decoding it.
pub fn may_be_secret(value: &[u8]) -> bool {
    value.starts_with(b"k8s\0")
        || value.starts_with(b"k8s:enc:")
        || str::from_utf8(value).is_ok_and(is_declared_in)
}

/// Returns whether text that has no tree declares a Secret, as a truncated manifest does.
pub(super) fn is_declared_in(text: &str) -> bool {
    let is_padding = |it: char| it.is_whitespace() || matches!(it, '"' | '\'');
    text.split("kind").skip(1).any(|rest| {
        let kind = rest.trim_start_matches(is_padding).strip_prefix(':').unwrap_or_default();
        let word =
            kind.trim_start_matches(is_padding).split(|it: char| !it.is_alphanumeric()).next();
        matches!(word, Some("Secret" | "SecretList"))
    })
}
