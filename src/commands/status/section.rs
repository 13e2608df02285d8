//! A section below the table of `etcd status`. Machines that report the same share a line.
//!
//! ```text
//! history         all 3: since #1, complete
//! backups         one, two: restores back to #1, verified 3h, 5h ago
//!                 three: none
//! ```

use etcd_base::util::printable::Printable;
use itertools::Itertools as _;

use crate::machines::MachineRow;

/// What a section says of one machine.
pub(super) struct Statement {
    /// The text before the figure.
    pub(super) start: String,
    /// A measurement in which machines usually differ, or nothing. A shared line lists those of its machines.
    pub(super) figure: String,
    /// The text after the figure.
    pub(super) end: &'static str,
}

impl From<String> for Statement {
    fn from(start: String) -> Self {
        Self { start, figure: String::new(), end: "" }
    }
}

/// The machines whose statements differ at most in their figures.
struct Group<'m> {
    start: String,
    end: &'static str,
    names: Vec<&'m str>,
    figures: Vec<String>,
}

impl Group<'_> {
    /// Returns its text, in a cluster with this many machines.
    fn text(&self, machines: usize) -> String {
        let names = if machines > 1 && self.names.len() == machines {
            format!("all {machines}")
        } else {
            self.names.join(", ")
        };
        let figures = match self.figures.iter().all_equal_value() {
            Ok(figure) => figure.clone(),
            Err(_) => self.figures.join(", "),
        };
        format!("{names}: {}{figures}{}", self.start, self.end)
    }
}

/// Returns the lines of a section. They leave out the machines without a statement.
pub(super) fn lines(
    title: &str,
    machines: &[MachineRow],
    describe: impl Fn(&MachineRow) -> Option<Statement>,
) -> Vec<String> {
    let started: Vec<_> = machines.iter().filter(|machine| machine.role != "unstarted").collect();
    let mut groups: Vec<Group<'_>> = Vec::new();
    for &machine in &started {
        let Some(Statement { start, figure, end }) = describe(machine) else { continue };
        let name = machine.name.as_str();
        if let Some(at) = groups.iter().position(|it| it.start == start && it.end == end) {
            groups[at].names.push(name);
            groups[at].figures.push(figure);
        } else {
            groups.push(Group { start, end, names: vec![name], figures: vec![figure] });
        }
    }

    let mut lines = Vec::new();
    for group in groups {
        let title = if lines.is_empty() { title } else { "" };
        lines.push(line(title, &group.text(started.len())));
    }
    lines
}

/// Returns a line whose text is aligned with the values at the top of the status.
pub(super) fn line(title: &str, text: &str) -> String {
    format!("{title:<15} {}", Printable(text))
}
