//! Each format as it is shown and compared, Secrets, and values that are damaged or extreme.

#[path = "../../../tests/support/kubernetes_values.rs"]
mod kubernetes_values;

use std::fs;
use std::path::Path;
use std::process::Command;

use etcd_log::Value;

use super::tree::{Budget, Node};
use super::{Decoded, MAX_OUTPUT_BYTES, Secrets, Sign, difference, json, lines, yaml};
use crate::util::fuzz::fuzz;
use kubernetes_values::stored;

fn show(value: impl Into<Value>, secrets: Secrets) -> String {
    let lines = Decoded::new(&value.into(), secrets).lines(MAX_OUTPUT_BYTES);
    lines.into_iter().map(|line| line.text + "\n").collect()
}

fn summary(value: impl Into<Value>) -> String {
    Decoded::new(&value.into(), Secrets::Masked).to_string()
}

fn diff(old: impl Into<Value>, new: impl Into<Value>) -> Vec<String> {
    let values = [old.into(), new.into()];
    let [old, new] = values.each_ref().map(|value| Decoded::new(value, Secrets::Masked));
    let lines = difference(Some(&old), Some(&new), MAX_OUTPUT_BYTES);
    lines.iter().map(|line| format!("{} {}", line.sign, line.text)).collect()
}

/// Encodes a field of bytes, whose number is below 16.
fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2];
    prost::encode_length_delimiter(content.as_ref().len(), &mut encoded).unwrap();
    [&encoded, content.as_ref()].concat()
}

fn object(version: &str, kind: &str, fields: &[u8]) -> Value {
    let meta = [field(1, version), field(2, kind)].concat();
    Value::from_bytes(&[b"k8s\0".to_vec(), field(1, meta), field(2, fields)].concat())
}

/// Reads the printed YAML of an object, and compares it with the JSON of Kubernetes.
fn assert_shown_as(value: Value, expected: &serde_json::Value) {
    let text = show(value, Secrets::Shown);
    let tree = Budget::with(|budget| yaml::parse(&text, budget)).expect(&text);
    let lines =
        lines::Output::collect(MAX_OUTPUT_BYTES, |out| json::print(out, Sign::Context, &tree));
    let found: String = lines.into_iter().map(|line| line.text).collect();
    let is_equal = serde_json::from_str::<serde_json::Value>(&found).unwrap() == *expected;
    assert!(is_equal, "{}: {:#?}", summary(&*found), diff(expected.to_string(), &*found));
}

#[test]
fn pod_has_the_fields_that_the_api_server_returns() {
    let mut expected: serde_json::Value = serde_json::from_str(stored("pod.json")).unwrap();
    // It is the revision of the key, and not stored.
    expected["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    assert_shown_as(stored("pod").into(), &expected);
}

/// Kubernetes keeps an object of each kind with all fields set, in protobuf and in JSON.
#[test]
#[ignore = "slow_computing: needs Go and Python, and downloads k8s.io/api"]
fn table_is_current_and_decodes_each_kind_as_kubernetes_does() {
    let run = |program: &str, args: &[&str]| {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let output = Command::new(program).args(args).current_dir(root).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let table = include_str!("kubernetes/schema.txt");
    assert!(run("python3", &["ops/kubernetes_schema.py"]) == table, "run ops/kubernetes_schema.py");
    let version = table.split([' ', ':']).find(|word| word.starts_with("v0.")).unwrap();
    let samples = Path::new(run("go", &["env", "GOMODCACHE"]).trim())
        .join(format!("k8s.io/api@{version}/testdata/HEAD"));
    let mut count = 0;
    for line in table.lines().filter_map(|line| line.strip_prefix("apiVersion ")) {
        let (version, messages) = line.split_once(' ').unwrap();
        let (group, version) = version.split_once('/').unwrap_or(("core", version));
        for kind in messages.split(' ').filter_map(|name| name.rsplit('.').next()) {
            let [protobuf, json] = ["pb", "json"].map(|format| {
                fs::read(samples.join(format!("{group}.{version}.{kind}.{format}"))).expect(kind)
            });
            assert_shown_as(Value::from_bytes(&protobuf), &serde_json::from_slice(&json).unwrap());
            count += 1;
        }
    }
    assert!(count > 90, "{count}");
}

#[test]
fn unknown_kinds_and_fields_have_numbers() {
    let fields =
        [field(1, field(1, "web")), field(9, "hi"), field(9, [0xff]), vec![0x55, 1, 2, 0, 0]];
    let shown = |kind| show(object("v1", kind, &fields.concat()), Secrets::Masked);
    let rest = "\"9\":\n- hi\n- data:;base64,/w==\n\"10\": 0x201\n";
    assert_eq!(shown("Pod"), format!("apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\n{rest}"));
    assert_eq!(shown("New"), format!("apiVersion: v1\nkind: New\n\"1\":\n  \"1\": web\n{rest}"));
    let wrong_type = show(object("v1", "Pod", &[8, 7]), Secrets::Masked);
    assert_eq!(wrong_type, "apiVersion: v1\nkind: Pod\n\"1\": 7\n");
}

#[test]
fn formats_are_recognized() {
    for (value, expected) in [
        ("80", r#""80""#),
        ("{}", r#""{}""#),
        ("error: disk full\n", r#""error: disk full\n""#),
        ("data:;base64,AP8=", r#""data:;base64,AP8=""#),
        (r#"{"a":1,"a":2}"#, r#""{\"a\":1,\"a\":2}""#),
        (" [1]", "(JSON)"),
        (r#"{"apiVersion":"v1","kind":"A), by root"}"#, "(JSON)"),
        ("a: 1\nb: 2", "(YAML)"),
        ("a: &a [1]\nb: [*a, *a]", "(2 lines)"),
        ("[main]\nport = 80\n", "(2 lines)"),
        ("k8s\0\n", "(unreadable Kubernetes object, 5 bytes)"),
        (stored("pod"), "(Pod shop/web)"),
        (stored("pod.json"), "(Pod shop/web)"),
        (stored("encrypted"), "(encrypted with aescbc key key1, 151 bytes)"),
    ] {
        assert_eq!(summary(value), expected);
    }
    assert_eq!(summary(Value::from_bytes(&[0xff; 65])), "(binary, 65 bytes)");
}

#[test]
fn json_keeps_its_order_and_digits() {
    let shown = show(r#"{"z":[1.10,{}],"a":123456789012345678901}"#, Secrets::Masked);
    assert_eq!(
        shown,
        "{\n  \"z\": [\n    1.10,\n    {}\n  ],\n  \"a\": 123456789012345678901\n}\n"
    );
}

#[test]
fn structured_values_are_compared_by_field() {
    for (old, new, expected) in [
        (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"c":2,"b":"1"}}"#, &["- a.b: 1", r#"+ a.b: "1""#][..]),
        (r#"{"a.b":1}"#, r#"{"a":{"b":1}}"#, &[r#"- ["a.b"]: 1"#, "+ a:", "+   b: 1"]),
        ("[1,2,3]", "[0,1,2,4]", &["+ [0]: 0", "- [3]: 3", "+ [3]: 4"]),
        (
            r#"[{"id":"a"},{"id":"b"}]"#,
            r#"[{"id":"b","n":1}]"#,
            &["- [id=a]:", "-   id: a", "+ [id=b].n: 1"],
        ),
        (r#"{"a":"x\ny\n"}"#, r#"{"a":"x\nz\n"}"#, &["  a:", "    x", "-   y", "+   z"]),
        (r#"{"a":"[1,2]"}"#, r#"{"a":"[1]"}"#, &["- a[1]: 2"]),
        (r#"{"a":"[1]"}"#, r#"{"a":"[ 1]"}"#, &[r#"- a: "[1]""#, r#"+ a: "[ 1]""#]),
        ("[1]", "[ 1 ]", &["  (the same fields in another form)"]),
        ("a:\n  b: 1\nc: x", "c: x\na: {b: 2}", &["- a.b: 1", "+ a.b: 2"]),
        ("a: 1\n---\na: 2", "a: 1\n---\na: 3", &["- [1].a: 2", "+ [1].a: 3"]),
        ("# old\na: 1", "# new\na: 1", &["- # old", "+ # new", "  a: 1"]),
        ("metadata:\n  managedFields: 1", r#"{"metadata":{}}"#, &["- metadata.managedFields: 1"]),
    ] {
        assert_eq!(diff(old, new), expected, "{old}");
    }
}

#[test]
fn text_is_compared_by_line() {
    let changed = diff("a\nb\nc\nd\ne\nf\ng\n", "a\nb\nc\nD\ne\nf\ng\n");
    assert_eq!(changed, ["  @@ line 2", "  b", "  c", "- d", "+ D", "  e", "  f"]);
    assert_eq!(diff("a\nb", "a\nb\n"), ["  a", "  b", "+ "]);
    assert_eq!(diff("", "a"), ["+ a"]);
}

#[test]
fn secret_is_masked_in_every_form() {
    let json = r#"{"apiVersion":"v1","kind":"Secret","stringData":{"password":"hunter2"}}"#;
    let secrets: [Value; _] = [
        stored("secret").into(),
        json.into(),
        json[..json.len() - 1].into(),
        format!(r#"{{"kind":"List","items":[{json}]}}"#).into(),
        r#"{"apiVersion":"v1","kind":"SecretList","items":[{"data":{"a":"hunter2"}}]}"#.into(),
        "a: 1\n---\nkind: Secret\nstringData:\n  password: hunter2".into(),
        "kind: 'Secret'\nstringData: &data\n  password: hunter2".into(),
        object("v2", "Secret", &field(1, field(12, "hunter2"))),
    ];
    for secret in secrets {
        assert!(show(secret.clone(), Secrets::Shown).contains("hunter2"), "{secret}");
        let others = ["a\nb", "{}", "[1]", stored("secret-changed"), stored("encrypted")];
        let differences = others.map(|other| diff(secret.clone(), other).concat()).concat();
        let all = [show(secret.clone(), Secrets::Masked), summary(secret), differences].concat();
        assert!(
            all.contains("masked") && !all.contains("hunter") && !all.contains("aHVudGVy"),
            "{all}"
        );
    }
    let reference = "owner:\n  apiVersion: v1\n  kind: Secret # kept\n  name: db\n";
    assert_eq!(show(reference, Secrets::Masked), reference);
}

#[test]
fn deep_and_wide_values_are_shown_in_a_simpler_form() {
    assert_eq!(summary("[".repeat(64) + "\n" + &"]".repeat(64)), "(JSON)");
    assert_eq!(summary("[".repeat(10_000) + "\n" + &"]".repeat(10_000)), "(2 lines)");
    assert_eq!(summary("- ".repeat(10_000) + "a\n- b"), "(2 lines)");
    assert_eq!(summary(format!("[{}\n0]", "0,".repeat(200_000))), "(2 lines)");
    let deep = (0..2000).fold(vec![8, 1], |inner, _| field(1, inner));
    assert_eq!(show(object("v1", "New", &deep), Secrets::Masked).lines().count(), 2 + 64);
    assert!(summary(object("v1", "New", &[8, 1].repeat(200_001))).starts_with("(unreadable"));
}

#[test]
fn output_is_bounded_if_each_line_repeats_a_long_path() {
    let value = |item: &str| format!(r#"{{"{}":[{}0]}}"#, "a".repeat(100_000), item.repeat(200));
    let lines = diff(value("1,"), value("2,"));
    assert!(lines.concat().len() <= MAX_OUTPUT_BYTES);
    assert_eq!(lines.last().unwrap(), "  (the rest is too long to show)");
}

/// The search for the smallest difference would take ten billion steps.
#[test]
fn comparison_of_unrelated_texts_ends() {
    crate::util::timeout::begin();
    assert_eq!(diff("a\n".repeat(100_000), "b\n".repeat(100_000)).len(), 200_000);
}

#[test]
fn fuzzed_text_is_read_back_from_printed_yaml() {
    let words =
        ["\n", " ", "\t", ": ", " #", "- ", "\"", "\\", "\u{85}", "\u{e0001}", "---", "null"];
    fuzz(&["a b", "a\n b\n", "100m", "1e3", "inf"], &words, |bytes| {
        let text = String::from_utf8_lossy(bytes).into_owned();
        let name = text.chars().take(40).collect();
        let tree = Node::Map(vec![(name, Node::List(vec![Node::Text(text)]))]);
        let print = |out: &mut _| yaml::Printer(out, Sign::Context).print("", &tree);
        let lines = lines::Output::collect(MAX_OUTPUT_BYTES, print);
        let printed: String = lines.into_iter().map(|line| line.text + "\n").collect();
        assert_eq!(Budget::with(|budget| yaml::parse(&printed, budget)), Some(tree), "{printed}");
    });
}

#[test]
fn fuzzed_values_have_a_plain_summary_and_differ_visibly() {
    let texts = [
        stored("pod"),
        stored("secret"),
        r#"{"a":[1,{"id":"x\n"}]}"#,
        "a:\n- b: |\n    c\n- [1]\n",
    ];
    let valid = texts.map(Value::from);
    fuzz(&valid, &["\n", "{", "[", "- ", ": ", "? ", "&a ", "!", "%", "\u{1b}", "ä"], |bytes| {
        let value = Value::from_bytes(bytes);
        assert!(!summary(value.clone()).contains(char::is_control));
        assert_eq!(show(value.clone(), Secrets::Shown).is_empty(), bytes.is_empty());
        for other in &valid {
            assert_eq!(diff(other.clone(), value.clone()).is_empty(), *other == value);
        }
    });
}
