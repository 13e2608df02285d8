//! JSON of Consul and etcd, read as a stream.
//!
//! ```text
//! [{"key":"app/port","flags":0,"value":"ODA="}]                        consul kv export
//! [{"Key":"app/port","Flags":0,"Value":"ODA=","LockIndex":0, …}]       Consul's /v1/kv/?recurse
//! [{"action":"GET","key":"/app/port","value":"80", …}]                 a listing, as an array
//! {"header":{…},"kvs":[{"key":"YXBw","value":"ODA=","lease":7, …}]}    etcdctl get -w json
//! {"action":"get","node":{…}}                                          etcd 2, see `tree.rs`
//! ```
//!
//! Fields with empty values may be missing. The gateway of etcd 3 writes numbers as strings.

use std::fmt;
use std::io::{self, BufRead, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Utc};
use serde::Deserialize;
use serde::de::Deserializer as _;
use serde::de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::entry::{Content, Entry, Format, InputPosition, SkipReason};
use super::export::{Each, ReadError};
use super::listing::Listed;
use super::tree::Root;

/// The maximum length of a string. The longest that a cluster stores, in Base64, has 2 MiB.
const STRING_BYTES: usize = 32 << 20;

/// Passes each entry to `each`. Refuses other formats than `format`, if there is one.
pub(super) fn read(
    input: impl BufRead,
    format: Option<Format>,
    now: DateTime<Utc>,
    each: Each<'_>,
) -> Result<(), ReadError> {
    let input = ShortStrings::new(input, STRING_BYTES);
    let mut json = serde_json::Deserializer::from_reader(input);
    json.deserialize_any(Export { format, now, each })?;
    Ok(json.end()?)
}

/// The whole document.
struct Export<'e> {
    format: Option<Format>,
    now: DateTime<Utc>,
    each: Each<'e>,
}

impl Export<'_> {
    fn check<E: serde::de::Error>(&self, found: Format) -> Result<(), E> {
        match self.format {
            Some(format) if format != found => {
                Err(E::custom(format_args!("this is {found}, not {format}")))
            }
            _ => Ok(()),
        }
    }
}

/// The fields of the outermost object. A response of etcd 3 without keys has a header only.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Field {
    Header,
    Kvs,
    More,
    Count,
    Node,
    #[serde(other)]
    Other,
}

impl<'de> Visitor<'de> for Export<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an export of Consul or etcd")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if self.format != Some(Format::Etcd) {
            self.check(Format::Consul)?;
        }
        let mut at = 0;
        while let Some(element) = list.next_element::<Element>()? {
            let place = InputPosition::Json { root: ".", field: "", at: Box::new([at]) };
            let format = element.format(self.format).map_err(A::Error::custom)?;
            self.check(format)?;
            if let Some(entry) = element.into_entry(format, place).map_err(A::Error::custom)? {
                (self.each)(entry).map_err(A::Error::custom)?;
            }
            at += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (mut is_export, mut has_pairs, mut has_count) = (false, false, false);
        while let Some(field) = map.next_key()? {
            match field {
                Field::Header => drop(map.next_value::<IgnoredAny>()?),
                Field::Kvs => {
                    self.check(Format::Etcd3)?;
                    has_pairs = map.next_value_seed(Pairs(&mut *self.each))? > 0;
                }
                Field::Count => {
                    has_count = !is_zero(&map.next_value()?);
                    continue;
                }
                Field::More => {
                    if map.next_value()? {
                        let place =
                            InputPosition::Json { root: ".more", field: "", at: Box::default() };
                        let content = Err(SkipReason::Incomplete);
                        (self.each)(Entry {
                            format: Format::Etcd3,
                            place,
                            key: Vec::new(),
                            content,
                        })
                        .map_err(A::Error::custom)?;
                    }
                }
                Field::Node => {
                    self.check(Format::Etcd2)?;
                    map.next_value_seed(Root { now: self.now, each: &mut *self.each })?;
                }
                Field::Other => {
                    map.next_value::<IgnoredAny>()?;
                    continue;
                }
            }
            is_export = true;
        }
        if !is_export {
            return Err(A::Error::custom("neither Consul nor etcd exported this"));
        }
        if has_count && !has_pairs {
            return Err(A::Error::custom("this only counts keys; export without --count-only"));
        }
        Ok(())
    }
}

/// An element of the outermost array: a pair of Consul, or an object of a listing.
#[derive(Deserialize)]
struct Element {
    /// Only Consul writes this.
    #[serde(alias = "Flags")]
    flags: Option<IgnoredAny>,
    /// Consul has the same fields for the key and the value.
    #[serde(flatten)]
    listed: Listed,
}

impl Element {
    /// Returns the format. Without a field that only one of the two has, the value may be Base64 or
    /// not: `true` and `8080` are valid Base64, too.
    fn format(&self, given: Option<Format>) -> Result<Format, &'static str> {
        let Listed { action, key, value, error, .. } = &self.listed;
        let is_text = |bytes: Vec<u8>| {
            let is_binary = |it: char| it.is_control() && !it.is_whitespace();
            String::from_utf8(bytes).is_ok_and(|text| !text.contains(is_binary))
        };
        let is_of_consul = || {
            key.as_ref().is_none_or(|key| !key.starts_with('/'))
                && value.as_ref().is_none_or(|value| STANDARD.decode(value).is_ok_and(is_text))
        };
        match given {
            _ if action.is_some() || error.is_some() => Ok(Format::Etcd),
            _ if self.flags.is_some() => Ok(Format::Consul),
            Some(format) => Ok(format),
            None if is_of_consul() => Ok(Format::Consul),
            None => Err(
                "values may be text or Base64; use --format etcd for text, or --format consul for Base64",
            ),
        }
    }

    /// Returns the entry, as [`Listed::into_entry`].
    fn into_entry(self, format: Format, place: InputPosition) -> Result<Option<Entry>, String> {
        if format == Format::Etcd {
            return self.listed.into_entry(place);
        }
        let key = self.listed.key.ok_or("missing field `key`")?.into_bytes();
        let value = STANDARD.decode(self.listed.value.unwrap_or_default());
        let content = value.map(Content::lasting).map_err(|_| SkipReason::NotBase64);
        Ok(Some(Entry { format, place, key, content }))
    }
}

/// The array of pairs of etcd 3. Returns their number.
struct Pairs<'e>(Each<'e>);

impl<'de> DeserializeSeed<'de> for Pairs<'_> {
    type Value = usize;

    fn deserialize<D: serde::Deserializer<'de>>(self, json: D) -> Result<usize, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Pairs<'_> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of keys")
    }

    fn visit_unit<E>(self) -> Result<usize, E> {
        Ok(0)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<usize, A::Error> {
        let mut at = 0;
        while let Some(pair) = list.next_element::<Etcd3Pair>()? {
            let (key, content) = pair.decode();
            let place = InputPosition::Json { root: ".kvs", field: "", at: Box::new([at]) };
            let entry = Entry { format: Format::Etcd3, place, key, content };
            (self.0)(entry).map_err(A::Error::custom)?;
            at += 1;
        }
        Ok(at)
    }
}

/// A pair of etcd 3.
#[derive(Deserialize)]
struct Etcd3Pair {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
    /// The ID of the lease, as a number or a string; 0 or absent for none.
    #[serde(default)]
    lease: Value,
}

impl Etcd3Pair {
    fn decode(self) -> (Vec<u8>, Result<Content, SkipReason>) {
        let has_lease = !is_zero(&self.lease);
        let Ok(key) = STANDARD.decode(&self.key) else {
            return (self.key.into_bytes(), Err(SkipReason::NotBase64));
        };
        let value = STANDARD.decode(self.value).map_err(|_| SkipReason::NotBase64);
        (key, value.map(|value| Content { value, expires: None, has_lease }))
    }
}

/// Returns whether a number of etcd 3 is zero or missing.
fn is_zero(number: &Value) -> bool {
    number.is_null() || *number == 0 || *number == "0"
}

/// JSON whose strings have a limited length, since each is read into memory.
struct ShortStrings<R> {
    input: R,
    /// The maximum length, with the closing quote.
    max: usize,
    /// The length of the current string; `None` outside strings.
    length: Option<usize>,
    /// Whether the next character belongs to an escape sequence.
    is_escaped: bool,
}

impl<R> ShortStrings<R> {
    fn new(input: R, max: usize) -> Self {
        Self { input, max, length: None, is_escaped: false }
    }

    fn check(&mut self, byte: u8) -> io::Result<()> {
        let Some(length) = &mut self.length else {
            self.length = (byte == b'"').then_some(0);
            return Ok(());
        };
        *length += 1;
        if *length > self.max {
            let why = format!("a string has more than {} bytes", self.max);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = true,
            b'"' => self.length = None,
            _ => {}
        }
        Ok(())
    }
}

impl<R: Read> Read for ShortStrings<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        buffer[..read].iter().try_for_each(|byte| self.check(*byte))?;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::super::export::tests::shown;
    use super::*;

    /// As `consul kv export` of version 1.20 writes it.
    const CONSUL: &str = r#"[
	{
		"key": "app/",
		"flags": 0,
		"value": "",
		"namespace": "default",
		"partition": "default"
	},
	{
		"key": "app/bin",
		"flags": 42,
		"value": "AP8BYmlu"
	},
	{
		"key": "app/\u003cb\u003e",
		"flags": 0,
		"value": "?"
	}
]
"#;

    /// As `etcdctl get --prefix "" -w json --limit 5` of version 3.4 writes it.
    const ETCD3: &str = r#"{"header":{"cluster_id":15118495548433857066,"member_id":13668033151171901709,"revision":9,"raft_term":2},"kvs":[{"key":"L2FwcA==","create_revision":8,"mod_revision":8,"version":1},{"key":"L2FwcC9iaW4=","create_revision":5,"mod_revision":5,"version":1,"value":"AP8BYmlu"},{"key":"L3N2Yy93ZWI=","create_revision":7,"mod_revision":7,"version":1,"value":"MTAuMC4wLjE6ODA=","lease":4111120790525627402},{"key":"L8O8bsOv","create_revision":9,"mod_revision":9,"version":1,"value":"PCY+IsOp"},{"key":"Zm9v","create_revision":2,"mod_revision":2,"version":1,"value":"YmFy"}],"more":true,"count":8}
"#;

    #[test]
    fn consul_export_is_read() {
        let expected = r".[0] app/=
.[1] app/bin=\x00\xff\x01bin
.[2] app/<b>: not valid Base64
";
        assert_eq!(shown(CONSUL.as_bytes(), None).unwrap(), expected);
        let api = r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":null,"CreateIndex":7}]"#;
        assert_eq!(shown(api.as_bytes(), Some(Format::Consul)).unwrap(), ".[0] a=\n");
    }

    #[test]
    fn etcd_3_export_is_read() {
        let expected = r#".kvs[0] /app=
.kvs[1] /app/bin=\x00\xff\x01bin
.kvs[2] /svc/web=10.0.0.1:80 with a lease
.kvs[3] /\xc3\xbcn\xc3\xaf=<&>\"\xc3\xa9
.kvs[4] foo=bar
.more : the export is incomplete: export without --limit
"#;
        assert_eq!(shown(ETCD3.as_bytes(), None).unwrap(), expected);
    }

    #[test]
    fn array_without_a_known_field_needs_a_format() {
        let text = br#"[{"key":"a","value":"true"}]"#;
        assert!(shown(text, None).unwrap_err().starts_with("values may be text or Base64"));
        assert_eq!(shown(text, Some(Format::Etcd)).unwrap(), ".[0] a=true\n");
        assert_eq!(shown(text, Some(Format::Consul)).unwrap(), ".[0] a=\\xb6\\xbb\\x9e\n");
    }

    /// The gateway writes 64-bit numbers as strings.
    #[test]
    fn response_of_the_gateway_is_read() {
        let text = r#"{"header":{"revision":"9"},"kvs":[
            {"key":"L2E=","version":"1","value":"MQ==","lease":"7"},
            {"key":"L2I=","version":"1","value":"Mg==","lease":"0"}],"count":"2"}"#;
        let expected = ".kvs[0] /a=1 with a lease\n.kvs[1] /b=2\n";
        assert_eq!(shown(text.as_bytes(), None).unwrap(), expected);
    }

    #[test]
    fn length_of_strings_is_limited() {
        let read = |text: &str| {
            let read = ShortStrings::new(text.as_bytes(), 5).read_to_end(&mut Vec::new());
            read.map_err(|error| error.to_string())
        };
        let text = r#"["1234", 56789, "1\\", "\"4", "1234"]"#;
        assert_eq!(read(text), Ok(text.len()));
        for text in [r#"["12345"]"#, r#"["\"345"]"#] {
            assert_eq!(read(text), Err("a string has more than 5 bytes".to_owned()), "{text}");
        }
    }
}
