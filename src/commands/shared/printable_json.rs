//! Lines of JSON that are safe to print: they also escape what terminals interpret, and what ends a line for some
//! readers. JSON itself requires less.

use std::io::{self, Write};

use etcd_base::util::printable::is_printable;
use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;

/// Writes a value as a line of JSON.
pub(crate) fn write_json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    // The serializer writes each quote and comma by itself.
    let mut line = Vec::with_capacity(512);
    value.serialize(&mut Serializer::with_formatter(&mut line, PrintableJson))?;
    line.push(b'\n');
    out.write_all(&line)
}

/// Writes lines that are JSON already. The characters to escape occur only in strings, where `\u` is valid.
pub(crate) fn write_json_lines(out: &mut dyn Write, json: &[u8]) -> io::Result<()> {
    for line in String::from_utf8_lossy(json).lines() {
        PrintableJson.write_string_fragment(out, line)?;
        writeln!(out)?;
    }
    Ok(())
}

/// A formatter that escapes all characters that are not printable.
struct PrintableJson;

impl Formatter for PrintableJson {
    fn write_string_fragment<W>(&mut self, out: &mut W, fragment: &str) -> io::Result<()>
    where
        W: ?Sized + Write,
    {
        let mut rest = fragment;
        while let Some((at, found)) = rest.char_indices().find(|(_, found)| !is_printable(*found)) {
            out.write_all(&rest.as_bytes()[..at])?;
            for unit in found.encode_utf16(&mut [0; 2]) {
                write!(out, "\\u{unit:04x}")?;
            }
            rest = &rest[at + found.len_utf8()..];
        }
        out.write_all(rest.as_bytes())
    }
}
