//! Parsers for the values of flags: sizes, times, addresses, names, keys and secrets.

use std::ffi::OsStr;
use std::fmt::Display;
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};
use etcd_base::util::point_in_time::span_of;
use etcd_log::KeyPath;

/// The maximum length of a host name (RFC 1035, section 2.3.4).
const HOST_BYTES: usize = 253;

/// Parses a secret. Unlike the parsers of clap, it does not print an invalid value, which may
/// contain most of the keys.
#[derive(Clone)]
pub(crate) struct SecretParser<T>(PhantomData<T>);

pub(crate) fn secret<T>() -> SecretParser<T> {
    SecretParser(PhantomData)
}

impl<T> TypedValueParser for SecretParser<T>
where
    T: FromStr<Err: Display> + Clone + Send + Sync + 'static,
{
    type Value = T;

    fn parse_ref(&self, _: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<T, clap::Error> {
        value.to_string_lossy().parse().map_err(|error| {
            let flag = flag.and_then(Arg::get_long).unwrap_or_default();
            let text = format!("invalid value for '--{flag}': {error}\n");
            clap::Error::raw(ErrorKind::ValueValidation, text)
        })
    }
}

pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let size = text.parse::<ByteSize>();
    size.map(|size| size.as_u64()).map_err(|_| "expected a size like 64MiB".to_owned())
}

/// Refuses 0, which could be taken for no limit.
pub(crate) fn parse_data_limit(text: &str) -> Result<u64, String> {
    let size = Some(parse_size(text)?).filter(|size| *size > 0);
    size.ok_or_else(|| "expected a size above 0, like 2GiB".to_owned())
}

pub(crate) fn parse_segment_size(text: &str) -> Result<u32, String> {
    let size = u32::try_from(parse_size(text)?).ok();
    let fits = |size: &u32| (1 << 10..=256 << 20).contains(size);
    size.filter(fits).ok_or_else(|| "expected a size from 1KiB to 256MiB".to_owned())
}

pub(crate) fn parse_election(text: &str) -> Result<(Duration, Duration), String> {
    let times = text.split_once('-').and_then(|(min, max)| {
        let millis = |text: &str| text.parse().ok().map(Duration::from_millis);
        Some((millis(min)?, millis(max)?))
    });
    let fits = |(min, max): &(Duration, Duration)| min < max && max.as_secs() < 3600;
    times.filter(fits).ok_or_else(|| "expected a range of milliseconds like 600-1200".to_owned())
}

pub(crate) fn parse_address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| "expected an IP address".to_owned())
}

pub(crate) fn parse_host_and_port(text: &str) -> Result<String, String> {
    let expected = || "expected a host and a port like 127.0.0.1:7001".to_owned();
    let (host, port) = text.rsplit_once(':').ok_or_else(expected)?;
    if host.is_empty() || !port.parse().is_ok_and(|port: u16| port > 0) {
        return Err(expected());
    }
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = address.map_or_else(|| is_name(host), |host| host.parse::<Ipv6Addr>().is_ok());
    is_host
        .then(|| text.to_owned())
        .ok_or_else(|| format!("{host:?} is not a host name or address"))
}

pub(crate) fn parse_host(text: &str) -> Result<String, String> {
    let name = (!text.is_empty() && is_name(text)).then(|| text.to_owned());
    name.ok_or_else(|| "expected a host name without a port".to_owned())
}

/// Parses a host name or an IP address, without brackets.
pub(crate) fn parse_own_host(text: &str) -> Result<String, String> {
    let is_host = text.parse::<IpAddr>().is_ok() || (!text.is_empty() && is_name(text));
    is_host.then(|| text.to_owned()).ok_or_else(|| "expected a host name or address".to_owned())
}

/// Returns whether a text is a valid host name. This includes IPv4 addresses.
fn is_name(host: &str) -> bool {
    let is_part_of_name = |byte| matches!(byte, b'.' | b'-' | b'_') || byte.is_ascii_alphanumeric();
    host.len() <= HOST_BYTES && host.bytes().all(is_part_of_name)
}

pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    let name = etcd_projections::machine_key(text).map(|_| text.to_owned());
    name.ok_or_else(|| "expected a name that can be one part of a key".to_owned())
}

/// Parses a time to live, in seconds.
pub(crate) fn parse_life(text: &str) -> Result<u64, String> {
    let seconds = span_of(text).map(|nanos| nanos / 1_000_000_000).filter(|seconds| *seconds > 0);
    seconds.ok_or_else(|| "expected a duration like 90s, 15m, 8h or 30d".to_owned())
}

/// Parses a time to live in seconds, which need no unit.
pub(crate) fn parse_ttl(text: &str) -> Result<u64, String> {
    let seconds = text.parse().ok().filter(|seconds| *seconds > 0);
    let seconds = seconds.or_else(|| parse_life(text).ok());
    seconds.ok_or_else(|| "expected seconds, or a duration like 90s, 15m, 8h or 30d".to_owned())
}

/// Parses a timeout, with milliseconds as the smallest unit.
pub(crate) fn parse_wait(text: &str) -> Result<Duration, String> {
    let wait = match text.strip_suffix("ms") {
        Some(millis) => millis.parse().ok().map(Duration::from_millis),
        None => span_of(text).map(Duration::from_nanos),
    };
    wait.ok_or_else(|| "expected a duration like 100ms or 2s".to_owned())
}

/// Parses a timeout in seconds, which need no unit, or with a unit.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let with_unit = is_number.then(|| format!("{text}s"));
    let timeout = parse_wait(with_unit.as_deref().unwrap_or(text));
    timeout.map_err(|_| "expected seconds, or a duration like 100ms, 2s or 1m".to_owned())
}

/// Adds the default client port to the address of a machine if it has none.
pub(crate) fn with_client_port(url: String) -> String {
    let address = url.split_once("://").map_or(url.as_str(), |(_, address)| address);
    let address = address.trim_end_matches('/');
    // An IPv6 address is in brackets.
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
    if address.is_empty() || has_port {
        return url;
    }
    format!("{}:4001", url.trim_end_matches('/'))
}

/// Parses an interval, which must not be zero.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_wait(text).ok().filter(|interval| !interval.is_zero());
    interval.ok_or_else(|| "expected a duration like 100ms or 10s".to_owned())
}

pub(crate) fn parse_limit(text: &str) -> Result<usize, String> {
    let limit = text.parse().ok().filter(|limit| *limit > 0);
    limit.ok_or_else(|| "expected a whole number, 1 or more".to_owned())
}

pub(crate) fn parse_key(text: &str) -> Result<KeyPath, String> {
    KeyPath::clean_escaped(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units_or_none() {
        for (text, size) in [("64MiB", 64 << 20), ("1000", 1000), ("2kB", 2000), ("0", 0)] {
            assert_eq!(parse_size(text), Ok(size), "{text}");
        }
        for text in ["", "much", "-1", "12XB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
        for text in ["1000", "1GiB"] {
            assert!(parse_segment_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        for (text, millis) in [("100ms", 100), ("2s", 2000), ("1m", 60_000), ("0ms", 0)] {
            assert_eq!(parse_wait(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "100", "-1ms", "1.5s", "ms"] {
            assert!(parse_wait(text).is_err(), "{text}");
        }
    }

    #[test]
    fn timeouts_are_seconds_without_a_unit() {
        for (text, millis) in [("5", 5000), ("5s", 5000), ("50ms", 50), ("0", 0)] {
            assert_eq!(parse_timeout(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert!(parse_timeout("soon").is_err());
    }

    #[test]
    fn client_port_has_a_default() {
        for (text, url) in [
            ("127.0.0.1", "127.0.0.1:4001"),
            ("https://node1/", "https://node1:4001"),
            ("[::1]", "[::1]:4001"),
            ("[::1]:5", "[::1]:5"),
            ("http://node1:5/", "http://node1:5/"),
            ("unix:/data/admin.sock", "unix:/data/admin.sock"),
            ("", ""),
        ] {
            assert_eq!(with_client_port(text.to_owned()), url);
        }
    }

    #[test]
    fn addresses_need_a_host_and_a_port() {
        for text in ["127.0.0.1:7001", "[::1]:7001", "node1.example:80"] {
            assert_eq!(parse_host_and_port(text).as_deref(), Ok(text));
        }
        for text in ["127.0.0.1", ":7001", "http://node1:7001", "node1:0", "node1:99999", ""] {
            assert!(parse_host_and_port(text).is_err(), "{text}");
        }
        let long = format!("{}:1", "n".repeat(254));
        for text in ["a&b:1", "a b:1", "a?b:1", "a@b:1", "a%b:1", "a/b:1", "::1:1", "[::1:1", &long]
        {
            let refused = parse_host_and_port(text).expect_err(text);
            assert!(refused.ends_with("is not a host name or address"), "{refused}");
        }
        for text in ["10.0.0.1", "0.0.0.0", "::"] {
            assert!(parse_address(text).is_ok(), "{text}");
        }
        for text in ["node1", "", "10.0.0.1:7001"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
        assert_eq!(parse_host("Node1.example").as_deref(), Ok("Node1.example"));
        for text in ["", "node1:4001", "a/b", "*"] {
            assert!(parse_host(text).is_err(), "{text}");
        }
    }
}
