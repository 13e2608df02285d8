//! Tests of the encoding and verification of frames.

use proptest::prelude::*;

use super::*;

fn encoded(record: &Record) -> Vec<u8> {
    let mut out = Vec::new();
    let mut chain = Chain { sequence: 6, crc: 0xfeed };
    let mut encoder = Encoder { out: &mut out, chain: &mut chain, salt: 99, commit: 3 };
    assert_eq!(encoder.write(record, 1), 0);
    out
}

#[test]
fn frame_is_read_back_as_written() {
    let record = Record::Purge { upto: LogId::default() };
    let bytes = encoded(&record);
    let header = check(&bytes).unwrap();
    assert_eq!((header.salt, header.sequence, header.commit), (99, 7, 3));
    assert_eq!((header.previous, header.left), (0xfeed, 1));
    assert_eq!(decode(&header, &bytes[HEADER..]).unwrap(), record);
}

#[test]
fn every_flipped_bit_is_noticed() {
    let bytes = encoded(&Record::Vote(Vote::default()));
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(check(&flipped).is_err(), "bit {bit}");
    }
}

proptest! {
    /// For arbitrary bytes, the reader neither panics nor accepts a length beyond their end.
    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(header) = check(&bytes) {
            prop_assert!(HEADER + header.length <= bytes.len());
            let _record = decode(&header, &bytes[HEADER..HEADER + header.length]);
        }
    }
}
