//! Reading text files that people edit, as UTF-8.
//!
//! Editors on Windows may add a byte-order mark, or save as UTF-16. The mark is removed, as it
//! would otherwise become part of a password, or hide the first certificate of a bundle. UTF-16 is
//! rejected with a message that names it.

use std::io;

/// The byte-order mark in UTF-8.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// Removes the byte-order mark from the contents of a text file.
///
/// # Errors
///
/// If the text is UTF-16.
pub fn without_mark(mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    if bytes.starts_with(MARK) {
        bytes.drain(..MARK.len());
    }
    match bytes[..] {
        // A UTF-16 byte-order mark, or an ASCII character next to a zero byte.
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=0x7f, 0, ..] | [0, 1..=0x7f, ..] => {
            Err(invalid("the file is UTF-16; save it as UTF-8".to_owned()))
        }
        _ => Ok(bytes),
    }
}

/// Decodes the contents of a text file.
///
/// # Errors
///
/// If the text is not UTF-8. The error names the line.
pub fn text(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(without_mark(bytes)?).map_err(|error| {
        let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        // `split` returns one part more than there are newlines.
        let line = good.split(|byte| *byte == b'\n').count();
        invalid(format!("line {line} is not UTF-8; save the file as UTF-8"))
    })
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        text(bytes.to_vec()).map_err(|error| error.to_string())
    }

    #[test]
    fn text_is_read_without_its_mark() {
        for bytes in ["a = 1", "\u{feff}a = 1"] {
            assert_eq!(read(bytes.as_bytes()).as_deref(), Ok("a = 1"));
        }
        assert_eq!(read(b"").as_deref(), Ok(""));
        assert_eq!(read("é".as_bytes()).as_deref(), Ok("é"));
    }

    #[test]
    fn other_encodings_are_named() {
        let utf16 = Err("the file is UTF-16; save it as UTF-8".to_owned());
        for bytes in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0", b"\0a\0b"] {
            assert_eq!(read(bytes), utf16, "{bytes:?}");
        }
        let latin = Err("line 2 is not UTF-8; save the file as UTF-8".to_owned());
        assert_eq!(read(b"# a\n# caf\xe9\n"), latin);
    }
}
