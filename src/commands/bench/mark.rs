//! Marks in the values that a watch receives. Each names the run and the writer of the value, and the
//! time at which the write was due.
//!
//! ```text
//! 123456 000002 000000001234567890 Kd0q…
//! run    writer ns since the start the rest of the value
//! ```

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use tokio::time::Instant;

use super::plan::Api;

/// The length of a mark. It is a multiple of three, so that the rest of the value can be encoded in
/// Base64 separately.
pub(super) const MARK_BYTES: usize = 30;

/// A mark.
pub(super) type Mark = [u8; MARK_BYTES];

/// The digits of the run, and those of the writer after them. The time follows.
const RUN_DIGITS: usize = 6;
const WRITER_DIGITS: usize = 6;

/// What precedes a value in JSON.
const VALUE: &[u8] = b"\"value\":\"";

/// What precedes the earlier value of a key in an event of etcd 2.
const EARLIER: &[u8] = b"\"prevNode\":";

/// The marks of a run.
pub(super) struct Marks {
    run: u64,
    begun: Instant,
}

/// A write, as its mark describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    /// The number of the writer.
    pub(super) writer: usize,
    /// When the write was due.
    pub(super) due: Instant,
}

impl Marks {
    /// Creates the marks of a new run.
    ///
    /// # Panics
    ///
    /// If the operating system provides no random numbers.
    pub(super) fn new() -> Self {
        let run = getrandom::u64().expect("the operating system gives random numbers");
        Self { run: run % 10_u64.pow(6), begun: Instant::now() }
    }

    /// Returns the mark of a write.
    pub(super) fn of(&self, write: Write) -> Mark {
        let since_start = write.due.saturating_duration_since(self.begun).as_nanos();
        let mut mark = [0; MARK_BYTES];
        let (run, rest) = mark.split_at_mut(RUN_DIGITS);
        let (writer, time) = rest.split_at_mut(WRITER_DIGITS);
        write_number(run, self.run);
        write_number(writer, write.writer as u64);
        write_number(time, u64::try_from(since_start).unwrap_or(u64::MAX));
        mark
    }

    /// Returns the writes of this run in a line of events. A line of etcd 3 can have several.
    pub(super) fn find<'a>(&'a self, api: Api, line: &'a [u8]) -> impl Iterator<Item = Write> + 'a {
        let end = if api == Api::V2 { memmem::find(line, EARLIER) } else { None };
        let line = &line[..end.unwrap_or(line.len())];
        let values = memmem::find_iter(line, VALUE).map(|at| &line[at + VALUE.len()..]);
        values.filter_map(move |value| {
            if api != Api::V3 {
                return self.parse(value.get(..MARK_BYTES)?);
            }
            let mut mark = [0; MARK_BYTES];
            STANDARD.decode_slice(value.get(..MARK_BYTES / 3 * 4)?, &mut mark).ok()?;
            self.parse(&mark)
        })
    }

    fn parse(&self, mark: &[u8]) -> Option<Write> {
        let (run, rest) = mark.split_at(RUN_DIGITS);
        let (writer, time) = rest.split_at(WRITER_DIGITS);
        if number(run)? != self.run {
            return None;
        }
        let due = self.begun + Duration::from_nanos(number(time)?);
        Some(Write { writer: usize::try_from(number(writer)?).ok()?, due })
    }
}

/// Writes a number with leading zeros. Only its last digits are written if it has more.
fn write_number(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + u8::try_from(number % 10).unwrap_or_default();
        number /= 10;
    }
}

fn number(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |number, digit| {
        digit.is_ascii_digit().then(|| 10 * number + u64::from(digit - b'0'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_found_in_the_events_of_each_api() {
        let marks = Marks::new();
        let write =
            |writer, millis| Write { writer, due: marks.begun + Duration::from_millis(millis) };
        let (first, second) = (write(0, 1), write(17, 123_456));
        let [one, two] = [first, second].map(|write| marks.of(write));
        let found = |api, line: String| marks.find(api, line.as_bytes()).collect::<Vec<_>>();
        let [plain, other] = [one, two].map(|mark| String::from_utf8(mark.to_vec()).unwrap());
        let line = format!(r#"{{"action":"SET","prevValue":"{other}","value":"{plain}rest"}}"#);
        assert_eq!(found(Api::V1, line), [first]);
        let line = format!(r#"{{"node":{{"value":"{other}"}},"prevNode":{{"value":"{plain}"}}}}"#);
        assert_eq!(found(Api::V2, line), [second]);
        let [plain, other] = [one, two].map(|mark| STANDARD.encode(mark));
        let line = format!(r#"[{{"value":"{plain}cmVzdA=="}},{{"value":"{other}"}}]"#);
        assert_eq!(found(Api::V3, line), [first, second]);
    }

    #[test]
    fn other_values_are_ignored() {
        let (marks, mut other) = (Marks::new(), Marks::new());
        other.run = (marks.run + 1) % 1000;
        let mark = other.of(Write { writer: 1, due: other.begun });
        let mark = String::from_utf8(mark.to_vec()).unwrap();
        for value in [&mark, "short", "", "a value that has no mark, but is long enough"] {
            let line = format!(r#"{{"value":"{value}"}}"#);
            for api in [Api::V1, Api::V2, Api::V3] {
                assert_eq!(marks.find(api, line.as_bytes()).next(), None, "{line}");
            }
        }
    }
}
