//! Reads a configuration file in YAML as programs in Go do: a key may be repeated, and `<<` merges maps.

use std::collections::HashMap;
use std::str::Chars;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;
use yaml_rust2::{ScanError, Yaml};

/// The keys of a map in lower case, with their values. A later one replaces an earlier one with the same key.
pub(crate) type Entries = Vec<(String, Value)>;

/// A value in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A scalar, or a list of them with commas. Null is empty.
    Text(String),
    /// A map, or a list with maps.
    Map(Entries),
}

/// A text that is no configuration. It may contain secrets, and is not shown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidYaml {
    #[error("line {0} is not valid YAML")]
    Syntax(usize),
    #[error("expected lines of the form name: value")]
    NoMap,
}

impl From<ScanError> for InvalidYaml {
    fn from(error: ScanError) -> Self {
        Self::Syntax(error.marker().line())
    }
}

impl Value {
    pub fn into_text(self) -> Option<String> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    fn into_entries(self) -> Result<Entries, InvalidYaml> {
        match self {
            Self::Map(entries) => Ok(entries),
            Self::Text(text) if text.is_empty() => Ok(Entries::new()),
            Self::Text(_) => Err(InvalidYaml::NoMap),
        }
    }
}

/// Returns the entries of the first document.
pub fn parse(text: &str) -> Result<Entries, InvalidYaml> {
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: HashMap::new() };
    reader.value()?.map_or(Ok(Entries::new()), Value::into_entries)
}

struct Reader<'t> {
    parser: Parser<Chars<'t>>,
    anchors: HashMap<usize, Value>,
}

impl Reader<'_> {
    /// Reads the next value; `None` at the end of a list, a map or the text.
    fn value(&mut self) -> Result<Option<Value>, InvalidYaml> {
        let (event, at) = self.parser.next_token()?;
        let (anchor, value) = match event {
            Event::StreamStart | Event::DocumentStart => return self.value(),
            Event::Scalar(text, TScalarStyle::Plain, anchor, None) => (anchor, plain(text)),
            Event::Scalar(text, _, anchor, _) => (anchor, Value::Text(text)),
            Event::SequenceStart(anchor, _) => (anchor, self.list()?),
            Event::MappingStart(anchor, _) => (anchor, self.map()?),
            Event::Alias(anchor) => {
                (0, self.anchors.get(&anchor).cloned().ok_or(InvalidYaml::Syntax(at.line()))?)
            }
            _ => return Ok(None),
        };
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(Some(value))
    }

    fn list(&mut self) -> Result<Value, InvalidYaml> {
        let (mut texts, mut maps) = (Vec::new(), Vec::new());
        while let Some(item) = self.value()? {
            match item {
                Value::Text(text) => texts.push(text),
                // Of merged maps, the first one wins.
                Value::Map(entries) => maps.insert(0, entries),
            }
        }
        Ok(if maps.is_empty() { Value::Text(texts.join(",")) } else { Value::Map(maps.concat()) })
    }

    fn map(&mut self) -> Result<Value, InvalidYaml> {
        let (mut merged, mut own) = (Entries::new(), Entries::new());
        while let Some(key) = self.value()? {
            match key.into_text().zip(self.value()?).ok_or(InvalidYaml::NoMap)? {
                (key, value) if key == "<<" => merged.extend(value.into_entries()?),
                (key, value) => own.push((key.to_lowercase(), value)),
            }
        }
        Ok(Value::Map([merged, own].concat()))
    }
}

fn plain(text: String) -> Value {
    Value::Text(match Yaml::from_str(&text) {
        Yaml::Null => String::new(),
        Yaml::Integer(number) => number.to_string(),
        Yaml::Boolean(is_so) => is_so.to_string(),
        _ => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        Value::Text(text.to_owned())
    }

    #[test]
    fn keys_are_repeated_and_merged() {
        let entries =
            parse("a: &x {b: 0x10, C: }\r\nb: [one, '2']\r\n<<: *x\r\nb: True\r\n").unwrap();
        let inner = vec![("b".to_owned(), text("16")), ("c".to_owned(), text(""))];
        let own = [("a", Value::Map(inner.clone())), ("b", text("one,2")), ("b", text("true"))];
        assert_eq!(entries, [inner, own.map(|(key, it)| (key.to_owned(), it)).into()].concat());
        assert_eq!(parse(r#"{"name": "one"}"#), Ok(vec![("name".to_owned(), text("one"))]));
        assert_eq!(parse("# nothing\n"), Ok(Entries::new()));
    }

    #[test]
    fn other_files_are_refused() {
        assert_eq!(parse("ETCD_NAME=one\n"), Err(InvalidYaml::NoMap));
        assert_eq!(parse("a: 1\nb: c: d\n"), Err(InvalidYaml::Syntax(2)));
        assert_eq!(parse("a: &x [*x]\n"), Err(InvalidYaml::Syntax(1)));
    }
}
