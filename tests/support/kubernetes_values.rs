//! Values that a real API server of Kubernetes has stored in the namespace `shop`.
//!
//! | name | object | in `NAME-changed` |
//! |---|---|---|
//! | `pod` | the Pod `web` | another image, and a label |
//! | `secret` | the Secret `db`, with the password `hunter2` also in its last-applied annotation | `hunter3` |
//! | `encrypted` | an encrypted object | |

/// Returns a value as the v1 API takes it.
pub(crate) fn stored(name: &str) -> &'static str {
    let mut lines = include_str!("kubernetes_values.txt").lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect("a recorded name")
}
