//! A plot as SVG, with a logarithmic x axis.
//!
//! It follows the colour scheme of the reader, and has its own background, because the page around
//! it may follow another one.

use super::support::thousands;

/// The size of the picture.
const SIZE: (f64, f64) = (720.0, 400.0);

/// The corners of the area between the axes.
const LEFT_TOP: (f64, f64) = (80.0, 50.0);
const RIGHT_BOTTOM: (f64, f64) = (670.0, 340.0);

/// The maximum number of horizontal lines above the axis.
const MAX_LINES: u64 = 6;

const STYLE: &str = "
  rect { fill: #ffffff }
  text { fill: #1f2328 }
  line { stroke: #d1d9e0 }
  polyline { fill: none; stroke-width: 2.5 }
  .first { stroke: #0969da }
  .second { stroke: #bc4c00 }
  @media (prefers-color-scheme: dark) {
    rect { fill: #0d1117 }
    text { fill: #f0f6fc }
    line { stroke: #3d444d }
    .first { stroke: #4493f8 }
    .second { stroke: #f0883e }
  }
";

/// A line of the plot: its name, and its points.
pub(crate) type Line<'a> = (&'a str, Vec<(u64, u64)>);

/// Returns a plot of two lines with the same x values. The axes are named `x` and `y`.
pub(crate) fn plot(title: &str, x: &str, y: &str, lines: &[Line<'_>; 2]) -> String {
    let (width, height) = SIZE;
    let ((left, top), (right, bottom)) = (LEFT_TOP, RIGHT_BOTTOM);
    let area = Area::around(lines);
    let mut parts = vec![
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
             role=\"img\" font-family=\"system-ui, sans-serif\" font-size=\"14\">"
        ),
        format!("<title>{title}</title>\n<style>{STYLE}</style>"),
        format!("<rect width=\"{width}\" height=\"{height}\"/>"),
        text((left, top - 22.0), "start", y),
        text((f64::midpoint(left, right), bottom + 46.0), "middle", x),
    ];
    for value in (0..=area.highest / area.step).map(|number| number * area.step) {
        let at = area.y(value);
        parts.push(format!("<line x1=\"{left}\" x2=\"{right}\" y1=\"{at:.1}\" y2=\"{at:.1}\"/>"));
        parts.push(text((left - 10.0, at + 5.0), "end", &thousands(value)));
    }
    for (value, _) in &lines[0].1 {
        parts.push(text((area.x(*value), bottom + 22.0), "middle", &thousands(*value)));
    }
    for ((name, points), class) in lines.iter().zip(["first", "second"]) {
        let at = |(x, y): &(u64, u64)| format!("{:.1},{:.1}", area.x(*x), area.y(*y));
        let corners: Vec<_> = points.iter().map(at).collect();
        parts.push(format!("<polyline class=\"{class}\" points=\"{}\"/>", corners.join(" ")));
        for (number, (x, y)) in points.iter().enumerate() {
            let anchor = match number {
                0 => "start",
                _ if number == points.len() - 1 => "end",
                _ => "middle",
            };
            parts.push(text((area.x(*x), area.y(*y) - 10.0), anchor, &thousands(*y)));
        }
        let end = points[points.len() - 1].1;
        parts.push(text((right + 6.0, area.y(end) + 5.0), "start", name));
    }
    parts.push("</svg>\n".to_owned());
    parts.join("\n")
}

fn text((x, y): (f64, f64), anchor: &str, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>")
}

/// The values that the axes show.
struct Area {
    first: u64,
    last: u64,
    highest: u64,
    /// The distance of two horizontal lines.
    step: u64,
}

impl Area {
    fn around(lines: &[Line<'_>]) -> Self {
        let points = || lines.iter().flat_map(|(_, points)| points);
        let highest = points().map(|(_, y)| *y).max().unwrap();
        let mut steps = (0..).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
        let step = steps.find(|step| highest.div_ceil(*step) <= MAX_LINES).unwrap();
        Self {
            first: points().map(|(x, _)| *x).min().unwrap(),
            last: points().map(|(x, _)| *x).max().unwrap(),
            highest: highest.next_multiple_of(step),
            step,
        }
    }

    fn x(&self, value: u64) -> f64 {
        let ratio = |value: u64| (value as f64 / self.first as f64).ln();
        // A single number of keys is in the middle.
        let part = if self.last == self.first { 0.5 } else { ratio(value) / ratio(self.last) };
        LEFT_TOP.0 + part * (RIGHT_BOTTOM.0 - LEFT_TOP.0)
    }

    fn y(&self, value: u64) -> f64 {
        let part = value as f64 / self.highest as f64;
        RIGHT_BOTTOM.1 - part * (RIGHT_BOTTOM.1 - LEFT_TOP.1)
    }
}
