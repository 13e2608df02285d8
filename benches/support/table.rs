//! Markdown tables that show the figures of a store, alone or beside those of another one.

use super::thousands;

/// A ratio that differs less from 1 is shown as 1.00, and counts as a tie.
const TIE: f64 = 0.005;

/// Which store is ahead in a figure.
#[derive(Clone, Copy)]
pub enum Better {
    Higher,
    Lower,
}

/// One of the figures in a sample `T`.
pub struct Figure<T> {
    pub name: &'static str,
    pub unit: &'static str,
    pub better: Better,
    pub read: fn(&T) -> f64,
}

impl<T> Figure<T> {
    /// Returns the figure of each store, from the round with the median ratio between the two. For a store
    /// alone, that is its median.
    fn median(&self, rounds: &[Vec<T>]) -> Vec<f64> {
        let read = |round: &Vec<T>| round.iter().map(self.read).collect::<Vec<_>>();
        let mut rounds: Vec<_> = rounds.iter().map(read).collect();
        let rank = |round: &[f64]| round[0] / round.get(1).unwrap_or(&1.0);
        rounds.sort_by(|one, other| rank(one).total_cmp(&rank(other)));
        rounds.swap_remove(rounds.len() / 2)
    }

    fn is_behind(&self, ratio: f64) -> bool {
        match self.better {
            Better::Higher => ratio < 1.0 - TIE,
            Better::Lower => ratio > 1.0 + TIE,
        }
    }
}

/// A table with a row for each load. With two stores, each figure has a column for either and one for their
/// ratio, and the last column names the figures in which the second store is ahead.
pub struct Table<'a, T> {
    /// The names of one store or of two.
    pub stores: &'a [&'a str],
    pub figures: &'a [Figure<T>],
}

impl<T> Table<'_, T> {
    /// Returns the first two lines. `corner` is the heading of the titles of the rows.
    pub fn header(&self, corner: &str) -> String {
        let mut headings = Vec::new();
        for Figure { name, unit, .. } in self.figures {
            if let [this, other] = self.stores {
                let first = format!("{name}, {unit}: {this}");
                headings.extend([first, (*other).to_owned(), "ratio".to_owned()]);
            } else {
                headings.push(format!("{name}, {unit}"));
            }
        }
        let mut rule = "--:|".repeat(headings.len());
        if let [_, other] = self.stores {
            headings.push(format!("{other} is ahead in"));
            rule.push_str("---|");
        }
        format!("| {corner} | {} |\n|---|{rule}", headings.join(" | "))
    }

    /// Returns the line of a load. Each round has a sample of each store.
    pub fn row(&self, title: &str, rounds: &[Vec<T>]) -> String {
        let (mut cells, mut behind) = (Vec::new(), Vec::new());
        for figure in self.figures {
            let median = figure.median(rounds);
            cells.extend(median.iter().copied().map(rounded));
            if let [this, other] = median[..] {
                let ratio = this / other;
                cells.push(format!("{ratio:.*}", if ratio < 0.1 { 3 } else { 2 }));
                if figure.is_behind(ratio) {
                    behind.push(format!("**{}**", figure.name));
                }
            }
        }
        if self.stores.len() > 1 {
            cells.push(behind.join(", "));
        }
        format!("| {title} | {} |", cells.join(" | "))
    }
}

/// Shows a figure with about three digits, or as a whole number: `0.45`, `51.6`, `15,654`.
fn rounded(figure: f64) -> String {
    if figure < 100.0 {
        return format!("{figure:.*}", if figure < 10.0 { 2 } else { 1 });
    }
    let whole = format!("{figure:.0}");
    whole.parse::<u64>().map_or(whole, thousands)
}
