//! The error texts of the API, as the sentences that the command line prints.
//!
//! ```text
//! No Leader: node2, Node3 Do Not Respond      no leader: node2, Node3 do not respond
//! Not Permitted: Alice May Not Read /My App   not permitted: Alice may not read /My App
//! ```
//!
//! The API writes its errors in Title Case, and programs compare them, so they cannot change. Keys, values and
//! names in them must keep their case. So each text that quotes any has a pattern here, in which `{}` stands for
//! what is copied as it is. `tests/tidy/sentences.rs` fails if a text of the API lacks its pattern.
//!
//! Limit: a later version may send a text that quotes a name, and that has no pattern here. Capitalised words in
//! that name are then printed in lower case.

/// The texts that quote something. The first pattern that matches applies.
const PATTERNS: &[&str] = &[
    "Action: Unknown Action: {}",
    "At: Replay Failed: {}",
    "Backup: To Required",
    "Backup: {}",
    "By: Not The Name Of A User: {}",
    "Delete: {} Exceeds The Limit, {} Keys ({} Keys Or {} MiB Until All Machines Are Upgraded); \
     Delete The Directories In It First",
    "History Incomplete: {}; Resume With {}",
    "Host Not Allowed: {}; Add It To --allowed-hosts",
    "Invalid Machine: {}",
    "Key Already Exists: {}",
    "Log: Replay Failed: {}",
    "Match: Not A Pattern: {}",
    "Not A Directory: {}",
    "Not A File: {}",
    "Not Empty: {}",
    "Not Found: {}",
    "Not Permitted: {} May Not Read All Keys",
    "Not Permitted: {} May Not Read The Range {}",
    "Not Permitted: {} May Not Read {}",
    "Not Permitted: {} May Not Write The Range {}",
    "Not Permitted: {} May Not Write {}",
    "Not Permitted: {} Is Not root",
    "Not Permitted: {} Must Authenticate With A Password Or Certificate",
    "Quota Exceeded: At Most {} Under {}",
    "Repeated Field: {}; Write & In A Value As %26 (curl --data-urlencode)",
    "Reserved For The System: {}",
    "Retention: No Setting For {}",
    "Retention: {} Would Erase The Values Of {} Earlier",
    "Source: {}",
    "Test {}=={} fails",
    "This Is A Mirror: Write To {}",
    "Too Many Tokens For User {}",
    "Unknown Field: {}",
    "Verify: Timed Out: Raise timeout=",
    "Verify: {}",
];

/// The same for texts that can follow several subjects, such as `No Leader: ` and `No Majority: `.
const PATTERNS_AFTER_SUBJECT: &[&str] = &[
    "Neither An Index Nor A Time: {}",
    "{} Do Not Respond",
    "{} Does Not Respond",
    "{} Has --compatible-with {}",
    "{} Reads Log Format {}",
    "{} Was Changed By {}",
];

/// The phrases in which the API calls an undo a restore or a revert, each with its replacement.
const UNDO_PHRASES: &[(&str, &str)] = &[
    ("Restore:", "Undo:"),
    ("Another Restore", "Another Undo"),
    ("Revert In Parts", "Undo In Parts"),
    ("To Restore The Empty State, Use at=0", "To Return To The Empty State, Use --at 0"),
];

/// Returns an error text of the API as a sentence in lower case. What it quotes keeps its case, and a text
/// that is not in Title Case stays as it is.
pub fn sentence(text: &str) -> String {
    if let Some(sentence) = by_patterns(PATTERNS, text) {
        return sentence;
    }
    if let Some((subject, rest)) = text.split_once(": ")
        && is_title_case(subject)
        && let Some(rest) = by_patterns(PATTERNS_AFTER_SUBJECT, rest)
    {
        return lower_case(&format!("{subject}: ")) + &rest;
    }
    if is_title_case(text) { lower_case(text) } else { text.to_owned() }
}

fn by_patterns(patterns: &[&str], text: &str) -> Option<String> {
    patterns.iter().find_map(|pattern| by_pattern(pattern, text))
}

/// Returns a text with the fixed parts of a pattern in lower case; `None` if it does not match.
fn by_pattern(pattern: &str, text: &str) -> Option<String> {
    let mut fixed_parts = pattern.split("{}").peekable();
    let start = fixed_parts.next()?;
    let mut rest = text.strip_prefix(start)?;
    let mut sentence = lower_case(start);

    while let Some(fixed) = fixed_parts.next() {
        let is_last = fixed_parts.peek().is_none();
        let quoted = if is_last { rest.strip_suffix(fixed)? } else { rest.split_once(fixed)?.0 };
        sentence.push_str(quoted);
        sentence.push_str(&lower_case(fixed));
        rest = &rest[quoted.len() + fixed.len()..];
    }
    rest.is_empty().then_some(sentence)
}

/// Returns whether most words begin with a capital. Names of fields and their values do not, even in Title Case.
fn is_title_case(text: &str) -> bool {
    let upper = text.split(' ').filter(|word| word.starts_with(char::is_uppercase)).count();
    let lower = text.split(' ').filter(|word| word.starts_with(char::is_lowercase)).count();
    upper > lower
}

/// Converts words of the API to lower case, except for names such as `TTL`, `MiB` and `If-Match`.
fn lower_case(words: &str) -> String {
    let mut words = words.to_owned();
    for (phrase, replacement) in UNDO_PHRASES {
        words = words.replace(phrase, replacement);
    }

    let mut lowered = String::new();
    for word in words.split_inclusive(' ') {
        if is_capitalised(word) {
            lowered.push_str(&word.to_ascii_lowercase());
        } else {
            lowered.push_str(word);
        }
    }
    lowered
}

/// Returns whether a word has a capital at its start, and no other one.
fn is_capitalised(word: &str) -> bool {
    let mut letters = word.trim_start_matches('(').chars();
    letters.next().is_some_and(char::is_uppercase) && !letters.any(char::is_uppercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn title_case_becomes_lower_case() {
        for (text, expected) in [
            ("Overloaded", "overloaded"),
            ("Not Permitted: Use The Admin Socket", "not permitted: use the admin socket"),
            ("Body Too Large: The Limit Is 1 MiB", "body too large: the limit is 1 MiB"),
            ("Set: TTL Must Be A Whole Number", "set: TTL must be a whole number"),
            ("If-Match: The Key Changed", "If-Match: the key changed"),
            ("At: rev:9 Is Not Reached", "at: rev:9 is not reached"),
            ("The Time Is 2027-01-01T09:30:24Z", "the time is 2027-01-01T09:30:24Z"),
            ("Verify: Timed Out: Raise timeout=", "verify: timed out: raise timeout="),
        ] {
            assert_eq!(sentence(text), expected);
        }
    }

    #[test]
    fn quoted_text_keeps_its_case() {
        for (text, expected) in [
            ("No Leader: node2, Node3 Do Not Respond", "no leader: node2, Node3 do not respond"),
            ("No Majority: Leader Does Not Respond", "no majority: Leader does not respond"),
            ("Not A File: /Not A File: Ärger", "not a file: /Not A File: Ärger"),
            ("Not Empty: /a Does Not Respond", "not empty: /a Does Not Respond"),
            ("Test One Two==Three fails", "test One Two==Three fails"),
            (
                "Not Permitted: Backup Client May Not Read /My Key Is Not root",
                "not permitted: Backup Client may not read /My Key Is Not root",
            ),
        ] {
            assert_eq!(sentence(text), expected);
        }
    }

    #[test]
    fn other_text_stays() {
        for text in ["", "404 page not found", "Berlin has no vote", "cannot remove Big Berlin now"]
        {
            assert_eq!(sentence(text), text);
        }
    }

    #[test]
    fn undo_is_called_undo() {
        for (text, expected) in [
            ("Restore: /Restore: A Was Changed By 7", "undo: /Restore: A was changed by 7"),
            ("Restore: Too Large; Revert In Parts", "undo: too large; undo in parts"),
            ("The History Shows No Restore There", "the history shows no restore there"),
        ] {
            assert_eq!(sentence(text), expected);
        }
    }
}
