//! The figures of both stores as a table in Markdown.

use crate::run::{Run, Sample, shown};

/// The label of a row, and its figure.
type Row<'a> = (&'a str, fn(&Run) -> f64);

pub(crate) fn compare(this: &Run, etcd: &Run) -> String {
    let [first, last] = ["first", "last"]
        .map(|end| format!("… in the {end} {} minutes", this.plan.seconds / 600.0));
    let rows: [Row<'_>; 13] = [
        ("latency of writes and gets: median, ms", |run| run.requests.median),
        ("… 99.9th percentile of the worst minute, ms", |run| run.requests.worst_minute),
        ("list of the pods of a namespace: median, ms", |run| run.requests.list),
        ("requests", |run| run.requests.sent),
        ("… that failed, and were retried", |run| run.requests.failed),
        ("processor time of all members, s", |run| end(run).processor),
        ("… in cores", |run| end(run).processor / end(run).at),
        ("written to disk by all members, MiB", |run| end(run).written),
        ("peak memory of the largest member, MiB", |run| peak(&run.samples, |it| it.memory)),
        (&first, |run| peak(&run.samples[..tenth(run)], |it| it.memory)),
        (&last, |run| peak(&run.samples[run.samples.len() - tenth(run)..], |it| it.memory)),
        ("peak disk space of the largest member, MiB", |run| peak(&run.samples, |it| it.disk)),
        ("… at the end", |run| end(run).disk),
    ];
    let rows = rows.map(|(label, figure)| {
        let (this, etcd) = (figure(this), figure(etcd));
        let ratio = if etcd > 0.0 { format!("**{:.2}**", this / etcd) } else { String::new() };
        format!("| {label} | {} | {} | {ratio} |", shown(this), shown(etcd))
    });
    let (title, rows) = (this.plan.title(), rows.join("\n"));
    format!("| {title} | this store | etcd | ratio |\n|---|--:|--:|--:|\n{rows}")
}

fn end(run: &Run) -> &Sample {
    run.samples.last().unwrap()
}

/// Returns the number of samples in a tenth of the run.
fn tenth(run: &Run) -> usize {
    run.samples.len().div_ceil(10)
}

fn peak(samples: &[Sample], figure: fn(&Sample) -> f64) -> f64 {
    samples.iter().map(figure).fold(0.0, f64::max)
}
