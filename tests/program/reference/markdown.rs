//! Writes Markdown.

/// Returns a table whose cells are Markdown already.
pub(super) fn table<const COLUMNS: usize>(
    headings: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> String {
    let mut lines =
        vec![format!("| {} |", headings.join(" | ")), format!("|{}", "---|".repeat(COLUMNS))];
    for row in rows {
        let cells = row.map(|cell| cell.replace('|', "\\|"));
        lines.push(format!("| {} |", cells.join(" | ")));
    }
    lines.join("\n")
}

/// Returns plain text on one line, so that Markdown shows it as it is.
pub(super) fn escaped(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut escaped = String::new();
    for character in line.chars() {
        if matches!(character, '\\' | '*' | '<' | '`' | '~' | '$') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
