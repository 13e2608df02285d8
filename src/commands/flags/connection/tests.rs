//! Which variables apply to a command line.

use clap::CommandFactory as _;

use super::*;
use crate::command_line::Cli;
use crate::flags::environment;

/// Returns the merged line, which must be valid. The variables are written without their prefix.
fn merged(variables: &str, line: &str) -> Result<String, String> {
    let variables = variables.split(' ').map(|variable| variable.split_once('=').unwrap());
    let variables =
        variables.map(|(name, value)| (format!("ETCD_CLI_{name}").into(), value.into()));
    let line = ["etcd"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
    let line = merge(&Cli::command(), line, &environment::read(variables));
    let line = line.map_err(|error| error.to_string())?;
    Cli::command().try_get_matches_from(&line).unwrap();
    Ok(line[1..].iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" "))
}

#[test]
fn variables_add_the_flags_that_the_line_leaves_open() {
    let (url, alice) = ("URL=a:1", "USER=alice PASSWORD_FILE=p");
    for (variables, line, expected) in [
        (url, "ls", "ls --url=a:1"),
        (url, "lock /l -- ls -u", "lock --url=a:1 /l -- ls -u"),
        (url, "watch --exec ls -u", "watch --url=a:1 --exec ls -u"),
        (url, "log tail", "log tail --url=a:1"),
        (url, "log diff -1h", "log diff --url=a:1 -1h"),
        ("URL=a:1 CA_FILE=c", "list -ru b:2", "list --ca-file=c -ru b:2"),
        (alice, "list", "list --password-file=p --user=alice"),
        (alice, "list --password-file q", "list --user=alice --password-file q"),
        (alice, "list --user alice", "list --password-file=p --user alice"),
        ("DATA_DIR=d URL=a:1 USER=alice", "list", "list --url=a:1 --user=alice"),
        ("DATA_DIR=d USER=alice", "list", "list"),
        ("PASSWORD_FILE=p", "list --user bob", "list --password-file=p --user bob"),
    ] {
        assert_eq!(merged(variables, line).as_deref(), Ok(expected), "{variables}");
    }
}

#[test]
fn flags_win_over_variables() {
    let alice = "USER=alice PASSWORD_FILE=p";
    for (variables, line) in [
        ("URL=a:1 CA_FILE=c USER=alice", "list -d node1"),
        ("URL=a:1 CA_FILE=c USER=alice", "log show -d node1"),
        ("URL=a:1", "log show --without-end"),
        ("URL=a:1", "cert init"),
        (alice, "list --user bob"),
        (alice, "list --token-file t"),
        ("PASSWORD_FILE=p", "list --user bob:secret"),
        ("PASSWORD_FILE=p", "list"),
        ("TOKEN_FILE=t", "list --user bob"),
    ] {
        assert_eq!(merged(variables, line).as_deref(), Ok(line), "{variables}");
    }
}

#[test]
fn error_names_the_variables() {
    let both = "ETCD_CLI_TOKEN_FILE: cannot be combined with ETCD_CLI_USER; unset one of them";
    assert_eq!(merged("USER=alice:secret TOKEN_FILE=t", "list").unwrap_err(), both);
    let socket = "ETCD_CLI_DATA_DIR: an admin socket takes no --user; name the machine with -u";
    assert_eq!(merged("DATA_DIR=d", "list --user bob").unwrap_err(), socket);
    let missing = "ETCD_CLI_CERT_FILE: requires ETCD_CLI_KEY_FILE or --key-file";
    assert_eq!(merged("CA_FILE=a CERT_FILE=c", "list").unwrap_err(), missing);
}
