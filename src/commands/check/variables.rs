//! Files of environment variables, as systemd reads them with `EnvironmentFile`, or a shell with `.`.
//!
//! ```text
//! # a comment                 ; another one
//! ETCD_NAME=a                 export ETCD_NAME=a  # a comment
//! ETCD_CORS="one, \"two\""    ETCD_CORS='literal, over
//! ETCD_CORS=one,\             two lines'
//! two
//! ```
//!
//! As with systemd, `$NAME` is not expanded.

use std::iter::Peekable;
use std::str::Chars;

/// Returns whether a text is such a file, and not YAML. One with only comments counts.
pub(super) fn are_in(text: &str) -> bool {
    let mut lines = text.split(['\r', '\n']);
    lines.find(|line| !is_comment(line)).is_none_or(|line| assignment(line).is_some())
}

/// Returns the variables in their order, or the number of the first invalid line.
pub(super) fn parse(text: &str) -> Result<Vec<(String, String)>, usize> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut variables, mut rest) = (Vec::new(), text.as_str());
    while !rest.is_empty() {
        let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
        if is_comment(line) {
            rest = after;
            continue;
        }
        let number = || 1 + text[..text.len() - rest.len()].matches('\n').count();
        let (name, is_of_shell) = assignment(line).ok_or_else(number)?;
        let (_, written) = rest.split_once('=').ok_or_else(number)?;
        let mut characters = written.trim_start_matches([' ', '\t']).chars().peekable();
        variables.push((name.to_owned(), value(&mut characters, is_of_shell).ok_or_else(number)?));
        rest = &text[text.len() - characters.map(char::len_utf8).sum::<usize>()..];
    }
    Ok(variables)
}

fn is_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#' || first == ';')
}

/// Returns the name that a line sets, and whether it begins with `export`.
fn assignment(line: &str) -> Option<(&str, bool)> {
    let words: Vec<_> = line.split_once('=')?.0.split_whitespace().collect();
    let ([name] | ["export", name]) = words[..] else { return None };
    let is_valid = name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    is_valid.then_some((name, words.len() > 1))
}

/// Reads a value and the rest of its last line. In a shell or after quotes, that may be a comment.
fn value(characters: &mut Peekable<Chars<'_>>, is_of_shell: bool) -> Option<String> {
    let quote = characters.next_if(|it| *it == '"' || *it == '\'');
    let mut value = quote.map_or(Some(String::new()), |quote| quoted(characters, quote))?;
    let mut spaces = String::new();
    while let Some(character) = characters.next().filter(|it| *it != '\n') {
        match character {
            ' ' | '\t' => spaces.push(character),
            '#' if !spaces.is_empty() && (is_of_shell || quote.is_some()) => {
                characters.find(|it| *it == '\n');
                break;
            }
            _ => {
                value.extend(spaces.drain(..));
                let literal = if character == '\\' { characters.next() } else { Some(character) };
                value.extend(literal.filter(|it| *it != '\n'));
            }
        }
    }
    Some(value)
}

/// Reads up to the closing quote; `None` if there is none.
fn quoted(characters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match characters.next()? {
            end if end == quote => return Some(text),
            '\\' if quote == '"' => match characters.next_if(|it| "\"\\$`\n".contains(*it)) {
                Some('\n') => {}
                escaped => text.push(escaped.unwrap_or('\\')),
            },
            character => text.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_those_of_systemd_or_the_shell() {
        for (text, value) in [
            ("A=", ""),
            (" A = b c ", "b c"),
            ("A=b #c", "b #c"),
            ("export A=b #c", "b"),
            ("A=\"b #\" # c", "b #"),
            ("A=\"\\\"\\n\\\nb\"", "\"\\nb"),
            ("A='\\\nb'", "\\\nb"),
            ("A=b,\\\nc=$é", "b,c=$é"),
        ] {
            for newline in ["\n", "\r\n", "\r"] {
                let text = format!("# it's\n\n;\n{text}\nZ=1").replace('\n', newline);
                let expected = [("A", value), ("Z", "1")].map(|(a, b)| (a.into(), b.into()));
                assert!(are_in(&text));
                assert_eq!(parse(&text), Ok(expected.into()), "{text:?}");
            }
        }
    }

    #[test]
    fn invalid_line_is_named() {
        assert_eq!(parse("A='1\n2'\nB\n"), Err(3));
        assert_eq!(parse("A=1\nB=\"2\n"), Err(2));
        assert!(!are_in("# a\ninitial-cluster: a=http://a:2380"));
    }
}
