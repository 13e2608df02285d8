//! The flags of etcd on a command line, as Go reads them: with one dash or two, a switch with or without
//! a value, an empty value for none, and the last of several.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::{Arg, Command};

use super::unmapped::{Unmapped, is_switch, is_unmapped};
use super::values::parse_switch;
use super::{current_name, is_of_etcd};

/// The flags with a value that both programs have.
const SHARED: [&str; 5] = ["cors", "data-dir", "log-format", "name", "watch-progress"];

/// The switches that both programs have.
const SHARED_SWITCHES: [&str; 4] = ["auto-tls", "help", "peer-auto-tls", "version"];

/// Rewrites the flags of etcd as `--name=value`, and takes those out that this program does not have.
pub(in crate::cli) fn normalize(
    command: &Command,
    line: Vec<OsString>,
    unmapped: &mut Unmapped,
) -> Vec<OsString> {
    let mut words = line.into_iter();
    let mut normal: Vec<_> = words.next().into_iter().collect();
    while let Some(word) = words.next() {
        let Some((written, value)) = split(&word) else {
            normal.push(word);
            continue;
        };
        let name = current_name(written.trim_start_matches('-'));
        let flag = command.get_arguments().find(|it| is_of_etcd(it) && it.get_long() == Some(name));
        // As in Go, the next word is the value whatever it looks like.
        let mut value_or = |is_switch: bool| {
            let implied = || if is_switch { Some("true".into()) } else { words.next() };
            value.map(OsStr::to_owned).or_else(implied)
        };
        if is_unmapped(name) {
            unmapped.take(name, written, &value_or(is_switch(name)).unwrap_or_default());
        } else if let Some(flag) = flag {
            let value = value_or(Arg::is_require_equals_set(flag));
            let start = format!("--{name}=");
            normal.retain(|earlier| !earlier.as_bytes().starts_with(start.as_bytes()));
            normal
                .extend(value.as_ref().is_none_or(|it| !it.is_empty()).then(|| join(name, value)));
        } else if SHARED_SWITCHES.contains(&name) {
            match value.map_or(Ok(true), |it| parse_switch(&it.to_string_lossy())) {
                Ok(is_on) => normal.extend(is_on.then(|| join(name, None))),
                Err(_) => normal.push(join(name, value.map(OsStr::to_owned))),
            }
        } else if SHARED.contains(&name) {
            normal.push(join(name, value.map(OsStr::to_owned)));
        } else {
            normal.push(word);
        }
    }
    normal
}

/// Splits a flag into its name, with the dashes, and its value.
fn split(word: &OsStr) -> Option<(&str, Option<&OsStr>)> {
    let mut parts = word.as_bytes().splitn(2, |byte| *byte == b'=');
    let name = str::from_utf8(parts.next()?).ok().filter(|name| name.starts_with('-'))?;
    Some((name, parts.next().map(OsStr::from_bytes)))
}

fn join(name: &str, value: Option<OsString>) -> OsString {
    let mut word = OsString::from(format!("--{name}"));
    word.extend(value.into_iter().flat_map(|value| ["=".into(), value]));
    word
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::super::EtcdArgs;
    use super::*;

    #[test]
    fn flags_are_read_as_in_go() {
        for (line, expected) in [
            ("-name one -data-dir=a=b -dmy-data -v", "--name one --data-dir=a=b -dmy-data -v"),
            ("-cert-file a --key-file=b --cert-file c", "--key-file=b --cert-file=c"),
            ("--client-cert-auth -cert-file= -v", "--client-cert-auth=true -v"),
            ("--auto-tls=false -peer-auto-tls=True", "--peer-auto-tls"),
            ("--enable-pprof --logger zap --experimental-initial-corrupt-check=true -v", "-v"),
            ("--experimental-watch-progress-notify-interval=5s", "--watch-progress=5s"),
            ("--experimental-name=a --cert-file", "--experimental-name=a --cert-file"),
        ] {
            let words = ["etcd"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
            let normal = normalize(
                &EtcdArgs::augment_args(Command::new("etcd")),
                words,
                &mut Unmapped::default(),
            );
            assert_eq!(normal[1..].join(" ".as_ref()), expected);
        }
    }
}
