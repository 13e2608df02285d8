//! Parsers for the values of etcd's flags: switches, lists and URLs.

use std::fmt;
use std::path::PathBuf;

use crate::flags::values::parse_host_and_port;

/// Parses a switch, in the spellings of Go and of YAML.
pub(crate) fn parse_switch(text: &str) -> Result<bool, String> {
    match &*text.to_lowercase() {
        "true" | "t" | "1" | "yes" | "on" => Ok(true),
        "false" | "f" | "0" | "no" | "off" | "" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

/// Values that were separated by commas; at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct List<T>(pub(super) Vec<T>);

/// Returns a parser for a list. Spaces and empty items do not count.
pub(super) fn list<T>(
    parse: fn(&str) -> Result<T, String>,
) -> impl Fn(&str) -> Result<List<T>, String> + Clone {
    move |text| {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let all = items.map(parse).collect::<Result<Vec<_>, _>>()?;
        if all.is_empty() { Err("expected at least one value".to_owned()) } else { Ok(List(all)) }
    }
}

/// A URL with a host and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Url {
    /// An IPv6 address is in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) has_tls: bool,
}

impl Url {
    /// Parses a URL. Its port may be 0, and no host stands for all addresses.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let expected = || "expected URLs like http://10.0.0.1:2379 or https://db1:2379".to_owned();
        let (scheme, address) = text.split_once("://").ok_or_else(expected)?;
        let has_tls = match &*scheme.to_lowercase() {
            "http" => false,
            "https" => true,
            "unix" | "unixs" => {
                return Err("machines cannot connect through Unix sockets".to_owned());
            }
            _ => return Err(expected()),
        };
        let (host, port) = address.trim_end_matches('/').rsplit_once(':').ok_or_else(expected)?;
        let host = if host.is_empty() { "0.0.0.0" } else { host };
        parse_host_and_port(&format!("{host}:1"))?;
        Ok(Self { host: host.to_owned(), port: port.parse().map_err(|_| expected())?, has_tls })
    }

    /// Returns `host:port`.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.has_tls { "https" } else { "http" }, self.address())
    }
}

/// Where clients connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClientUrl {
    Port(Url),
    /// The file, and whether it has TLS.
    Socket(PathBuf, bool),
}

impl ClientUrl {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::socket(text).map_or_else(|| Url::parse(text).map(Self::Port), Ok)
    }

    /// Parses `unix:///run/etcd.sock`. As in etcd, `unix://localhost:1` is a file of that name.
    fn socket(text: &str) -> Option<Self> {
        let (scheme, path) = text.split_once("://").filter(|(_, path)| !path.is_empty())?;
        matches!(scheme, "unix" | "unixs").then(|| Self::Socket(path.into(), scheme == "unixs"))
    }
}

/// Parses `name=URL`.
pub(super) fn parse_member(text: &str) -> Result<(String, Url), String> {
    let expected = || "expected members like db1=https://10.0.0.1:2380".to_owned();
    let (name, url) = text.split_once('=').ok_or_else(expected)?;
    Ok((name.trim().to_owned(), Url::parse(url.trim())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_write_them() {
        let List(urls) = list(Url::parse)("HTTP://:0, https://[::1]:2379/,").unwrap();
        let urls: Vec<_> = urls.iter().map(Url::to_string).collect();
        assert_eq!(urls, ["http://0.0.0.0:0", "https://[::1]:2379"]);
        for text in [",", "a:1", "tcp://a:1", "http://a", "http://a:1/b", "http://a b:1"] {
            assert!(list(Url::parse)(text).is_err(), "{text}");
        }
    }
}
