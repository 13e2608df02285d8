//! The YAML file of etcd, as names of flags with their values.

use yaml_rust2::{Yaml, YamlLoader};

/// The other settings for the security of a port.
const OF_A_PORT: [&str; 9] = [
    "auto-tls",
    "ca-file",
    "cert-file",
    "client-cert-auth",
    "client-cert-file",
    "client-key-file",
    "key-file",
    "skip-client-san-verification",
    "trusted-ca-file",
];

/// A file that is not etcd's configuration. Its text may be a secret, and is not shown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::cli) enum InvalidYaml {
    #[error("line {0} is not valid YAML")]
    Syntax(usize),
    #[error("expected lines of the form name: value")]
    NoMap,
    #[error("{0}: expected a text, a number, true or false, or a list")]
    Value(String),
    #[error("unknown setting {0} for the security of a port")]
    Security(String),
}

/// Returns the settings that have a value.
pub(in crate::cli) fn parse_yaml(text: &str) -> Result<Vec<(String, String)>, InvalidYaml> {
    let documents = YamlLoader::load_from_str(text);
    let documents = documents.map_err(|error| InvalidYaml::Syntax(error.marker().line()))?;
    let mut settings = Vec::new();
    for (name, value) in entries(documents.first().unwrap_or(&Yaml::Null))? {
        let named = match &*name {
            "client-transport-security" => nested(value, "", "client-")?,
            "peer-transport-security" => nested(value, "peer-", "peer-")?,
            "discovery-config" => {
                let used = entries(value)?.into_iter().filter(|(name, _)| name == "token");
                used.map(|(_, token)| ("discovery-token".to_owned(), token)).collect()
            }
            _ => vec![(name, value)],
        };
        for (name, value) in named {
            let Some(text) = text_of(&name, value) else { return Err(InvalidYaml::Value(name)) };
            settings.extend((!text.is_empty()).then_some((name, text)));
        }
    }
    Ok(settings)
}

/// Returns the entries of a map. As in etcd, the case of their names does not matter.
fn entries(map: &Yaml) -> Result<Vec<(String, &Yaml)>, InvalidYaml> {
    let entries = match map {
        Yaml::Hash(map) => {
            map.iter().map(|(name, it)| Some((name.as_str()?.to_lowercase(), it))).collect()
        }
        Yaml::Null => Some(Vec::new()),
        _ => None,
    };
    entries.ok_or(InvalidYaml::NoMap)
}

/// Returns the TLS settings of a port under the names of their flags.
fn nested<'y>(
    map: &'y Yaml,
    prefix: &str,
    of_names: &str,
) -> Result<Vec<(String, &'y Yaml)>, InvalidYaml> {
    let flag = |(name, value): (String, _)| match &*name {
        "allowed-cn" | "allowed-hostname" => Ok((format!("{of_names}cert-{name}"), value)),
        known if OF_A_PORT.contains(&known) => Ok((format!("{prefix}{name}"), value)),
        _ => Err(InvalidYaml::Security(name)),
    };
    entries(map)?.into_iter().map(flag).collect()
}

/// Converts a value to the text that a flag would have; `None` for types that no flag accepts.
fn text_of(name: &str, value: &Yaml) -> Option<String> {
    Some(match value {
        Yaml::Null => String::new(),
        Yaml::String(text) | Yaml::Real(text) => text.clone(),
        // In the file, this duration is a number of nanoseconds, and 0 is the default.
        Yaml::Integer(nanos) if name.ends_with("watch-progress-notify-interval") => {
            if *nanos == 0 {
                String::new()
            } else {
                format!("{}ms", nanos / 1_000_000)
            }
        }
        Yaml::Integer(number) => number.to_string(),
        Yaml::Boolean(is_so) => is_so.to_string(),
        Yaml::Array(all) => {
            all.iter().map(|it| text_of(name, it)).collect::<Option<Vec<_>>>()?.join(",")
        }
        Yaml::Hash(_) | Yaml::Alias(_) | Yaml::BadValue => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(text: &str) -> Result<String, InvalidYaml> {
        let flags = parse_yaml(text)?.into_iter().map(|(name, value)| format!("{name}={value}"));
        Ok(flags.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn nested_settings_get_the_names_of_their_flags() {
        let text = "\
            name: 7\r\nwal-dir:\r\nwatch-progress-notify-interval: 5000000000\r\n\
            client-transport-security:\r\n  Cert-File: a.crt\r\n  auto-tls: false\r\n\
            peer-transport-security:\r\n  key-file: 'b.key'\r\n  allowed-cn: [one, two]\r\n";
        let expected = "name=7 watch-progress-notify-interval=5000ms cert-file=a.crt auto-tls=false \
            peer-key-file=b.key peer-cert-allowed-cn=one,two";
        assert_eq!(flags(text).as_deref(), Ok(expected));
        assert_eq!(flags(r#"{"name": "one"}"#).as_deref(), Ok("name=one"));
        assert_eq!(flags("# nothing\n").as_deref(), Ok(""));
    }

    #[test]
    fn other_files_are_refused() {
        assert_eq!(flags("ETCD_NAME=one\n"), Err(InvalidYaml::NoMap));
        let misspelled = flags("peer-transport-security:\n  allowd-cn: a\n");
        assert_eq!(misspelled, Err(InvalidYaml::Security("allowd-cn".to_owned())));
        assert_eq!(flags("a: 1\nb: c: d\n"), Err(InvalidYaml::Syntax(2)));
        assert_eq!(flags("name:\n  a: 1\n"), Err(InvalidYaml::Value("name".to_owned())));
    }
}
