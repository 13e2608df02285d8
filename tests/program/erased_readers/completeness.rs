//! Each command and route is a tested reader, or is known to give no earlier value.

use std::collections::BTreeSet;

use clap::CommandFactory as _;
use etcd_commands::command_line::Cli;

use super::{CLIENTS, COPIES, ROUTES, ROUTES_OF_MACHINE, ROUTES_OF_REPLAY, TOOLS};

/// The commands and routes that give no earlier value. Each stands for those below it too.
const WITHOUT_PAST: &[&str] = &[
    // They write, or read the present.
    "set",
    "delete",
    "lock",
    "register",
    "import",
    "erase",
    "retain",
    "log tail",
    "check",
    "bench",
    "/v1/testAndSet",
    "/v1/erase",
    "/v1/retention",
    "/v1/decode",
    "/v3/kv/put",
    "/v3/kv/deleterange",
    "/v3/kv/compaction",
    "/v3/lease",
    "/v3/lock",
    "/v3/election",
    "/v3/maintenance",
    // They count, and name keys.
    "top",
    "log stats",
    "log verify",
    "backup list",
    "backup verify",
    "/v1/top",
    "/v1/timeline",
    "/v1/pulse",
    // The files keep their erasures, for every later reader.
    "recover",
    "backup erase",
    "/v1/backup",
    // They are about the cluster, its accounts, or the program.
    "status",
    "machine",
    "mirror",
    "user",
    "role",
    "token",
    "auth",
    "quota",
    "cert",
    "join-token",
    "ca",
    "backup keygen",
    "pages",
    "/v1/quotas",
    "/v1/auth",
    "/v1/machines",
    "/v1/leader",
    "/v1/mirror",
    "/v1/damage",
    "/v1/openapi.yaml",
    "/v3/auth",
    "/v3/cluster",
    "/leader",
    "/version",
    "/health",
    "/readyz",
    "/livez",
    "/metrics",
    "/debug",
];

/// Returns all commands, the routes of the OpenAPI description, and those of etcd v3.
fn commands_and_routes() -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for command in Cli::command().get_subcommands() {
        let name = command.get_name();
        all.extend(command.get_subcommands().map(|below| format!("{name} {}", below.get_name())));
        if !command.has_subcommands() {
            all.insert(name.to_owned());
        }
    }

    let paths = include_str!("../../../docs/reference/openapi.yaml").lines();
    let paths = paths.filter_map(|line| line.strip_prefix("  /")?.strip_suffix(':'));
    all.extend(paths.map(|path| format!("/{}", path.split('{').next().unwrap())));

    let methods = include_str!("../../../src/server/api/v3/methods.rs").lines();
    let methods = methods.filter_map(|line| line.split_once(" [\"")?.1.split('"').next());
    all.extend(methods.map(|path| format!("/v3{path}")));
    all
}

/// Returns whether a command line or a request begins with these words, or with this path.
fn begins_with(line: &str, start: &str) -> bool {
    let Some(rest) = line.strip_prefix(start) else { return false };
    start.ends_with('/') || rest.is_empty() || rest.starts_with([' ', '/', '?'])
}

#[test]
fn every_command_and_route_is_a_tested_reader_or_gives_no_earlier_value() {
    let readers = [TOOLS, COPIES, CLIENTS, ROUTES, ROUTES_OF_MACHINE, ROUTES_OF_REPLAY].concat();
    let all = commands_and_routes();
    let mut unknown = all.clone();
    unknown.retain(|name| !readers.iter().any(|reader| begins_with(reader, name)));
    unknown.retain(|name| !WITHOUT_PAST.iter().any(|start| begins_with(name, start)));
    assert!(unknown.is_empty(), "add these to the readers, or to WITHOUT_PAST: {unknown:?}");

    for start in WITHOUT_PAST {
        assert!(all.iter().any(|name| begins_with(name, start)), "{start} does not exist");
    }
}
