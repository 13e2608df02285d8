//! Latencies as text: numbers of three digits, and a bar chart.
//!
//! ```text
//! up to 0.250 ms ████████▍                                     14.6 %
//!       0.315 ms ████████████████████████████████████████      69.2 %
//! ```

use std::io::{self, Write};
use std::time::Duration;

use anstyle::{AnsiColor, Style};

use super::histogram::Histogram;

/// The steps of a chart's scale in each decade. The first that needs few rows is used.
const SCALES: [&[u64]; 4] = [
    &[100, 125, 160, 200, 250, 315, 400, 500, 630, 800],
    &[100, 160, 250, 400, 630],
    &[100, 200, 500],
    &[100],
];

/// The maximum number of rows of a chart, not counting the one for the longest latencies.
const ROWS: usize = 12;

/// The length of the longest bar.
const BAR: u64 = 52;

/// Eighths of a character.
const EIGHTHS: [char; 8] = [' ', '▏', '▎', '▍', '▌', '▋', '▊', '▉'];

/// How text is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Look {
    /// Whether to use colours.
    pub(crate) colour: bool,
    /// Whether to draw bars with block characters, as terminals can show them.
    pub blocks: bool,
}

impl Look {
    fn style(self, style: Style) -> Style {
        if self.colour { style } else { Style::new() }
    }

    /// Returns the style of titles.
    pub(super) fn title(self) -> Style {
        self.style(Style::new().bold())
    }

    /// Returns the style of failures.
    pub(super) fn failure(self) -> Style {
        self.style(Style::new().fg_color(Some(AnsiColor::Red.into())))
    }

    fn bar(self) -> Style {
        self.style(Style::new().fg_color(Some(AnsiColor::Cyan.into())))
    }
}

/// Returns a latency in milliseconds, with three digits.
pub(super) fn millis(latency: Duration) -> String {
    let millis = latency.as_secs_f64() * 1e3;
    let digits = [0.1, 1.0, 10.0, 100.0].into_iter().filter(|limit| millis < *limit).count();
    format!("{millis:.digits$}")
}

/// Returns the part of a scale from one latency to another.
fn bounds(scale: &'static [u64], from: Duration, to: Duration) -> Vec<Duration> {
    let decades = (0..).map(|decade| 10_u64.pow(decade));
    let all = decades.flat_map(|unit| scale.iter().map(move |step| step * unit));
    let mut bounds = Vec::new();
    for bound in all.map(Duration::from_nanos).skip_while(|bound| *bound < from) {
        bounds.push(bound);
        if bound >= to {
            break;
        }
    }
    bounds
}

/// Returns how many latencies are between the steps of the finest scale, each with its upper end.
pub(super) fn steps(latencies: &Histogram) -> Vec<(Duration, u64)> {
    let bounds = bounds(SCALES[0], Duration::ZERO, latencies.quantile(1000));
    let mut steps = counts(latencies, bounds);
    steps.retain(|(_, count)| *count > 0);
    steps
}

fn counts(latencies: &Histogram, bounds: Vec<Duration>) -> Vec<(Duration, u64)> {
    let mut before = 0;
    let count = |bound| {
        let all = latencies.count_up_to(bound);
        (bound, all - std::mem::replace(&mut before, all))
    };
    bounds.into_iter().map(count).collect()
}

/// Writes a bar chart. The rows cover all but the shortest and the longest thousandth, which are in
/// the first and the last row.
pub(super) fn write_chart(
    out: &mut dyn Write,
    latencies: &Histogram,
    look: Look,
) -> io::Result<()> {
    let total = latencies.count();
    if total == 0 {
        return Ok(());
    }
    let (from, to) = (latencies.quantile(1), latencies.quantile(999));
    let scales = SCALES.map(|scale| bounds(scale, from, to));
    let [.., coarsest] = &scales;
    let bounds = scales.iter().find(|bounds| bounds.len() <= ROWS).unwrap_or(coarsest);
    let mut rows = counts(latencies, bounds.clone());
    let rest = total - rows.iter().map(|(_, count)| count).sum::<u64>();
    if rest > 0 {
        rows.push((latencies.longest(), rest));
    }
    let max = rows.iter().map(|(_, count)| *count).max().unwrap_or(1);
    let style = look.bar();
    for (at, (bound, count)) in rows.into_iter().enumerate() {
        let first = if at == 0 { "up to" } else { "" };
        let (bar, share) = (bar(count, max, look), count * 1000 / total);
        let (bound, width) = (millis(bound), usize::try_from(BAR).unwrap_or_default());
        let (percent, tenth) = (share / 10, share % 10);
        writeln!(
            out,
            "{first:>5} {bound:>7} ms {style}{bar:<width$}{style:#} {percent:>3}.{tenth} %"
        )?;
    }
    Ok(())
}

/// Returns a bar whose length is proportional to `count`. One that is not zero is visible.
fn bar(count: u64, max: u64, look: Look) -> String {
    let eighths = (count * BAR * 8).div_ceil(max);
    if !look.blocks {
        return "#".repeat(usize::try_from(eighths.div_ceil(8)).unwrap_or_default());
    }
    let mut bar = "█".repeat(usize::try_from(eighths / 8).unwrap_or_default());
    if let Ok(last @ 1..) = usize::try_from(eighths % 8) {
        bar.push(EIGHTHS[last]);
    }
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(latencies: &Histogram, look: Look) -> String {
        let mut out = Vec::new();
        write_chart(&mut out, latencies, look).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn chart_has_few_rows_of_at_most_80_columns() {
        let mut latencies = Histogram::default();
        let mut micros = 50;
        while micros < 60_000_000 {
            latencies.record(Duration::from_micros(micros), 1);
            let look = Look { colour: false, blocks: micros % 2 == 0 };
            let chart = chart(&latencies, look);
            assert!(chart.lines().count() <= ROWS + 1, "{chart}");
            assert!(chart.lines().all(|line| line.chars().count() <= 80), "{chart}");
            micros += micros / 3;
        }
    }

    #[test]
    fn rows_show_the_share_of_each_step() {
        let mut latencies = Histogram::default();
        for (micros, count) in [(180, 1), (220, 25), (240, 25), (300, 49)] {
            latencies.record(Duration::from_micros(micros), count);
        }
        let plain = chart(&latencies, Look::default());
        let rows = plain.lines().map(|line| line.split_whitespace().collect());
        let rows: Vec<Vec<_>> = rows.collect();
        assert_eq!(rows[0][..4], ["up", "to", "0.200", "ms"]);
        assert_eq!((rows[1][0], rows[1][2].len()), ("0.250", 52));
        let shares: Vec<_> = rows.iter().map(|row| row[row.len() - 2]).collect();
        assert_eq!(shares, ["1.0", "50.0", "49.0"]);
        let coloured = chart(&latencies, Look { colour: true, blocks: false });
        assert_eq!(anstream::adapter::strip_str(&coloured).to_string(), plain);
        assert_eq!(chart(&Histogram::default(), Look::default()), "");
    }

    #[test]
    fn numbers_have_three_digits() {
        for (micros, text) in
            [(31, "0.0310"), (512, "0.512"), (1200, "1.20"), (12_400, "12.4"), (1_234_000, "1234")]
        {
            assert_eq!(millis(Duration::from_micros(micros)), text);
        }
    }
}
