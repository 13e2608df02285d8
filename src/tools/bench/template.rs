//! An encoded request whose variable parts are replaced in place, so that sending it again costs no
//! allocation.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The number of digits in the name of a key. It is the same for all keys, so that a request always
/// has the same length.
pub(super) const KEY_DIGITS: usize = 8;

/// How a text is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextEncoding {
    /// As it is.
    Plain,
    /// In Base64.
    Base64,
}

/// A request, or a part of one.
#[derive(Default)]
pub(super) struct Template {
    bytes: Vec<u8>,
    /// Where the key is. Its last digits are its number.
    key: Option<Placeholder>,
    /// Where the mark at the start of the value is.
    mark: Option<Placeholder>,
}

/// A part that can be replaced.
struct Placeholder {
    /// The position of the encoded text.
    start: usize,
    text: Vec<u8>,
    encoding: TextEncoding,
}

impl Template {
    /// Appends a text.
    pub(super) fn text(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.bytes.extend_from_slice(text.as_ref());
        self
    }

    /// Appends a text in Base64.
    pub(super) fn base64(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.text(STANDARD.encode(text))
    }

    /// Appends `before` and the number of a key.
    pub(super) fn key(&mut self, before: &str, encoding: TextEncoding) -> &mut Self {
        let text = format!("{before}{:0KEY_DIGITS$}", 0).into_bytes();
        let slot = self.slot(text, encoding);
        self.key = Some(slot);
        self
    }

    /// Appends a mark.
    pub(super) fn mark(&mut self, mark: &[u8], encoding: TextEncoding) -> &mut Self {
        let slot = self.slot(mark.to_vec(), encoding);
        self.mark = Some(slot);
        self
    }

    fn slot(&mut self, text: Vec<u8>, encoding: TextEncoding) -> Placeholder {
        let start = self.bytes.len();
        match encoding {
            TextEncoding::Plain => self.text(&text),
            TextEncoding::Base64 => self.base64(&text),
        };
        Placeholder { start, text, encoding }
    }

    /// Appends another template.
    pub(super) fn append(&mut self, other: Self) -> &mut Self {
        let start = self.bytes.len();
        let moved = |slot: Placeholder| Placeholder { start: start + slot.start, ..slot };
        self.bytes.extend(other.bytes);
        self.key = self.key.take().or(other.key.map(moved));
        self.mark = self.mark.take().or(other.mark.map(moved));
        self
    }

    /// Replaces the number of the key.
    pub(super) fn set_key(&mut self, number: u64) {
        if let Some(slot) = &mut self.key {
            let digits = slot.text.len() - KEY_DIGITS;
            write_number(&mut slot.text[digits..], number);
            slot.write_to(&mut self.bytes);
        }
    }

    /// Replaces the mark. If the value is shorter, only the beginning is used.
    pub(super) fn set_mark(&mut self, mark: &[u8]) {
        if let Some(slot) = &mut self.mark {
            let length = slot.text.len();
            slot.text.copy_from_slice(&mark[..length]);
            slot.write_to(&mut self.bytes);
        }
    }

    /// Returns the encoded text.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Placeholder {
    fn write_to(&self, bytes: &mut [u8]) {
        let place = &mut bytes[self.start..];
        match self.encoding {
            TextEncoding::Plain => place[..self.text.len()].copy_from_slice(&self.text),
            TextEncoding::Base64 => {
                let written = STANDARD.encode_slice(&self.text, place);
                written.expect("the new text is as long as the one before");
            }
        }
    }
}

/// Writes a number with leading zeros. Only its last digits are written if it has more.
pub(super) fn write_number(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b"0123456789"[usize::try_from(number % 10).unwrap_or_default()];
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_replaced_in_place() {
        let (mut head, mut body) = (Template::default(), Template::default());
        body.text("{").base64("a").text(",").mark(b"abcdef", TextEncoding::Base64).text("}");
        head.text("GET /").key("x/", TextEncoding::Plain).text("?").append(body);
        assert_eq!(head.bytes(), b"GET /x/00000000?{YQ==,YWJjZGVm}");
        head.set_key(1234);
        head.set_mark(b"ABCDEF");
        assert_eq!(head.bytes(), b"GET /x/00001234?{YQ==,QUJDREVG}");
        let mut key = Template::default();
        key.key("/", TextEncoding::Base64);
        key.set_key(99_999_999);
        assert_eq!(STANDARD.decode(key.bytes()).unwrap(), b"/99999999");
    }
}
