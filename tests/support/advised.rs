//! Finds the command that a message advises.

/// Returns the words after the first `command` in a text that are its arguments: flags, placeholders
/// in capitals or braces, and paths. They end at other words, and at punctuation.
pub(crate) fn arguments<'a>(text: &'a str, command: &str) -> Vec<&'a str> {
    let (_, rest) = text.split_once(command).unwrap_or_else(|| panic!("no {command}: {text}"));
    let rest = rest.lines().next().filter(|rest| rest.starts_with(' ')).unwrap_or_default();
    let mut arguments = Vec::new();
    for word in rest.split_whitespace() {
        let bare = word.trim_end_matches([',', ';', '.', ':', ')', '`']);
        let is_placeholder = bare.starts_with('{') || !bare.contains(char::is_lowercase);
        let is_operator = matches!(bare, "" | "|" | "&&" | ">" | "\\" | "--");
        if is_operator || !(bare.starts_with(['-', '/']) || is_placeholder) {
            break;
        }
        arguments.push(bare);
        if bare != word {
            break;
        }
    }
    arguments
}
