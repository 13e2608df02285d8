//! Compares the lines and the payloads that are read or written without serde with those of serde.

use proptest::prelude::*;

use super::RecordedBatch;
use crate::types::{
    AddressedCommand, AuthenticatedCommand, Batch, Check, Command, Digest, EventNumber, Index,
    KeyPath, LogTime, Payload, RaftIndex, Ttl,
};

fn sets() -> impl Strategy<Value = Command> {
    let text = || prop_oneof!["[a-z/]{1,30}", any::<String>()];
    let set = (text(), text(), 0..3_u64).prop_map(|(key, value, ttl)| Command::Set {
        key: KeyPath::exact(&format!("/{key}")).unwrap(),
        value: value.into(),
        ttl: Ttl::new(ttl),
    });
    let addresses = ["10.0.0.7", "10.0.0.70", "fe80::1"].map(|text| text.parse().unwrap());
    (set, 0..5_usize).prop_map(move |(set, author)| match (author, Box::new(set)) {
        (3, command) => Command::By(AuthenticatedCommand { user: "ann".parse().unwrap(), command }),
        (4, set) => *set,
        (at, command) => Command::From(AddressedCommand { address: addresses[at], command }),
    })
}

fn batches() -> impl Strategy<Value = Batch> {
    let (time, entry) = (LogTime(1), Some(RaftIndex(2)));
    let check = Check { entry, index: Index(3), event: EventNumber(4), time, digest: Digest(5) };
    (prop::collection::vec(sets(), 0..4), any::<bool>()).prop_map(move |(commands, is_checked)| {
        Batch { time, commands, check: is_checked.then_some(check) }
    })
}

/// Returns each text that lacks a byte, or has another or a further one.
fn edits(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let new: [&[u8]; 10] = [b"", b" ", b"\"", b"\\", b",", b"}", b"]", b"0", b"\n", b"\xff"];
    (0..text.len()).flat_map(move |at| {
        let with = move |new, rest| [&text[..at], new, &text[rest..]].concat();
        new.into_iter().flat_map(move |new| [with(new, at), with(new, at + 1)])
    })
}

#[test]
fn key_that_is_no_path_is_written_as_by_serde() {
    for key in [&b"/a/\xff"[..], b"no slash"] {
        let key = KeyPath::from_bytes(key).unwrap();
        let batch =
            Batch::new(LogTime(1), vec![Command::Set { key, value: "1".into(), ttl: None }]);
        let mut line = Vec::new();
        RecordedBatch::write_line(&mut line, Index(7), &batch);
        let by_serde = serde_json::to_vec(&RecordedBatch::new(Index(7), &batch)).unwrap();
        assert_eq!(line.trim_ascii_end(), by_serde);
    }
}

proptest! {
    #[test]
    fn sets_are_read_and_written_as_by_serde(batch in batches()) {
        let recorded = RecordedBatch::new(Index(7), &batch);
        let mut line = Vec::new();
        RecordedBatch::write_line(&mut line, Index(7), &batch);
        prop_assert_eq!(line.pop(), Some(b'\n'));
        prop_assert_eq!(&line, &serde_json::to_vec(&recorded)?);
        prop_assert_eq!(RecordedBatch::decode(&line), Some(recorded));

        let payload = Payload::Batch(batch.into());
        prop_assert_eq!(Payload::decode_sets(&serde_json::to_vec(&payload)?), Some(payload));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn nothing_is_read_that_serde_refuses_or_reads_otherwise(batch in batches()) {
        for line in edits(&serde_json::to_vec(&RecordedBatch::new(Index(7), &batch))?) {
            if let Some(read) = RecordedBatch::decode(&line) {
                prop_assert_eq!(read, serde_json::from_slice(&line)?);
            }
        }
        for bytes in edits(&serde_json::to_vec(&Payload::Batch(batch.into()))?) {
            if let Some(read) = Payload::decode_sets(&bytes) {
                prop_assert_eq!(read, serde_json::from_slice(&bytes)?);
            }
        }
    }
}
