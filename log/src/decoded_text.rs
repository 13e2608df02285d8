//! Text as editors and shells on Windows save it: with a byte-order mark, in UTF-8 or UTF-16.
//!
//! All of it is read as UTF-8 without the mark. Other bytes pass unchanged, even if they are not UTF-8.

use std::io::{self, BufRead as _, BufReader, Read};

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// A reader of text as UTF-8.
pub(crate) type DecodedText<R> = BufReader<DecodeReaderBytes<R, Vec<u8>>>;

/// Returns a reader of the text in some bytes.
///
/// # Errors
///
/// If the first bytes cannot be read, or look like UTF-16 without a mark.
pub fn decoded_text<R: Read>(bytes: R) -> io::Result<DecodedText<R>> {
    let decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(bytes);
    let mut text = BufReader::new(decoder);
    while let Err(error) = text.fill_buf() {
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }

    // An ASCII character next to a zero byte. The zeros would become part of a password or a key.
    if let [1..=0x7f, 0, ..] | [0, 1..=0x7f, ..] = text.buffer() {
        let why = "the file is UTF-16; save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text)
}
