//! Patterns of keys.
//!
//! | pattern | matches | does not match |
//! |---|---|---|
//! | `/a/*.conf` | `/a/x.conf` | `/a/b/x.conf` |
//! | `/a/**/x` | `/a/x`, `/a/b/c/x` | `/a/x/y` |
//! | `/a/**` | `/a/x`, `/a/b/x` | `/a` |
//! | `/a/\*` | `/a/*` | `/a/x` |
//!
//! Unlike in patterns of file names, `?`, `[` and `{` are plain characters, and a key is any bytes.

use std::fmt;
use std::str::FromStr;

use etcd_log::{KeyPath, unescape_key};
use memchr::memmem;

/// A pattern that matches whole keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPattern {
    text: String,
    parts: Vec<PatternPart>,
    root: KeyPath,
}

/// What a pattern has between two slashes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternPart {
    /// Any number of parts.
    Any,
    /// One part: the texts around its stars.
    One(Vec<Vec<u8>>),
}

/// The text is not a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    r"expected 1 to 4096 bytes and at most 128 parts, with ** only as a whole part, and \ only before * or \"
)]
pub struct InvalidPattern;

impl KeyPattern {
    /// Returns the key at or below which all matches are.
    pub fn root(&self) -> &KeyPath {
        &self.root
    }

    /// Returns the patterns for a key, and for all keys below it.
    pub fn of_subtree(key: &KeyPath) -> Result<[Self; 2], InvalidPattern> {
        let own = key.escaped().replace('\\', r"\\").replace('*', r"\*");
        let below = if key.is_root() { "/**".to_owned() } else { format!("{own}/**") };
        Ok([own.parse()?, below.parse()?])
    }

    /// Returns whether a key passes a filter. One without patterns admits all.
    pub fn admit(patterns: &[Self], key: &KeyPath) -> bool {
        patterns.is_empty() || patterns.iter().any(|pattern| pattern.matches(key))
    }

    /// Returns whether the pattern matches a key.
    pub fn matches(&self, key: &KeyPath) -> bool {
        if !self.root.covers(key) {
            return false;
        }
        let (mut parts, mut names) = (self.parts.iter(), key.as_bytes().split(|it| *it == b'/'));
        // After a mismatch, the last `**` takes one more name. Earlier ones never have to.
        let mut retry = None;
        loop {
            let part = parts.next();
            if part == Some(&PatternPart::Any) {
                retry = Some((parts.clone(), names.clone()));
                continue;
            }
            match (part, names.next(), &mut retry) {
                (part, None, _) => return part.is_none(),
                (Some(PatternPart::One(texts)), Some(name), _) if matches_name(texts, name) => {}
                (_, _, None) => return false,
                (_, _, Some(retry)) => {
                    retry.1.next();
                    (parts, names) = retry.clone();
                }
            }
        }
    }
}

fn matches_name(texts: &[Vec<u8>], name: &[u8]) -> bool {
    let [first, between @ .., last] = texts else { return texts == [name] };
    let rest = name.strip_prefix(&**first).and_then(|rest| rest.strip_suffix(&**last));
    let rest = rest.and_then(|rest| {
        between
            .iter()
            .try_fold(rest, |rest, text| rest.get(memmem::find(rest, text)? + text.len()..))
    });
    rest.is_some()
}

impl FromStr for KeyPattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<Self, InvalidPattern> {
        KeyPath::exact(text).map_err(|_| InvalidPattern)?;
        let bytes = unescape_key(text);
        let mut parts = bytes.split(|it| *it == b'/').map(part).collect::<Result<Vec<_>, _>>()?;
        if parts.last() == Some(&PatternPart::Any) {
            parts.push(part(b"*")?);
        }
        Ok(Self { text: text.to_owned(), root: root(&parts), parts })
    }
}

fn part(written: &[u8]) -> Result<PatternPart, InvalidPattern> {
    if written == b"**" {
        return Ok(PatternPart::Any);
    }
    let (mut texts, mut text, mut bytes) = (Vec::new(), Vec::new(), written.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'*' if text.is_empty() && !texts.is_empty() => return Err(InvalidPattern),
            b'*' => texts.push(std::mem::take(&mut text)),
            b'\\' => {
                text.push(*bytes.next().filter(|it| b"*\\".contains(it)).ok_or(InvalidPattern)?);
            }
            byte => text.push(*byte),
        }
    }
    texts.push(text);
    Ok(PatternPart::One(texts))
}

/// Returns the directory before the first star; the key itself if there is none.
fn root(parts: &[PatternPart]) -> KeyPath {
    let plain = parts.iter().map_while(|part| match part {
        PatternPart::One(texts) if texts.len() == 1 => Some(&*texts[0]),
        PatternPart::One(_) | PatternPart::Any => None,
    });
    let mut names: Vec<_> = plain.collect();
    let root = if names.len() == parts.len() {
        KeyPath::from_bytes(&names.join(&b'/'))
    } else {
        names.push(b"*");
        KeyPath::from_bytes(&names.join(&b'/')).and_then(|child| child.parent())
    };
    root.unwrap_or_else(KeyPath::top)
}

impl fmt::Display for KeyPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_whole_keys() {
        for (text, root, matched, others) in [
            ("/a", "/a", "/a", "/a/b /ab a"),
            ("/*", "/", "/a", "/a/b a"),
            ("/a/**", "/a", "/a/b /a/b/c /a/␛FF", "/a /ab/c"),
            ("/r/*/shop/**", "/r", "/r/p/shop/a /r/p/shop/a/b", "/r/p/shop /r/p/shops/a /r/shop/a"),
            ("/r/**/s/*", "/r", "/r/s/a /r/x/y/s/a /r/s/s/s", "/r/x/s /r/s/a/b"),
            ("**/a/**/b", "", "a/b /x/a/a/b/b", "/a/b/c /b/a"),
            ("a*b*ba", "", "abba a-b-ba", "aba ab/ba /abba"),
            (r"/a/\*?\\", r"/a/*?\", r"/a/*?\", r"/a/x?\ /a/*x\"),
            ("/a/␛FF/*", "/a", "/a/␛FF/x", "/a/␛FE/x"),
        ] {
            let pattern: KeyPattern = text.parse().unwrap();
            let matches = |key| pattern.matches(&KeyPath::from_escaped(key).unwrap());
            assert_eq!(pattern.root().as_str(), root);
            assert!(matched.split(' ').all(matches) && !others.split(' ').any(matches), "{text}");
        }
        for text in ["", "/a**", "/**a", "/***", r"/a\", r"/\a", &"/*".repeat(129)] {
            assert_eq!(text.parse::<KeyPattern>(), Err(InvalidPattern), "{text}");
        }
    }
}
