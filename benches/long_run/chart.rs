//! The figures of both stores over time, as an SVG with six panels.

use std::iter::{once, successors};

use crate::run::{Event, Latency, Plan, Run, Sample, shown};

/// The size of a panel, without its labels.
const WIDTH: f64 = 372.0;
const HEIGHT: f64 = 110.0;

const STYLE: &str = "\
svg{font:12px system-ui,sans-serif;--paper:#fff;--ink:#1f2328;--dim:#656d76;--grid:#e3e6ea;\
--this:#0969da;--etcd:#d9730d}
@media(prefers-color-scheme:dark){svg{--paper:#0d1117;--ink:#e6edf3;--dim:#9198a1;--grid:#2a3038;\
--this:#58a6ff;--etcd:#f0a04b}}
rect{fill:var(--paper)}text{fill:var(--dim)}.title{fill:var(--ink);font-size:13px;font-weight:600}
.x{text-anchor:middle}.y{text-anchor:end}.mark{text-anchor:middle;font-size:11px}
path{fill:none;stroke-linejoin:round}.grid{stroke:var(--grid)}
.event{stroke:var(--dim);opacity:.5}.dots{stroke:var(--dim);stroke-dasharray:1 3}
.this{stroke:var(--this);stroke-width:1.8}.etcd{stroke:var(--etcd);stroke-width:1.3}";

/// Times with their values.
type Line = Vec<(f64, f64)>;

/// The title of a panel, its scale, and its line for a store.
type Panel = (&'static str, Scale, fn(&Run) -> Line);

const PANELS: [Panel; 6] = [
    ("Median latency, ms", Scale::Log, |run| latencies(run, |it| it.median)),
    ("99.9th percentile of latency, ms", Scale::Log, |run| latencies(run, |it| it.tail)),
    ("Processor time of all members, cores", Scale::Linear, |run| rates(run, |it| it.processor)),
    ("Written by all members, MiB/s", Scale::Linear, |run| rates(run, |it| it.written)),
    ("Memory of the largest member, MiB", Scale::Linear, |run| levels(run, |it| it.memory)),
    ("Disk space of the largest member, MiB", Scale::Linear, |run| levels(run, |it| it.disk)),
];

fn latencies(run: &Run, figure: fn(&Latency) -> f64) -> Line {
    run.requests.steps.iter().map(|it| (it.at, figure(it))).collect()
}

fn levels(run: &Run, figure: fn(&Sample) -> f64) -> Line {
    run.samples.iter().map(|it| (it.at, figure(it))).collect()
}

/// Returns the growth of a counter in a second.
fn rates(run: &Run, counter: fn(&Sample) -> f64) -> Line {
    let start = Sample::default();
    let pairs = once(&start).chain(&run.samples).zip(&run.samples);
    pairs.map(|(from, to)| (to.at, (counter(to) - counter(from)) / (to.at - from.at))).collect()
}

#[derive(Clone, Copy)]
enum Scale {
    Linear,
    Log,
}

impl Scale {
    fn apply(self, value: f64) -> f64 {
        match self {
            Self::Linear => value,
            Self::Log => value.log10(),
        }
    }

    /// Returns round values, of which the first and the last enclose the given ones.
    fn ticks(self, min: f64, max: f64) -> Vec<f64> {
        let decade = |value: f64| 10_f64.powf(value.log10().floor());
        let (first, factor, step) = match self {
            Self::Log => (decade(min), 10.0, 0.0),
            Self::Linear => {
                let steps = [1.0, 2.0, 5.0, 10.0].map(|times| times * decade(max / 5.0));
                (0.0, 1.0, steps.into_iter().find(|step| step * 5.0 >= max).unwrap())
            }
        };
        successors(Some(first), |tick| (*tick < max).then_some(tick * factor + step)).collect()
    }
}

pub(crate) fn draw(this: &Run, etcd: &Run) -> String {
    let panels = PANELS.into_iter().zip(0..).map(|((title, scale, line), number)| {
        let (left, top) = (64 + number % 2 * 440, 92 + number / 2 * 186);
        let lines = lines(this.plan, scale, [("etcd", line(etcd)), ("this", line(this))]);
        format!(
            r#"<g transform="translate({left} {top})"><text class="title" y="-28">{title}</text>
{}
{lines}</g>"#,
            time_axis(this.plan)
        )
    });
    let (title, panels) = (this.plan.title(), panels.collect::<Vec<_>>().join("\n"));
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 904 610" width="904" role="img">
<title>This store and etcd under the load of Kubernetes: {title}</title>
<style>{STYLE}</style>
<rect width="904" height="610" rx="6"/>
<text class="title" x="64" y="28">The load of Kubernetes: {title}</text>
<path class="this" d="M504 24h24"/><text x="534" y="28">this store</text>
<path class="etcd" d="M612 24h24"/><text x="642" y="28">etcd</text>
<path class="dots" d="M702 17v15"/><text x="710" y="28">compaction</text>
{panels}
</svg>
"#
    )
}

/// Draws the minutes below a panel, and the events in it.
fn time_axis(plan: Plan) -> String {
    let minutes = [0.0, 0.25, 0.5, 0.75, 1.0].map(|part| {
        let (x, y, minute) = (part * WIDTH, HEIGHT + 16.0, part * plan.seconds / 60.0);
        let unit = if part < 1.0 { "" } else { " min" };
        format!(r#"<text class="x" x="{x}" y="{y}">{minute}{unit}</text>"#)
    });
    let events = plan.events().into_iter().map(|(at, event)| {
        let x = at / plan.seconds * WIDTH;
        let name = match event {
            Event::Compaction => return format!(r#"<path class="dots" d="M{x:.1} 0V{HEIGHT}"/>"#),
            Event::Snapshot => "snapshot",
            Event::Restart => "leader restarts",
        };
        let line = format!(r#"<path class="event" d="M{x:.1} -4V{HEIGHT}"/>"#);
        format!(r#"{line}<text class="mark" x="{x:.1}" y="-8">{name}</text>"#)
    });
    minutes.into_iter().chain(events).collect()
}

/// Draws the grid of a panel, and the line of each store with its class.
fn lines(plan: Plan, scale: Scale, lines: [(&str, Line); 2]) -> String {
    let values = || lines.iter().flat_map(|(_, line)| line).map(|(_, value)| *value);
    let ticks = scale.ticks(values().fold(f64::MAX, f64::min), values().fold(0.01, f64::max));
    let [bottom, top] = [ticks[0], ticks[ticks.len() - 1]].map(|tick| scale.apply(tick));
    let y = |value: f64| HEIGHT * (top - scale.apply(value)) / (top - bottom);
    let grid = ticks.into_iter().map(|tick| {
        let (y, label) = (y(tick), shown(tick));
        let line = format!(r#"<path class="grid" d="M0 {y:.1}H{WIDTH}"/>"#);
        format!(r#"{line}<text class="y" x="-6" y="{:.1}">{label}</text>"#, y + 4.0)
    });
    let paths = lines.map(|(class, line)| {
        let point = |(at, value): (f64, f64)| {
            format!("{:.0} {:.1}", (at / plan.seconds).min(1.0) * WIDTH, y(value))
        };
        let points: Vec<_> = line.into_iter().map(point).collect();
        format!("\n<path class=\"{class}\" d=\"M{}\"/>", points.join(" "))
    });
    grid.chain(paths).collect()
}
