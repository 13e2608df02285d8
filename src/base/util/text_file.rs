//! Reading text files that people edit, as UTF-8.
//!
//! Editors on Windows may add a byte-order mark, or save as UTF-16. Undecoded, the mark would become
//! part of a password, or hide the first certificate of a bundle.

use std::io::{self, Read as _};

use etcd_log::decoded_text;

/// Returns the contents of a text file without a byte-order mark, and UTF-16 as UTF-8.
///
/// # Errors
///
/// If the text is UTF-16 without a mark.
pub fn decode(bytes: impl AsRef<[u8]>) -> io::Result<Vec<u8>> {
    let mut decoded = Vec::new();
    decoded_text(bytes.as_ref())?.read_to_end(&mut decoded)?;
    Ok(decoded)
}

/// Decodes the contents of a text file.
///
/// # Errors
///
/// If the text is not UTF-8. The error names the line.
pub fn text(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(decode(bytes)?).map_err(|error| {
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
    fn utf_16_with_a_mark_is_decoded() {
        for bytes in [b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"] {
            assert_eq!(read(bytes).as_deref(), Ok("aé"), "{bytes:?}");
        }
    }

    #[test]
    fn bytes_after_the_mark_of_utf_8_are_not_replaced() {
        assert_eq!(decode(b"\xef\xbb\xbfcaf\xe9").unwrap(), b"caf\xe9");
    }

    #[test]
    fn other_encodings_are_named() {
        let utf16 = Err("the file is UTF-16; save it as UTF-8".to_owned());
        for bytes in [b"a\0b\0", b"\0a\0b"] {
            assert_eq!(read(bytes), utf16, "{bytes:?}");
        }
        let latin = Err("line 2 is not UTF-8; save the file as UTF-8".to_owned());
        assert_eq!(read(b"# a\n# caf\xe9\n"), latin);
    }
}
