//! The pages of the documentation, and the blocks of code in them.
#![allow(dead_code, reason = "each test program uses only a part")]
#![allow(unreachable_pub, reason = "several test programs share this")]

use std::fs;
use std::path::Path;

/// Returns the pages whose commands are run, whose links are followed, and whose flags are looked up: the README, and
/// all below `docs/`. The paths are from the root of the repository.
///
/// # Panics
///
/// If a folder cannot be read.
pub fn all_pages() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pages = vec!["README.md".to_owned()];
    let mut folders = vec!["docs".to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder)).expect("a folder of the manual") {
            let entry = entry.expect("a file of the manual");
            let path = format!("{folder}/{}", entry.file_name().display());
            if entry.path().is_dir() {
                folders.push(path);
            } else if entry.path().extension().is_some_and(|end| end == "md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}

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
