//! Protobuf without a schema: the fields of a message by their numbers. prost has no documented way
//! to read them.

use std::collections::BTreeMap;

use etcd_log::encode_value;

use super::tree::{Budget, Node};

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Varint(i64),
    /// Four or eight bytes: an integer or a float.
    Fixed(u64),
    /// Text, bytes, or a message.
    Bytes(&'a [u8]),
}

impl<'a> Wire<'a> {
    pub(super) fn int(self) -> Option<i64> {
        if let Self::Varint(number) = self { Some(number) } else { None }
    }

    pub(super) fn bytes(self) -> Option<&'a [u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }
}

/// The occurrences of each field of a message, by its number.
pub(super) struct Message<'a>(pub(super) BTreeMap<u32, Vec<Wire<'a>>>);

impl<'a> Message<'a> {
    /// Splits bytes into fields; `None` if they are no message, or exceed the budget.
    pub(super) fn parse(mut rest: &'a [u8], budget: Budget<'_>) -> Option<Self> {
        let mut fields = BTreeMap::<_, Vec<_>>::new();
        while !rest.is_empty() {
            budget.count()?;
            let tag = u32::try_from(varint(&mut rest)?).ok().filter(|tag| tag >> 3 > 0)?;
            fields.entry(tag >> 3).or_default().push(match tag & 7 {
                0 => Wire::Varint(varint(&mut rest)?.cast_signed()),
                1 => fixed(rest.split_off(..8)?),
                2 => {
                    let length = usize::try_from(varint(&mut rest)?).ok()?;
                    Wire::Bytes(rest.split_off(..length)?)
                }
                5 => fixed(rest.split_off(..4)?),
                _ => return None,
            });
        }
        Some(Self(fields))
    }

    /// Returns all occurrences of a field.
    pub(super) fn all(&self, number: u32) -> &[Wire<'a>] {
        self.0.get(&number).map_or(&[], Vec::as_slice)
    }

    /// Returns an integer, which is zero by default; `None` if the field has another type.
    pub(super) fn int(&self, number: u32) -> Option<i64> {
        self.all(number).last().map_or(Some(0), |wire| wire.int())
    }

    /// Returns bytes, which are empty by default; `None` if the field has another type.
    pub(super) fn bytes(&self, number: u32) -> Option<&'a [u8]> {
        self.all(number).last().map_or(Some(&[]), |wire| wire.bytes())
    }

    /// The same for text.
    pub(super) fn text(&self, number: u32) -> Option<&'a str> {
        str::from_utf8(self.bytes(number)?).ok()
    }
}

/// Takes a number with seven bits in each byte, the lowest first; `None` if it exceeds 64 bits.
fn varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(10).position(|byte| *byte < 0x80)?;
    let mut digits = rest.split_off(..=last)?.iter().map(|byte| u64::from(byte & 0x7f));
    digits.try_rfold(0_u64, |number, digit| Some(number.checked_mul(0x80)? + digit))
}

fn fixed(little_endian: &[u8]) -> Wire<'static> {
    Wire::Fixed(little_endian.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// Returns a field of unknown type, with its number as its name.
pub(super) fn by_number(number: u32, all: &[Wire<'_>], budget: Budget<'_>) -> (String, Node) {
    let node = match all {
        [one] => guess(*one, budget),
        _ => Node::List(all.iter().map(|wire| guess(*wire, budget)).collect()),
    };
    (number.to_string(), node)
}

fn guess(wire: Wire<'_>, budget: Budget<'_>) -> Node {
    match wire {
        Wire::Varint(number) => Node::Literal(number.to_string()),
        Wire::Fixed(bits) => Node::Literal(format!("{bits:#x}")),
        Wire::Bytes(bytes) => guess_message(bytes, budget).unwrap_or_else(|| text(bytes)),
    }
}

fn guess_message(bytes: &[u8], budget: Budget<'_>) -> Option<Node> {
    // Many words are valid messages too. Real ones have small tags or lengths, which are no letters.
    if str::from_utf8(bytes).is_ok_and(|text| !text.contains(char::is_control)) {
        return None;
    }
    let budget = budget.nested()?;
    let Message(fields) = Message::parse(bytes, budget)?;
    Some(Node::Map(fields.iter().map(|(number, all)| by_number(*number, all, budget)).collect()))
}

/// Returns bytes as text, or as a data URL if they are not UTF-8.
pub(super) fn text(bytes: &[u8]) -> Node {
    Node::Text(str::from_utf8(bytes).map_or_else(|_| encode_value(bytes).into(), str::to_owned))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn integers_are_read_as_prost_writes_them() {
        let read = |bytes: &[u8]| Budget::with(|budget| Message::parse(bytes, budget)?.int(1));
        for number in [0, 1, 127, 128, 300, i64::MAX, i64::MIN, -1] {
            assert_eq!(read(&number.encode_to_vec()), Some(number));
        }
        let too_large = [&[8][..], &[0xff; 9], &[2]].concat();
        let (truncated, field_zero, group) = ([8, 0x80], [0, 1], [11, 12]);
        for invalid in [&*too_large, &truncated, &field_zero, &group] {
            assert_eq!(read(invalid), None, "{invalid:?}");
        }
    }
}
