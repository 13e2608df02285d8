//! Checks that the command line keeps the case of whatever an error text of the API quotes.
//!
//! Each text with placeholders is filled with a capitalised name, which must survive. If it does not, add a pattern
//! to `src/commands/shared/sentence.rs`. If the placeholder never has the text of a user, add it to the lists here.

use std::fs;

use etcd_commands::shared::sentence;

use crate::files;
use crate::tokens::strings;

const NAME: &str = "Big Name";

/// The placeholders for numbers, points in time, and words of the API itself.
const OWN_PLACEHOLDERS: &str = "IN_PARTS PASSWORD_BYTES action base before bytes end first found from header id index \
    last max moment newest now oldest parts place reads release requested seconds shown text time to what";

/// Parts of the texts whose other placeholders are of that kind too.
const WITHOUT_QUOTES: &[&str] = &[
    "A Gap After Index",
    "After Event",
    "An Index Near",
    "Characters Of UTF-8",
    "Erased By Command",
    "From Index",
    "It Continues With",
    "Must Be true Or false",
    "Must Not Be Empty",
    "More Than",
    "The Newest Is",
    "The Oldest Is",
    "Was Last Current",
];

#[test]
fn errors_on_the_command_line_keep_the_case_of_what_they_quote() {
    let mut checked = 0;
    for text in texts_of_the_api() {
        let filled = filled(&text);
        if !filled.contains(NAME) || WITHOUT_QUOTES.iter().any(|part| text.contains(part)) {
            continue;
        }
        checked += 1;
        let printed = sentence(&filled);
        assert_eq!(printed.matches(NAME).count(), filled.matches(NAME).count(), "{text}");
        assert!(!has_capitalised_word(&printed.replace(NAME, "")), "{text}: {printed}");
    }
    assert!(checked > 30, "{checked} texts quote something");
}

/// Returns the texts in Title Case. Those that the API joins from several literals are joined.
fn texts_of_the_api() -> Vec<String> {
    let mut texts = Vec::new();
    for path in ["src/server/api/v1", "src/cluster/members"].into_iter().flat_map(files) {
        if path.ends_with("tests.rs") {
            continue;
        }
        let source = fs::read_to_string(&path).unwrap();
        let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let is_reason = path.parent().unwrap().ends_with("members");

        for text in strings(source).into_iter().filter(|text| has_capitalised_word(text)) {
            match text.as_str() {
                _ if is_reason => texts.push(format!("Upgrade Not Finished: {text}")),
                "Upgrade Not Finished: {why}" => {}
                "{}: {} {verb} Not Respond" => {
                    texts.push("No Leader: {} Do Not Respond".to_owned());
                }
                _ => texts.push(text.replace("{subject}", "Restore")),
            }
        }
    }
    texts
}

/// Replaces the placeholders of a text: those for the text of a user by [`NAME`], and the others by a number.
fn filled(text: &str) -> String {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, opened)) = rest.split_once('{')
        && let Some((placeholder, after)) = opened.split_once('}')
    {
        let is_own = OWN_PLACEHOLDERS.split(' ').any(|own| own == placeholder);
        filled.push_str(before);
        filled.push_str(if is_own { "7" } else { NAME });
        rest = after;
    }
    filled + rest
}

fn has_capitalised_word(text: &str) -> bool {
    text.split([' ', ':']).any(|word| {
        let rest = word.strip_prefix(char::is_uppercase).unwrap_or_default();
        !rest.is_empty() && rest.chars().all(char::is_lowercase)
    })
}
