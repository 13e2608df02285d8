//! Numbers and durations as programs in Go read them.

use std::time::Duration;

const UNITS: [(&str, f64); 8] = [
    ("ns", 1.0),
    ("us", 1e3),
    ("µs", 1e3),
    ("μs", 1e3),
    ("ms", 1e6),
    ("s", 1e9),
    ("m", 6e10),
    ("h", 3.6e12),
];

/// Parses a whole number: `-5`, `1_000`, `0x10`, the octal `010`, or `2.147483648e+09` as templates write it.
pub fn integer(text: &str) -> Option<i128> {
    let (is_negative, digits) = sign(text);
    let digits = digits.replace('_', "").to_lowercase();
    if !digits.starts_with(|it: char| it.is_ascii_digit()) {
        return None;
    }
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let exact = prefixes
        .into_iter()
        .find_map(|(prefix, radix)| u64::from_str_radix(digits.strip_prefix(prefix)?, radix).ok());
    // A float that is printed has no exponent.
    let number =
        i128::from(exact.or_else(|| digits.parse::<f64>().ok()?.to_string().parse().ok())?);
    Some(if is_negative { -number } else { number })
}

/// Parses a duration: `0`, `1h30m`, `1.5s`, `500us`. A negative one counts as zero.
pub fn duration(text: &str) -> Option<Duration> {
    let (is_negative, mut rest) = sign(text);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let is_numeric = |it: char| it.is_ascii_digit() || it == '.';
    let mut nanos = 0.0;
    loop {
        let (number, after) = rest.split_at(rest.find(|it| !is_numeric(it))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        nanos += number.parse::<f64>().ok()? * UNITS.iter().find(|(name, _)| *name == unit)?.1;
        if after.is_empty() {
            return Duration::try_from_secs_f64(if is_negative { 0.0 } else { nanos / 1e9 }).ok();
        }
        rest = after;
    }
}

fn sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_have_a_base_or_an_exponent() {
        for text in
            ["16", "+16", "1_6", "0x10", "0X_10", "020", "0o20", "0b10000", "1.6e+01", "16.0"]
        {
            assert_eq!(integer(text), Some(16), "{text}");
        }
        assert_eq!([integer("0"), integer("-1")], [Some(0), Some(-1)]);
        for text in ["", "-", "0x", "1.5", "1e30", "inf", "--1", "1 GiB"] {
            assert_eq!(integer(text), None, "{text}");
        }
    }

    #[test]
    fn durations_have_fractions_and_several_units() {
        for (text, micros) in
            [("0", 0), ("-5s", 0), ("+.5s", 500_000), ("1m0.1ms", 60_000_100), ("3µs", 3)]
        {
            assert_eq!(duration(text), Some(Duration::from_micros(micros)), "{text}");
        }
        for text in ["", "5", "s", "1d", "1s5", "1..s", "1e3s"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }
}
