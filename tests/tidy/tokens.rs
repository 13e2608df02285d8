//! A simple tokenizer for Rust, which skips comments and literals.

/// A word or a punctuation mark.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Token<'a> {
    pub(crate) text: &'a str,
    /// The line number, from 1.
    pub(crate) line: usize,
}

impl Token<'_> {
    /// Whether it is a name, a keyword or a number.
    pub(crate) fn is_word(&self) -> bool {
        self.text.starts_with(is_part_of_word)
    }
}

/// Splits a file into tokens.
pub(crate) fn tokens(text: &str) -> Vec<Token<'_>> {
    let (mut found, mut rest, mut line) = (Vec::new(), text, 1);
    while !rest.is_empty() {
        let (length, is_token) = next(rest);
        let (text, remaining) = rest.split_at(length);
        if is_token {
            found.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = remaining;
    }
    found
}

/// Returns the contents of the string literals in a file, with continued lines joined.
pub(crate) fn strings(text: &str) -> Vec<String> {
    let (mut found, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let (element, remaining) = rest.split_at(next(rest).0);
        if let Some(contents) = element.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
            let contents = contents.replace(r"\\", "");
            let joined: String = contents.split("\\\n").map(str::trim_start).collect();
            found.push(joined.replace("\\n", "\n"));
        }
        rest = remaining;
    }
    found
}

/// Returns the length of the first element of a text, and whether it is a token.
fn next(text: &str) -> (usize, bool) {
    let first = text.chars().next().map_or(0, char::len_utf8);
    let word = text.find(|character| !is_part_of_word(character)).unwrap_or(text.len());
    let (prefix, remaining) = text.split_at(word);
    let hashes = remaining.len() - remaining.trim_start_matches('#').len();
    if text.starts_with("//") {
        (text.find('\n').unwrap_or(text.len()), false)
    } else if text.starts_with("/*") {
        (comment(text), false)
    } else if prefix.ends_with('r') && prefix.len() < 3 && remaining[hashes..].starts_with('"') {
        let end = format!("\"{}", "#".repeat(hashes));
        let body = word + hashes + 1;
        (text[body..].find(&end).map_or(text.len(), |at| body + at + end.len()), false)
    } else if matches!(prefix, "" | "b" | "c") && remaining.starts_with('"') {
        (word + quoted(remaining, '"'), false)
    } else if matches!(prefix, "" | "b") && is_character(remaining) {
        (word + quoted(remaining, '\''), false)
    } else if word > 0 {
        (word, true)
    } else if text.starts_with("::") {
        (2, true)
    } else {
        (first, !text.starts_with(char::is_whitespace))
    }
}

fn is_part_of_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Whether the text starts with a character literal, and not with a lifetime.
fn is_character(text: &str) -> bool {
    let mut characters = text.chars();
    characters.next() == Some('\'')
        && (characters.next() == Some('\\') || characters.next() == Some('\''))
}

/// The length of a quoted literal, including the quotes.
fn quoted(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    let end = text.char_indices().skip(1).find(|(_, character)| {
        let ends = *character == quote && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        ends
    });
    end.map_or(text.len(), |(at, _)| at + 1)
}

/// The length of a block comment, including nested ones.
fn comment(text: &str) -> usize {
    let (mut depth, mut at) = (0_usize, 0);
    while at < text.len() {
        let rest = &text[at..];
        if rest.starts_with("/*") {
            (depth, at) = (depth + 1, at + 2);
        } else if rest.starts_with("*/") {
            (depth, at) = (depth - 1, at + 2);
            if depth == 0 {
                break;
            }
        } else {
            at += rest.chars().next().map_or(1, char::len_utf8);
        }
    }
    at
}

#[test]
fn comments_and_literals_are_skipped() {
    let text = r##"a /* b /* c */ d */ e // f
        "g \" h" b"i" r#"j " k"# 'l' '\'' b'm' 'n: o::p /// q
        r"s""##;
    let words: Vec<_> = tokens(text).iter().map(|token| (token.text, token.line)).collect();
    let expected =
        [("a", 1), ("e", 1), ("'", 2), ("n", 2), (":", 2), ("o", 2), ("::", 2), ("p", 2)];
    assert_eq!(words, expected);
}
