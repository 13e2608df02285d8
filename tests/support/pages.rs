//! The pages of the documentation, and the blocks of code in them.
#![allow(dead_code, reason = "each test program uses only a part")]
#![allow(unreachable_pub, reason = "several test programs share this")]

/// The pages whose commands are run, whose links are followed, and whose flags are looked up.
pub const PAGES: &[&str] = &[
    "README.md",
    "docs/api.md",
    "docs/architecture.md",
    "docs/backups.md",
    "docs/benchmarks.md",
    "docs/cli.md",
    "docs/cluster.md",
    "docs/embedding.md",
    "docs/erasing.md",
    "docs/etcd.md",
    "docs/formats.md",
    "docs/guides/configuration.md",
    "docs/guides/discovery.md",
    "docs/guides/from-etcd.md",
    "docs/guides/incident.md",
    "docs/guides/kubeadm.md",
    "docs/guides/locks.md",
    "docs/guides/mirror.md",
    "docs/guides/patroni.md",
    "docs/guides/production.md",
    "docs/guides/replay.md",
    "docs/guides/undelete.md",
    "docs/history.md",
    "docs/log-tools.md",
    "docs/operations.md",
    "docs/replace-etcd.md",
    "docs/runbooks.md",
    "docs/security.md",
    "docs/testing.md",
    "docs/undo.md",
    "docs/values.md",
];

/// A fenced block of code.
pub struct Block<'a> {
    /// The HTML comment on the line before it; empty if there is none.
    pub mark: &'a str,
    /// The word after the fence.
    pub language: &'a str,
    /// The index of its first line in the page, from 0.
    pub first: usize,
    /// Its lines, without the fences.
    pub lines: Vec<&'a str>,
}

/// Returns the blocks of a page, in order.
pub fn blocks(page: &str) -> Vec<Block<'_>> {
    let (mut blocks, mut before) = (Vec::new(), "");
    let mut lines = page.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        if let Some(language) = line.strip_prefix("```") {
            let code = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
            let mark = before.strip_prefix("<!--").and_then(|mark| mark.strip_suffix("-->"));
            let (mark, lines) = (mark.unwrap_or_default().trim(), code.collect());
            blocks.push(Block { mark, language, first: at + 1, lines });
        }
        before = line;
    }
    blocks
}
