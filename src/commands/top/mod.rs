//! `etcd top`: the top writers and the largest data of a running cluster, as tables.

pub(crate) mod args;

use std::io::{self, Write};
use std::time::Duration;

use bytesize::ByteSize;
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_follow::{Client, Method, Request};
use etcd_machine::past::{DataReport, Measure, TopQuery, TopReport, WritesReport};
use serde_json::Number;

use super::keys::KeyError;
use crate::shared::client::{LONG_TIMEOUT, SERVER_TIMEOUT_SECONDS};
use crate::shared::printable_json::write_json_lines;
use crate::shared::table;

/// Prints the report of a machine: as tables, or as its JSON.
pub(crate) async fn show(
    client: &mut Client,
    query: &TopQuery,
    json: bool,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let response = client.send(request(query)).await?;
    let body = response.check()?.body;
    let TopReport { writes, data } = serde_json::from_slice(&body)?;
    for gap in &writes.gaps {
        tracing::warn!("{}", gap.text());
    }
    if json {
        return Ok(write_json_lines(out, &body)?);
    }
    print_writes(writes, out)?;
    writeln!(out)?;
    Ok(print_data(data, out)?)
}

fn request(query: &TopQuery) -> Request {
    let request = Request::new(Method::GET, "/v1/top");
    let request = match &query.scope {
        // In a path, `/` would mean all keys.
        Scope::Subtree(key) => request.query("exact", key),
        Scope::Prefix(prefix) => request.query("prefix", prefix),
    };
    let sort = match query.sort {
        Measure::Count => "changes",
        Measure::Bytes => "bytes",
    };
    let request = request.query_some("from", query.from).query_some("to", query.to);
    let request = request.query("limit", query.limit).query("sort", sort);
    let request = request.query_some("depth", query.depth).query("timeout", SERVER_TIMEOUT_SECONDS);
    request.timeout(LONG_TIMEOUT).retry_for(Duration::ZERO)
}

fn print_writes(writes: WritesReport, out: &mut dyn Write) -> io::Result<()> {
    let WritesReport { from, to, sample, exact, gaps, changes, bytes, prefixes, keys, users } =
        writes;
    writeln!(out, "written  {}, {}", counted(changes, "change"), ByteSize(bytes))?;
    writeln!(out, "after    #{}, {}", from.index, Printable(&from.time))?;
    writeln!(out, "up to    #{}, {}", to.index, Printable(&to.time))?;
    if gaps.is_empty() {
        print_accuracy("all numbers", &sample, exact, out)?;
    } else {
        print_accuracy("all numbers", &sample, true, out)?;
        writeln!(out, "note     the mirror has gaps in this time: rows may be low or missing")?;
    }
    let prefixes = prefixes.into_iter().map(|it| cells(it.changes, it.bytes, it.prefix));
    print_table(["CHANGES", "BYTES", "PREFIX"], prefixes, out)?;
    let keys = keys.into_iter().map(|it| cells(it.changes, it.bytes, it.key));
    print_table(["CHANGES", "BYTES", "KEY"], keys, out)?;
    let name = |user: Option<String>| user.unwrap_or_else(|| "(no user)".to_owned());
    let users = users.into_iter().map(|it| cells(it.changes, it.bytes, name(it.user)));
    print_table(["CHANGES", "BYTES", "USER"], users, out)
}

fn print_data(data: DataReport, out: &mut dyn Write) -> io::Result<()> {
    let DataReport { sample, exact, count, bytes, prefixes, keys } = data;
    writeln!(out, "stored   {}, {}", counted(count, "key"), ByteSize(bytes))?;
    print_accuracy("the numbers of prefixes", &sample, exact, out)?;
    let prefixes = prefixes.into_iter().map(|it| cells(it.count, it.bytes, it.prefix));
    print_table(["KEYS", "BYTES", "PREFIX"], prefixes, out)?;
    let keys = keys.into_iter().map(|it| [ByteSize(it.bytes).to_string(), it.key]);
    print_table(["BYTES", "KEY"], keys, out)
}

/// Says why numbers are not exact. `sampled` names those that a sample affects.
fn print_accuracy(
    sampled: &str,
    sample: &Number,
    is_exact: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    match sample.as_f64().filter(|share| *share < 1.0) {
        Some(share) => {
            let stride = share.recip();
            writeln!(out, "note     {sampled} are estimates from a sample of 1 in {stride:.0}")
        }
        None if is_exact => Ok(()),
        None => writeln!(out, "note     too many keys to count each: rows may be low or missing"),
    }
}

/// Prints a table after an empty line, unless it has no rows.
fn print_table<const N: usize>(
    titles: [&str; N],
    rows: impl ExactSizeIterator<Item = [String; N]>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if rows.len() == 0 {
        return Ok(());
    }
    writeln!(out)?;
    table::write(out, titles, rows)
}

fn cells(count: u64, bytes: u64, name: String) -> [String; 3] {
    [count.to_string(), ByteSize(bytes).to_string(), name]
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inexact_numbers_have_a_note() {
        let note = |sample: &str, is_exact| {
            let mut out = Vec::new();
            print_accuracy("all numbers", &sample.parse().unwrap(), is_exact, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(note("1", true), "");
        assert!(note("1", false).contains("rows may be low or missing"));
        assert!(note("0.3333333333333333", false).ends_with(" from a sample of 1 in 3\n"));
    }
}
