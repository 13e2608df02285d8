//! Tables as aligned text.

use std::io::{self, Write};

use etcd_base::util::printable::Printable;

/// Writes a table with a row of titles. Control characters are escaped.
pub(crate) fn write<const N: usize>(
    out: &mut dyn Write,
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> io::Result<()> {
    let printable = |row: [String; N]| row.map(|cell| Printable(cell).to_string());
    let titles = titles.map(str::to_owned);
    let rows: Vec<_> = std::iter::once(titles).chain(rows.into_iter().map(printable)).collect();
    let mut widths = [0; N];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}"));
        writeln!(out, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
    }
    Ok(())
}
