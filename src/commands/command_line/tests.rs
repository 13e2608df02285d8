//! The command line as a whole, and how the settings of all sources become one.

use std::ffi::{OsStr, OsString};

use clap::{CommandFactory as _, Parser as _, Subcommand as _};
use itertools::Itertools as _;

use super::Cli;
use crate::flags::environment;
use crate::keys::args::KeyCommand;
use crate::serve::settings::{MergedSettings, merge};

/// Returns the merged line, and then the errors. `FILE` stands for the path of a file with a text.
fn merged(line: &str, variables: &str, file: &str) -> String {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&path, file).unwrap();
    let expand = |word: &str| OsString::from(word.replace("FILE", path.to_str().unwrap()));
    let variables = variables.split(' ').filter_map(|it| it.split_once('='));
    let variables = environment::read(variables.map(|(name, it)| (name.into(), expand(it))));
    let line: Vec<_> = ["etcd"].into_iter().chain(line.split_whitespace()).map(expand).collect();
    let MergedSettings { line, errors, .. } = merge(&Cli::command(), &line, variables);
    let words = line[1..].iter().map(|it| it.to_string_lossy().into_owned());
    words
        .chain(errors.iter().map(|it| format!("! {it}")))
        .join(" ")
        .replace(path.to_str().unwrap(), "FILE")
}

#[test]
fn flags_of_etcd_are_read_as_in_go() {
    for (line, expected) in [
        ("-name one -data-dir=a=b -dmy-data -v", "-dmy-data -v --name=one --data-dir=a=b"),
        (
            "-cert-file a --key-file=b --cert-file c --name a --name b",
            "--key-file=b --cert-file=c --name=b",
        ),
        ("--client-cert-auth -cert-file a -cert-file=", "--client-cert-auth=true"),
        ("--auto-tls=false -peer-auto-tls=True -version -help=0", "--peer-auto-tls --version"),
        (
            "--enable-pprof --logger zap --experimental-initial-corrupt-check=true -proxy=off -v",
            "-v",
        ),
        (
            "--experimental-watch-progress-notify-interval=1.5s --max-txn-ops 0x100",
            "--watch-progress=1500ms --max-txn-ops=256",
        ),
        (
            "--experimental-name=a -m 1 -m 2 --data-dir -v --cert-file",
            "--experimental-name=a -m 1 -m 2 --data-dir -v --cert-file",
        ),
    ] {
        assert_eq!(merged(line, "", ""), expected);
    }
}

#[test]
fn flag_overrides_environment_and_environment_overrides_toml() {
    let file =
        "\u{feff}client-port = 1\r\npeer-port = 2\r\nverbose = true\r\njoin = [\"a:1\", \"b:2\"]";
    let variables =
        "ETCD_CLIENT_PORT=8 ETCD_PEER_PORT=7 ETCD_NAME=/web/etcd ETCD_ROOT_PASSWORD=secret";
    let expected = "-vc 9 --config FILE --peer-port=7 --root-password --join=a:1,b:2";
    assert_eq!(merged("-vc 9 --config FILE", variables, file), expected);
    let expected = "--config=FILE --client-port=1 --join=a:1,b:2 --peer-port=2";
    assert_eq!(merged("", "ETCD_CONFIG=FILE ETCD_VERBOSE=0", file), expected);
}

#[test]
fn nested_settings_of_yaml_get_the_names_of_their_flags() {
    let file = "name: 6\nname: 7\nwal-dir:\nwatch-progress-notify-interval: 5e+09\nsocket-options: {reuse-port: true}\n\
        peer-transport-security: {cert-file: replaced}\nclient-transport-security: {Cert-File: a, auto-tls: false}\n\
        peer-transport-security: {key-file: b, allowed-cn: [one, two]}\nquota-backend-bytes: 2.147483648e+09";
    let expected = "--config-file=FILE --name=7 --watch-progress=5000ms --cert-file=a --peer-key-file=b \
        --peer-cert-allowed-cn=one,two --quota-backend-bytes=2147483648";
    assert_eq!(merged("--config-file FILE", "ETCD_NAME=8", file), expected);
    let file = "watch-progress-notify-interval: 1\ndiscovery-config: {endpoints: [a]}";
    let line = "--watch-progress 5s --config-file=FILE";
    assert_eq!(merged(line, "", file), line);
}

#[test]
fn all_errors_are_reported_with_their_places() {
    let errors = merged(
        "--config FILE --wal-dir a",
        "ETCD_NAME=a/b ETCD_VERBOSE=much",
        "config = 'x'\nslow = 1.5",
    );
    let places: Vec<_> =
        errors.split(" ! ").skip(1).map(|it| it.split(": ").take(2).join(": ")).collect();
    let invalid = "ETCD_NAME: invalid value 'a/b' for '--name <NAME>'";
    let expected = [
        "--wal-dir: not supported (put --data-dir on that disk)",
        invalid,
        "ETCD_VERBOSE: expected true or false",
        "FILE: config",
        "FILE: slow",
    ];
    assert_eq!(places, expected);
    let error = merged("--config-file FILE", "", "peer-transport-security: {allowd-cn: a}");
    assert!(error.contains("! FILE: unknown setting allowd-cn"), "{error}");
}

/// `log fork` reads that directory, so it needs another one to create.
#[test]
fn data_dir_of_the_environment_is_the_default_for_a_new_machine() {
    let command = || environment::with_data_dir(Cli::command(), OsStr::new("/data"));
    command().debug_assert();
    for (line, id, expected) in [
        ("log import -", "data_dir", "/data"),
        ("log import - -d other", "data_dir", "other"),
        ("restore /mnt", "into", "/data"),
        ("cert init", "dir", "certs"),
    ] {
        let words = ["etcd"].into_iter().chain(line.split(' '));
        let matches = command().try_get_matches_from(words).unwrap();
        let mut last = &matches;
        while let Some((_, below)) = last.subcommand() {
            last = below;
        }
        let value = last.get_raw(id).and_then(|mut all| all.next());
        assert_eq!(value, Some(OsStr::new(expected)), "{line}");
    }
    let fork = command().try_get_matches_from(["etcd", "log", "fork", "--at", "4"]);
    assert!(fork.is_err(), "the new directory is required");
}

#[test]
fn command_line_is_consistent() {
    Cli::command().debug_assert();
}

/// No line is longer than eighty columns.
#[test]
fn help_fits_on_a_screen() {
    let mut commands = vec![Cli::command()];
    while let Some(mut command) = commands.pop() {
        let help = command.render_help().to_string();
        let long = help.lines().find(|line| line.chars().count() > 80);
        assert_eq!(long, None, "{}", command.get_name());
        commands.extend(command.get_subcommands().cloned());
    }
}

#[test]
fn every_verb_of_the_log_has_an_example() {
    let cli = Cli::command();
    let log = cli.find_subcommand("log").unwrap();
    assert!(log.has_subcommands());
    for verb in log.get_subcommands() {
        let (name, help) = (verb.get_name(), verb.get_after_help());
        let help = help.map_or_default(ToString::to_string);
        assert!(help.contains(&format!("etcd log {name}")), "{name}: {help}");
    }
}

#[test]
fn every_command_for_keys_has_an_example() {
    let cli = KeyCommand::augment_subcommands(clap::Command::new("etcd"));
    assert!(cli.get_subcommands().count() >= 9);
    for verb in cli.get_subcommands() {
        let (name, help) = (verb.get_name(), verb.get_after_help());
        let help = help.map_or_default(ToString::to_string);
        assert!(help.contains(&format!("  etcd {name} ")), "{name}: {help}");
    }
}

#[test]
fn flags_of_the_first_etcd_are_accepted() {
    let line = "etcd -s 7002 -c 4002 -C 127.0.0.1:7001,127.0.0.1:7003 -d nodes/node2 -a 127.0.0.2 -n two -m 10 -i -v";
    let cli = Cli::try_parse_from(line.split(' ')).unwrap();
    assert_eq!((cli.serve.peer_port, cli.serve.client_port), (7002, 4002));
    assert_eq!(cli.serve.join, ["127.0.0.1:7001", "127.0.0.1:7003"]);
    assert!(cli.serve.ignore && cli.serve.verbose);
}
