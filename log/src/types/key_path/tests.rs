//! Tests of the normalization and the order of keys.

use proptest::prelude::*;

use super::*;

fn key(path: &str) -> KeyPath {
    KeyPath::clean(path).unwrap()
}

#[test]
fn clean_removes_dots_and_repeated_slashes() {
    for (path, clean) in [
        ("", "/"),
        ("/", "/"),
        ("//foo//bar/", "/foo/bar"),
        ("foo/./bar", "/foo/bar"),
        ("/foo/../bar", "/bar"),
        ("/../../foo", "/foo"),
        ("/föö/…", "/föö/…"),
    ] {
        assert_eq!(key(path).as_str(), clean);
    }
}

#[test]
fn key_beyond_the_bounds_is_refused() {
    assert!(KeyPath::clean(&"x".repeat(KeyPath::MAX_BYTES)).is_err());
    assert!(KeyPath::clean(&"x".repeat(KeyPath::MAX_BYTES - 1)).is_ok());
    assert!(KeyPath::clean(&"/x".repeat(KeyPath::MAX_PARTS + 1)).is_err());
    assert!(KeyPath::clean(&"/x".repeat(KeyPath::MAX_PARTS)).is_ok());
}

#[test]
fn children_of_a_directory_are_adjacent() {
    let mut keys =
        ["/a/x", "/b", "/a-b", "/a", "/a-b/x", "/a/x/1", "/a/y", "/a/w"].map(key).to_vec();
    keys.sort();
    let order: Vec<_> = keys.iter().map(KeyPath::as_str).collect();
    assert_eq!(order, ["/a", "/a-b", "/b", "/a/w", "/a/x", "/a/y", "/a-b/x", "/a/x/1"]);
    assert!(key("/a").before_children() < key("/a/w"));
    assert!(key("/a").before_children() > key("/b"));
    assert!(KeyPath::root().before_children() < key("/a"));
}

#[test]
fn covers_matches_whole_path_segments() {
    assert!(key("/foo").covers(&key("/foo")));
    assert!(key("/foo").covers(&key("/foo/x")));
    assert!(!key("/foo").covers(&key("/foobar")));
    assert!(key("/").covers(&key("/foo")));
}

#[test]
fn ancestors_lead_to_the_root() {
    let above: Vec<_> = key("/a/b/c").ancestors().map(str::to_owned).collect();
    assert_eq!(above, ["/a/b/c", "/a/b", "/a", "/"]);
    assert_eq!(KeyPath::root().ancestors().count(), 1);
}

#[test]
fn joined_parts_equal_the_key() {
    let all = key("/a/b-c/d");
    assert_eq!(all.parts().collect::<Vec<_>>(), ["a", "b-c", "d"]);
    assert_eq!(all.parts().fold(KeyPath::root(), |above, name| above.child(name)), all);
    assert_eq!(KeyPath::root().parts().count(), 0);
    assert_eq!(all.first_bytes(6), key("/a/b-c"));
}

#[test]
fn any_text_within_the_limits_is_a_key() {
    let read = |text: &str| KeyPath::try_from(SmolStr::from(text));
    for text in ["foo", "/foo/", "/foo//bar", "/./x", "//", "\0", "ä"] {
        let key = read(text).unwrap();
        assert!(key.as_str() == text && !key.is_clean(), "{text}");
    }
    assert!(read("/foo").unwrap().is_clean());
    assert_eq!(read("/foo"), Ok(key("/foo")));
    let (long, deep) = ("x".repeat(KeyPath::MAX_BYTES + 1), "/".repeat(KeyPath::MAX_PARTS + 1));
    for text in ["", &long, &deep] {
        assert!(read(text).is_err(), "{} bytes", text.len());
    }
}

#[test]
fn directories_of_unclean_keys_have_their_own_paths() {
    let read = |text: &str| KeyPath::try_from(SmolStr::from(text)).unwrap();
    for (path, parent, levels) in [
        ("/a/", "/a", &["", "a", ""][..]),
        ("/a//b", "/a/", &["", "a", "", "b"]),
        ("//b", "//", &["", "", "b"]),
        ("//", "/", &["", ""]),
        ("foo/b", "foo", &["foo", "b"]),
        ("/a/.", "/a", &["", "a", "."]),
    ] {
        let path = read(path);
        assert_eq!(path.parent(), Some(read(parent)), "{path}");
        assert!(path.levels().eq(levels.iter().copied()), "{path}");
    }
    assert_eq!(read("foo").parent(), None);
    assert!(KeyPath::top().is_parent_of(&read("foo")));
    assert_eq!(KeyPath::top().levels().count(), 0);
    assert_eq!(KeyPath::root().levels().collect::<Vec<_>>(), [""]);
}

/// Few characters, so that many keys lie below others.
fn texts() -> impl Strategy<Value = KeyPath> {
    "[/a.]{1,6}".prop_map(|text| KeyPath::try_from(SmolStr::from(text)).unwrap())
}

/// Returns the prefix of the children of a directory.
fn prefix(directory: &KeyPath) -> String {
    let text = directory.as_str();
    if text.bytes().all(|byte| byte == b'/') { text.to_owned() } else { format!("{text}/") }
}

proptest! {
    #[test]
    fn coverage_follows_from_the_text(above in texts(), key in texts()) {
        let starts = key.as_str().starts_with(&prefix(&above));
        prop_assert_eq!(above.covers(&key), above == key || starts);
        prop_assert_eq!(key.ancestors().any(|path| path == above.as_str()), above.covers(&key));
        prop_assert!(KeyPath::top().covers(&key));
        if above.is_parent_of(&key) {
            prop_assert!(above.covers(&key) && key.parent() == Some(above.clone()));
        }
    }

    #[test]
    fn parent_and_name_lead_back_to_the_key(key in texts()) {
        let parent = key.parent().unwrap_or_else(KeyPath::top);
        let name = if key.name() == "/" { "" } else { key.name() };
        prop_assert!(key.is_root() || parent.is_parent_of(&key));
        prop_assert_eq!(parent.child(name), key.clone());
        prop_assert_eq!(key.is_clean(), KeyPath::clean(key.as_str()) == Ok(key));
    }

    #[test]
    fn keys_of_a_directory_are_adjacent(mut keys in prop::collection::vec(texts(), 0..20)) {
        keys.sort();
        let parents: Vec<_> = keys.iter().map(KeyPath::parent).collect();
        let changes = parents.windows(2).filter(|pair| pair[0] != pair[1]).count();
        let distinct = parents.iter().collect::<std::collections::HashSet<_>>().len();
        prop_assert_eq!(changes, distinct.saturating_sub(1));
        for key in &keys {
            let above = key.parent().unwrap_or_else(KeyPath::top);
            prop_assert!(key.is_root() || above.before_children() <= *key);
        }
    }
}

#[test]
fn key_that_is_no_path_lies_in_the_longest_path_before_it() {
    let (deepest, longest) = ("/x".repeat(KeyPath::MAX_PARTS), "x".repeat(KeyPath::MAX_BYTES));
    let slashes = "/".repeat(KeyPath::MAX_PARTS);
    for (bytes, parent) in [
        (b"\xff/a".to_vec(), None),
        (b"/\xff".to_vec(), Some("/")),
        (b"/a/b\xff/c".to_vec(), Some("/a")),
        (format!("{deepest}/y/z").into_bytes(), Some(&*deepest)),
        (format!("{longest}/y/z").into_bytes(), Some(&*longest)),
        (format!("/{longest}/y").into_bytes(), Some("/")),
        (format!("{slashes}//y").into_bytes(), Some(&*slashes)),
    ] {
        let key = KeyPath::from_bytes(&bytes).unwrap();
        assert!(!key.is_path() && key.as_bytes() == bytes, "{key}");
        assert_eq!(key.parent().as_ref().map(KeyPath::as_str), parent, "{key}");
        assert_eq!(key.ancestors().nth(1), parent, "{key}");
        assert!(
            key.parent().is_none_or(|it| it.is_path() && it.is_parent_of(&key) && it.covers(&key))
        );
        assert!(!key.covers(&KeyPath::from_bytes(&[&bytes[..], b"/x"].concat()).unwrap()));

        let json = serde_json::to_string(&key).unwrap();
        assert!(json.starts_with(r#"{"escaped":"#), "{json}");
        assert_eq!(serde_json::from_str::<KeyPath>(&json).unwrap(), key);
        assert_eq!(
            rmp_serde::from_slice::<KeyPath>(&rmp_serde::to_vec(&key).unwrap()).unwrap(),
            key
        );
        assert_eq!(KeyPath::from_escaped(&key.to_string()), Some(key));
    }
}

#[test]
fn string_in_a_log_is_never_unescaped() {
    let key: KeyPath = serde_json::from_str(r#""/␛FF""#).unwrap();
    assert_eq!((key.as_bytes(), key.is_path()), ("/␛FF".as_bytes(), true));
}
