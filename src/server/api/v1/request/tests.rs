//! Tests of the fields and keys of requests.

use etcd_base::util::fuzz::fuzz;
use etcd_log::KeyPath;

use super::*;

/// Every field is parsed or refused without a panic, and parsed keys are already normalized.
#[test]
fn fuzzed_forms_and_keys_are_read_or_refused() {
    let forms = NAMES.map(|name| format!("{name}=1&{name}=false&value=%41+b"));
    let words = [
        "&",
        "=",
        "%",
        "%00",
        "%ff",
        "%2F",
        "+",
        "-10m",
        "2026-11-30T00:00:00Z",
        "e9",
        ".5",
        "true",
        "rest",
        "set,expire",
        "/",
        "..",
        "\u{202e}",
    ];
    fuzz(&forms, &words, |bytes| {
        let mut fields = Fields::default();
        fields.add(bytes);
        let _value = (fields.text("value"), fields.prev_value("Required"), fields.ttl());
        let _flags = (fields.creates(), fields.flag("stream"), fields.flag("dir"));
        let _cursor = (fields.index(), fields.after(), fields.freshness(), fields.if_index());
        let _part = (
            fields.exact_or(KeyPath::root()),
            fields.limit(),
            fields.start(true),
            fields.actions(),
            fields.ttl_policy(),
        );
        let ignored = fields.ignored(|_| false, true).expect("it names the body");
        assert!(ignored.to_str().is_ok_and(|text| text.len() < 2000), "{ignored:?}");
        let _moments = ["at", "from", "to"].map(|field| fields.point_in_time(field));
        if let Ok(Some(timeout)) = fields.timeout() {
            assert!(timeout <= Duration::from_secs_f64(MAX_TIMEOUT));
        }
        if let Ok(key) = key(&String::from_utf8_lossy(bytes)) {
            assert_eq!(KeyPath::clean_escaped(&key.escaped()).as_ref(), Ok(&key));
            assert!(key.as_str().len() <= KeyPath::MAX_BYTES);
        }
    });
}

fn refused<T>(text: &'static str) -> Result<T, Problem> {
    Err(Problem::invalid(text))
}

fn fields(text: &str) -> Fields {
    let mut fields = Fields::default();
    fields.add(text.as_bytes());
    fields
}

#[test]
fn form_is_decoded() {
    let fields = fields("value=Hello+w%C3%B6rld%21&other=x&&=&ttl=5&value=second");
    assert_eq!(fields.text("value"), Ok(Some(Arc::from("Hello wörld!"))));
    assert_eq!(fields.prev_value("Required"), Ok(None));
    assert_eq!(fields.ttl(), Ok(Ttl::new(5)));
}

#[test]
fn malformed_numbers_are_refused() {
    let ttl = refused("set: ttl must be a whole number of seconds, 1 or more");
    for text in ["ttl=0", "ttl=1.5", "ttl=-1", "ttl=%2B5", "ttl=abc", "ttl=99999999999999999999"] {
        assert_eq!(fields(text).ttl(), ttl, "{text}");
    }
    let index = refused("Watch From Index: Valid Index Required");
    for text in ["index=x", "index=-1", "index=+"] {
        assert_eq!(fields(text).index(), index, "{text}");
    }
    assert_eq!(fields("prevValue=").prev_value("Required"), refused("Required"));
    let timeout = refused("timeout must be a number of seconds");
    for text in ["timeout=x", "timeout=-1", "timeout=NaN", "timeout="] {
        assert_eq!(fields(text).timeout(), timeout, "{text}");
    }
    let flag = refused("stream must be true or false");
    assert_eq!(fields("stream=maybe").flag("stream"), flag);
}

#[test]
fn actions_are_a_list_of_names() {
    let set_and_expire = Actions { delete: false, ..Actions::ALL };
    assert_eq!(fields("action=set,expire").actions(), Ok(set_and_expire));
    assert_eq!(fields("action=set%2Cexpire").actions(), Ok(set_and_expire));
    assert_eq!(fields("").actions(), Ok(Actions::ALL));
    for (text, name) in
        [("paint", "paint"), ("set,paint", "paint"), ("Paint", "Paint"), ("set,", ""), ("", "")]
    {
        let bad = Err(Problem::unknown("action: unknown action", name));
        assert_eq!(fields(&format!("action={text}")).actions(), bad, "{text}");
    }
}

#[test]
fn listing_part_has_limit_and_start() {
    assert_eq!(fields("limit=5").limit(), Ok(Some(5)));
    let lines = refused("limit must be a whole number, 1 or more");
    for text in ["limit=0", "limit=x", "limit=-1", "limit=", "limit=1.5"] {
        assert_eq!(fields(text).limit(), lines, "{text}");
    }
    let start = |text| fields(text).start(true);
    assert_eq!(start("start=a%20b/c"), Ok("a b/c".to_owned()));
    assert_eq!(start("start="), Ok(String::new()));
    assert_eq!(start("start=.."), refused("start must be a key below the directory"));
}

#[test]
fn empty_fields_mean_none_as_in_first_etcd() {
    assert_eq!(fields("ttl=").ttl(), Ok(None));
    for text in ["index=", "index=0", "index=00", ""] {
        assert_eq!(fields(text).index(), Ok(None), "{text}");
    }
    assert_eq!(fields("index=1").index(), Ok(Some(Index(1))));
}

#[test]
fn first_unknown_field_is_reported() {
    let refused = |text: &str| fields(text).allow_only(&["value", "ttl"]);
    assert_eq!(refused("value=a&ttl=5&&"), Ok(()));
    for (text, name) in [
        ("value=a&TTL=5&other=x", "TTL"),
        ("value=a&b", "b"),
        ("ttl=5&=x", ""),
        ("value=a&prevExist=false", "prevExist"),
        ("value=a&index=3", "index"),
        ("value=a&%FF", "\u{fffd}"),
    ] {
        assert_eq!(refused(text), Err(Problem::unknown("unknown field", name)), "{text}");
    }
}

#[test]
fn field_may_occur_once_in_body_and_once_in_query() {
    let checked = |body: &str, query: &str| {
        let mut fields = fields(body);
        fields.add(query.as_bytes());
        (fields.text("value").unwrap(), fields.allow_only(&["value", "ttl"]))
    };
    assert_eq!(checked("value=a", "value=b&ttl=5"), (Some(Arc::from("a")), Ok(())));
    for (body, query, name) in [
        ("value=a&value=a", "", "value"),
        ("value=a&ttl=5", "ttl=5&ttl=6", "ttl"),
        ("value=http://h/?a=1&ttl=5&TTL=7&ttl=6", "", "ttl"),
        ("", "value=a&v%61lue=b", "value"),
    ] {
        let refused = checked(body, query).1;
        let text = "write & in a value as %26 (curl --data-urlencode)";
        let repeated = Problem::invalid(format!("repeated field: {name}; {text}"));
        assert_eq!(refused, Err(repeated), "{body} {query}");
    }
}

#[test]
fn value_that_is_not_utf8_is_refused() {
    assert_eq!(fields("value=%FF").text("value"), refused("value must be UTF-8"));
    assert_eq!(key("/%FF"), refused("key must be UTF-8"));
}

#[test]
fn key_is_decoded_and_cleaned() {
    assert_eq!(key("/a%20b//c/").unwrap().as_str(), "/a b/c");
    assert_eq!(key("").unwrap().as_str(), "/");
    assert_eq!(key(&"/x".repeat(4096)), refused("key must have at most 4096 bytes and 128 parts"));
}
