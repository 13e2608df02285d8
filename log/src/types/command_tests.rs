//! The JSON of commands, and the log format that each requires.

use super::*;
use crate::types::batch::{Batch, Check};
use crate::types::entry::Payload;
use crate::types::numbers::LogTime;

#[test]
fn batch_round_trips_through_json() {
    let text = concat!(
        r#"{"time":"2013-07-11T20:31:12.156146039Z","commands":["#,
        r#"{"sync":{"cluster":"00000000000000c1"}},"#,
        r#"{"join":{"name":"node1","node":"0000000000000001","peerUrl":"http://h:1","clientUrl":"http://h:2"}},"#,
        r#"{"set":{"key":"/foo","value":"bar"}},"#,
        r#"{"set":{"key":"/foo","value":"\u0000\"","ttl":5}},"#,
        r#"{"testAndSet":{"key":"/foo","prevValue":"bar","value":"baz"}},"#,
        r#"{"delete":{"key":"/foo"}},"#,
        r#"{"deleteDir":{"key":"/foo"}},"#,
        r#"{"leave":{"name":"node1"}},"#,
        r#"{"sync":{"cluster":"00000000000000c1","format":2}},"#,
        r#"{"create":{"key":"/lock","value":"me","ttl":5}},"#,
        r#"{"testAndDelete":{"key":"/lock","prevValue":"me"}},"#,
        r#"{"restore":{"key":"/a","at":3,"base":9,"changes":[{"delete":"/a/b"},"#,
        r#"{"deleteDir":"/a/c"},{"set":{"key":"/a/d","value":"x","ttl":7}}]}},"#,
        r#"{"upgrade":{"format":2}},"#,
        r#"{"as":{"id":"x-1","hash":"00000000000000ff","since":41,"do":{"delete":{"key":"/foo"}}}},"#,
        r#"{"user":{"name":"alice","change":{"add":{"password":"$argon2id$x"}}}},"#,
        r#"{"user":{"name":"guest","change":{"add":{}}}},"#,
        r#"{"user":{"name":"alice","change":{"password":"*"}}},"#,
        r#"{"user":{"name":"alice","change":{"grant":"dev"}}},"#,
        r#"{"user":{"name":"alice","change":{"revoke":"dev"}}},"#,
        r#"{"user":{"name":"alice","change":"remove"}},"#,
        r#"{"role":{"name":"dev","change":"add"}},"#,
        r#"{"role":{"name":"dev","change":{"grant":{"right":"readWrite","ranges":["/a,/a%00","/a/,/a0"]}}}},"#,
        r#"{"role":{"name":"dev","change":{"revoke":["/a,"]}}},"#,
        r#"{"token":{"id":"00000000000000f1","change":{"add":{"of":{"user":"alice"},"secret":"9f86","ttl":5}}}},"#,
        r#"{"token":{"id":"00000000000000f1","change":{"add":{"of":"newcomer","secret":"9f86"}}}},"#,
        r#"{"token":{"id":"00000000000000f1","change":"remove"}},"#,
        r#"{"auth":{"enabled":true}},"#,
        r#"{"quota":{"prefix":"/a","bytes":1000}},{"quota":{"prefix":"/"}},"#,
        r#"{"by":{"user":"alice","do":{"delete":{"key":"/foo"}}}},"#,
        r#"{"by":{"user":"alice","do":{"leave":{"name":"node1"}}}},"#,
        r#"{"set":{"key":"/foo","value":""}},"#,
        r#"{"deleteTree":{"key":"/foo"}},"#,
        r#"{"refresh":{"key":"/foo","ttl":5}},"#,
        r#"{"refresh":{"key":"/foo","prevValue":"","ttl":5}},"#,
        r#"{"from":{"address":"10.0.0.7","do":{"delete":{"key":"/foo"}}}},"#,
        r#"{"from":{"address":"2001:db8::7","do":{"as":{"id":"x","hash":"00000000000000ff","#,
        r#""since":1,"do":{"deleteTree":{"key":"/foo"}}}}}},"#,
        r#"{"set":{"key":"foo//","value":"bar"}},"#,
        r#"{"txn":{}},{"compact":{"revision":7}},"#,
        r#"{"lease":{"id":"00000000000000e1","change":{"grant":30}}},"#,
        r#"{"lease":{"id":"00000000000000e1","change":"keepAlive"}},"#,
        r#"{"lease":{"id":"00000000000000e1","change":"revoke"}},"#,
        r#"{"extendLeases":{"from":"2013-07-11T20:31:12.156146039Z"}},"#,
        r#"{"txn":{"then":[{"put":{"key":"/a","value":"","lease":"00000000000000e1"}},"#,
        r#"{"put":{"key":"/b","value":"","lease":"keep"}}]}},"#,
        r#"{"txn":{"if":[{"range":"/a,/a%00","target":{"version":-1},"result":"notEqual"},"#,
        r#"{"range":",","target":{"value":"b"},"result":"less"}],"#,
        r#""then":[{"put":{"key":"a","value":""}},{"put":{"key":"/b"}},{"delete":"/b/,/b0"}],"#,
        r#""else":["read",{"readAt":5},{"txn":{"then":["read"]}}]}}],"#,
        r#""check":{"entry":7,"index":5,"event":4,"time":"2013-07-11T20:31:12.156146039Z","#,
        r#""digest":"0000000000000000000000000000000f"}}"#,
    );
    let batch: Batch = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&batch).unwrap(), text);
    let (payload, mut encoded) = (Payload::Batch(Arc::new(batch)), Vec::new());
    payload.encode(&mut encoded);
    assert_eq!(serde_json::from_slice::<Payload>(&encoded).unwrap(), payload);
    assert_eq!(String::from_utf8(encoded).unwrap(), format!(r#"{{"batch":{text}}}"#));
}

/// A size that is too low would produce messages that exceed the timeout of a connection.
#[test]
fn size_is_at_least_the_encoded_length() {
    let control = "\u{1}".repeat(10_000);
    for value in ["bar", "", "\"\\\"", "\n\t\u{0}\u{1f}", "\u{7f}\u{2028}é", &control] {
        let command = TestAndSet {
            key: KeyPath::clean("/foo").unwrap(),
            prev_value: value.into(),
            value: value.into(),
            ttl: None,
        };
        let batch = Batch::new(LogTime(1), vec![Command::TestAndSet(command)]);
        let written = serde_json::to_vec(&batch).unwrap().len();
        let size = batch.written_size();
        assert!(size + 64 >= written, "{value:?}: {size} of {written}");
        assert!(size <= 2 * written + 128, "{value:?}: {size} of {written}");
    }
}

#[test]
fn check_of_an_earlier_version_names_no_entry() {
    let text = concat!(
        r#"{"index":5,"event":4,"time":"2013-07-11T20:31:12.156146039Z","#,
        r#""digest":"0000000000000000000000000000000f"}"#,
    );
    let check: Check = serde_json::from_str(text).unwrap();
    assert_eq!(check.entry, None);
    assert_eq!(serde_json::to_string(&check).unwrap(), text);
}

/// The format that a command requires is part of the log format and must not change.
#[test]
fn each_command_requires_its_log_format() {
    for (text, format) in [
        (r#"{"sync":{"cluster":"00000000000000c1"}}"#, 1),
        (r#"{"sync":{"cluster":"00000000000000c1","format":2}}"#, 2),
        (r#"{"sync":{"cluster":"00000000000000c1","format":9}}"#, 2),
        (r#"{"set":{"key":"/a","value":"b","ttl":5}}"#, 1),
        (r#"{"testAndSet":{"key":"/a","prevValue":"b","value":"c"}}"#, 1),
        (r#"{"delete":{"key":"/a"}}"#, 1),
        (r#"{"deleteDir":{"key":"/a"}}"#, 2),
        (r#"{"leave":{"name":"node1"}}"#, 1),
        (r#"{"create":{"key":"/a","value":"b"}}"#, 2),
        (r#"{"testAndDelete":{"key":"/a","prevValue":"b"}}"#, 2),
        (r#"{"restore":{"key":"/a","at":3,"base":9,"changes":[]}}"#, 2),
        (r#"{"upgrade":{"format":9}}"#, 2),
        (r#"{"as":{"id":"x","hash":"1","since":0,"do":{"delete":{"key":"/a"}}}}"#, 3),
        (r#"{"user":{"name":"a","change":{"add":{}}}}"#, 4),
        (r#"{"role":{"name":"a","change":"add"}}"#, 4),
        (r#"{"restrictJoins":{"enabled":true}}"#, 10),
        (r#"{"openMetrics":{}}"#, 10),
        (r#"{"mirror":{"source":{"urls":"http://h:2379"}}}"#, 10),
        (r#"{"user":{"name":"a","change":{"password":"$2a$b"}}}"#, 4),
        (r#"{"user":{"name":"a","change":{"password":"$argon2id$a $2a$b"}}}"#, 10),
        (r#"{"user":{"name":"a","change":{"add":{"password":"$argon2id$a $2a$b"}}}}"#, 10),
        (r#"{"user":{"name":"a:b","change":"remove"}}"#, 10),
        (r#"{"user":{"name":"a","change":{"grant":"/app"}}}"#, 10),
        (r#"{"role":{"name":"/app","change":"add"}}"#, 10),
        (r#"{"token":{"id":"1","change":{"add":{"of":{"user":"a b"},"secret":"s"}}}}"#, 10),
        (r#"{"by":{"user":"a b","do":{"delete":{"key":"/a"}}}}"#, 10),
        (r#"{"by":{"user":"a","do":{"role":{"name":"/app","change":"add"}}}}"#, 10),
        (r#"{"member":{"node":"a4","change":{"advertise":{"peerUrls":[],"clientUrls":[]}}}}"#, 10),
        (r#"{"token":{"id":"1","change":"remove"}}"#, 4),
        (r#"{"auth":{"enabled":false}}"#, 4),
        (r#"{"by":{"user":"a","do":{"delete":{"key":"/a"}}}}"#, 4),
        (r#"{"quota":{"prefix":"/"}}"#, 5),
        (r#"{"by":{"user":"a","do":{"quota":{"prefix":"/"}}}}"#, 5),
        (r#"{"set":{"key":"/a","value":""}}"#, 6),
        (r#"{"create":{"key":"/a","value":""}}"#, 6),
        (r#"{"testAndSet":{"key":"/a","prevValue":"b","value":""}}"#, 6),
        (r#"{"testAndSet":{"key":"/a","prevValue":"","value":"b"}}"#, 6),
        (r#"{"testAndDelete":{"key":"/a","prevValue":""}}"#, 6),
        (
            r#"{"restore":{"key":"/","at":3,"base":9,"changes":[{"set":{"key":"/a","value":""}}]}}"#,
            6,
        ),
        (r#"{"by":{"user":"a","do":{"set":{"key":"/a","value":""}}}}"#, 6),
        (r#"{"deleteTree":{"key":"/a"}}"#, 6),
        (r#"{"refresh":{"key":"/a","ttl":5}}"#, 6),
        (r#"{"from":{"address":"::1","do":{"delete":{"key":"/a"}}}}"#, 6),
        (r#"{"txn":{}}"#, 7),
        (r#"{"compact":{"revision":1}}"#, 7),
        (r#"{"lease":{"id":"1","change":"revoke"}}"#, 7),
        (r#"{"extendLeases":{"from":"2013-07-11T20:31:12Z"}}"#, 7),
        (r#"{"shiftLeases":{"from":"2013-07-11T20:31:12Z","to":"2013-07-11T20:31:19Z"}}"#, 9),
        (
            r#"{"member":{"node":"a4","change":{"add":{"peerUrls":["http://h:1"],"role":"learner"}}}}"#,
            9,
        ),
        (r#"{"by":{"user":"a","do":{"member":{"node":"a4","change":"promote"}}}}"#, 9),
        (r#"{"from":{"address":"::1","do":{"txn":{}}}}"#, 7),
        (r#"{"set":{"key":"/foo/","value":"bar"}}"#, 7),
        (r#"{"delete":{"key":"foo"}}"#, 7),
        (r#"{"restore":{"key":"/","at":3,"base":9,"changes":[{"delete":"/a/"}]}}"#, 7),
    ] {
        let command: Command = serde_json::from_str(text).unwrap();
        assert_eq!(command.format(), LogFormat(format), "{text}");
    }
    let tick = Batch::new(LogTime(1), Vec::new());
    assert_eq!(tick.format(), LogFormat::FIRST);
}

#[test]
fn secrets_are_removed_from_nested_commands() {
    for (text, without) in [
        (
            r#"{"by":{"user":"root","do":{"user":{"name":"a","change":{"password":"x"}}}}}"#,
            Some(r#"{"by":{"user":"root","do":{"user":{"name":"a","change":{"password":"*"}}}}}"#),
        ),
        (
            r#"{"user":{"name":"a","change":{"add":{"password":"x"}}}}"#,
            Some(r#"{"user":{"name":"a","change":{"add":{"password":"*"}}}}"#),
        ),
        (r#"{"user":{"name":"a","change":{"add":{}}}}"#, None),
        (
            r#"{"token":{"id":"00000000000000f1","change":{"add":{"of":"newcomer","secret":"x"}}}}"#,
            Some(
                r#"{"token":{"id":"00000000000000f1","change":{"add":{"of":"newcomer","secret":"*"}}}}"#,
            ),
        ),
        (r#"{"set":{"key":"/a","value":"x"}}"#, None),
    ] {
        let command: Command = serde_json::from_str(text).unwrap();
        let found = command.without_secrets().map(|command| serde_json::to_string(&command));
        assert_eq!(found.transpose().unwrap().as_deref(), without, "{text}");
    }
}

#[test]
fn unknown_field_is_refused() {
    for text in [
        r#"{"set":{"key":"/foo","value":"bar","color":"red"}}"#,
        r#"{"delete":{"key":"/foo","recursive":true}}"#,
        r#"{"set":{"key":"","value":"bar"}}"#,
        r#"{"set":{"key":"/foo","value":"bar","ttl":0}}"#,
        r#"{"paint":{"key":"/foo"}}"#,
        r#"{"create":{"key":"/foo","value":"bar","prevExist":false}}"#,
        r#"{"restore":{"key":"/a","at":3,"base":9,"changes":[{"paint":"/a/b"}]}}"#,
        r#"{"upgrade":{"format":0}}"#,
        r#"{"upgrade":{}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"paint":{"key":"/a"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"delete":{"key":"/a"}},"by":"bob"}}"#,
        r#"{"as":{"id":"x y","hash":"1","since":0,"do":{"delete":{"key":"/a"}}}}"#,
        r#"{"as":{"id":"","hash":"1","since":0,"do":{"delete":{"key":"/a"}}}}"#,
        r#"{"as":{"id":"x","since":0,"do":{"delete":{"key":"/a"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","do":{"delete":{"key":"/a"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"leave":{"name":"node1"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"as":{"id":"y","hash":"1","since":0,"do":{"delete":{"key":"/a"}}}}}}"#,
        r#"{"user":{"name":"a\nb","change":{"add":{}}}}"#,
        r#"{"user":{"name":"a","change":{"add":{"password":"x","color":"red"}}}}"#,
        r#"{"user":{"name":"a","change":{"paint":"red"}}}"#,
        r#"{"role":{"name":"a","change":{"grant":{"right":"own","ranges":[]}}}}"#,
        r#"{"role":{"name":"a","change":{"revoke":["/b,/a"]}}}"#,
        r#"{"by":{"user":"a","do":{"by":{"user":"b","do":{"delete":{"key":"/a"}}}}}}"#,
        r#"{"by":{"user":"a","do":{"join":{"name":"n","node":"1","peerUrl":"p","clientUrl":"c"}}}}"#,
        r#"{"by":{"do":{"delete":{"key":"/a"}}}}"#,
        r#"{"refresh":{"key":"/a"}}"#,
        r#"{"refresh":{"key":"/a","ttl":5,"value":"b"}}"#,
        r#"{"from":{"address":"node1","do":{"delete":{"key":"/a"}}}}"#,
        r#"{"from":{"address":"::1","do":{"from":{"address":"::1","do":{"delete":{"key":"/a"}}}}}}"#,
        r#"{"from":{"address":"::1","do":{"by":{"user":"a","do":{"delete":{"key":"/a"}}}}}}"#,
        r#"{"from":{"address":"::1","do":{"upgrade":{"format":6}}}}"#,
        r#"{"by":{"user":"a","do":{"from":{"address":"::1","do":{"delete":{"key":"/a"}}}}}}"#,
        r#"{"txn":{"then":[{"put":{"key":"/a","value":"b","lease":"none"}}]}}"#,
        r#"{"lease":{"id":"1","change":{"grant":0}}}"#,
        r#"{"by":{"user":"a","do":{"shiftLeases":{"from":"2013-07-11T20:31:12Z","to":"2013-07-11T20:31:19Z"}}}}"#,
        r#"{"by":{"user":"a","do":{"extendLeases":{"from":"2013-07-11T20:31:12Z"}}}}"#,
        r#"{"txn":{"if":[{"range":"/a,/a%00","target":{"size":1},"result":"equal"}]}}"#,
        r#"{"txn":{"then":["paint"]}}"#,
        r#"{"compact":{}}"#,
        r#"{"mirror":{"paint":"red"}}"#,
        r#"{"mirror":{"closeGap":{"id":7,"revision":9,"color":"red"}}}"#,
        r#"{"by":{"user":"a","do":{"mirror":{"diverged":"why"}}}}"#,
        r#"{"from":{"address":"::1","do":{"mirror":{"diverged":"why"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"mirror":{"diverged":"why"}}}}"#,
        r#"{"as":{"id":"x","hash":"1","since":0,"do":{"txn":{}}}}"#,
    ] {
        assert!(serde_json::from_str::<Command>(text).is_err(), "{text}");
    }
}

#[test]
fn large_transaction_needs_format_10_unless_an_erasure_has_made_it_so() {
    use crate::types::{Erased, PutLease, TxnStep, Value};
    let format = |value: Value, count| {
        let put = TxnStep::put(KeyPath::clean("/a").unwrap(), Some(value), PutLease::None);
        Command::Txn(Txn::of(vec![put; count])).format().0
    };
    let zeros = Value::from("\0".repeat(3 << 19));
    assert_eq!([format(zeros.clone(), 1), format(zeros, 2)], [7, 10]);
    let erased = Value::from("v").erase(&Erased { index: Index(1), by: None, retention: false });
    assert_eq!([format("v".into(), 100_000), format(erased, 100_000)], [7, 9]);
}
