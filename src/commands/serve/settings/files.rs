//! The settings in this program's TOML file, and in the YAML file of etcd. No error shows a value, which may be a secret.

use std::fs;
use std::path::Path;

use etcd_base::util::text_file;
use etcd_base::util::yaml_file::{self, Value};

use super::{Setting, SettingError, SettingSource};

/// The settings for the security of a port that are named like their flags.
const OF_A_PORT: &str = "auto-tls ca-file cert-file client-cert-auth client-cert-file client-key-file key-file \
    skip-client-san-verification trusted-ca-file";

pub(super) fn read_toml(path: &Path) -> Result<Vec<Setting>, SettingError> {
    let (text, path) = (read(path)?, path.display());
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = 1 + before.matches('\n').count();
        SettingError(format!("{path}: line {line} is not valid TOML: {}", error.message()))
    })?;
    let setting = |(name, value): (String, _)| Setting {
        value: toml_text(&value).map(Into::into),
        ..Setting::new(SettingSource::Toml, &name, "", &format!("{path}: {name}"))
    };
    Ok(table.into_iter().map(setting).collect())
}

/// Converts a value to the text that a flag would have; `None` for types that no flag accepts.
fn toml_text(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(is_so) => Some(is_so.to_string()),
        toml::Value::Array(all) => {
            Some(all.iter().map(toml_text).collect::<Option<Vec<_>>>()?.join(","))
        }
        toml::Value::Float(_) | toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

pub(super) fn read_yaml(path: &Path) -> Result<Vec<Setting>, SettingError> {
    let invalid = |why| SettingError(format!("{}: {why}", path.display()));
    let entries = yaml_file::parse(&read(path)?).map_err(|error| invalid(error.to_string()))?;
    let mut named = Vec::new();
    for (at, (name, value)) in entries.iter().enumerate() {
        match value {
            Value::Map(section)
                if name.ends_with("-transport-security") || name == "discovery-config" =>
            {
                // A later section replaces an earlier one as a whole.
                named.push((name.clone(), Value::Text(String::new())));
                let is_last = entries[at + 1..].iter().all(|(later, _)| later != name);
                // Discovery needs a token, and nothing else of it matters.
                let counts =
                    |inner: &str| is_last && (name != "discovery-config" || inner == "token");
                for (inner, value) in section.iter().filter(|(inner, _)| counts(inner)) {
                    named.push((flag_name(name, inner).map_err(invalid)?, value.clone()));
                }
            }
            // In the file, this duration is a number of nanoseconds.
            Value::Text(nanos)
                if name.ends_with("-notify-interval") && nanos.parse::<f64>().is_ok() =>
            {
                named.push((
                    name.clone(),
                    Value::Text(format!("{}ns", nanos.parse().unwrap_or(0.0))),
                ));
            }
            _ => named.push((name.clone(), value.clone())),
        }
    }
    let setting = |(name, value): (String, Value)| Setting {
        value: value.into_text().map(Into::into),
        ..Setting::new(SettingSource::Yaml, &name, "", &format!("{name} in {}", path.display()))
    };
    Ok(named.into_iter().map(setting).collect())
}

/// Returns the flag for a setting in a section. A misspelt one must not leave a port unprotected.
fn flag_name(section: &str, name: &str) -> Result<String, String> {
    let is_known = OF_A_PORT.split(' ').any(|it| it == name);
    match (section.trim_end_matches("-transport-security"), name) {
        ("discovery-config", _) => Ok(format!("discovery-{name}")),
        (port @ ("client" | "peer"), "allowed-cn" | "allowed-hostname") => {
            Ok(format!("{port}-cert-{name}"))
        }
        ("client", _) if is_known => Ok(name.to_owned()),
        ("peer", _) if is_known => Ok(format!("peer-{name}")),
        _ => Err(format!("unknown setting {name} in {section}; correct or remove it")),
    }
}

fn read(path: &Path) -> Result<String, SettingError> {
    let text = fs::read(path).and_then(text_file::text);
    text.map_err(|error| SettingError(format!("cannot read {}: {error}", path.display())))
}
