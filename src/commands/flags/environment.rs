//! Flags in environment variables, and variables that only look like them.
//!
//! ```text
//! ETCD_CLIENT_PORT=4002                 --client-port 4002
//! ETCD_CLIENT_PORT=                     ignored
//! ETCD_DATA_DIR=/data                   -d /data, for the server; for other commands, see `store.rs`
//! ETCD_CLIENT_PORT=4002                 -u 127.0.0.1:4002, for commands without -u and -d
//! ETCD_CLIENT_PORT=tcp://10.0.0.1:4001  a container link: ignored, with a warning
//! ETCD_CLI_DATA_DIR=/data               -d /data, for all commands but the server
//! ETCD_CLI_URL=10.0.0.1:4001            -u 10.0.0.1:4001, and so on: see `connection.rs`
//! ```
//!
//! Docker and Kubernetes describe linked containers and services in variables that begin with their
//! name. For a service named `etcd`, these look like the variables of this program.

use std::ffi::{OsStr, OsString};

use clap::Command;

/// The prefix of variables for flags.
const PREFIX: &str = "ETCD_";

/// The long name of the flag for the data directory.
pub(crate) const DATA_DIR: &str = "data-dir";

/// The long name of the flag for the client port.
const CLIENT_PORT: &str = "client-port";

/// The URL prefixes in variables for published ports.
const PROTOCOLS: [&str; 3] = ["tcp://", "udp://", "sctp://"];

/// A variable that may set a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Variable {
    /// The name of the variable.
    pub name: String,
    /// The long name of the flag with this name.
    pub flag: String,
    /// The value, which is not empty.
    pub value: OsString,
}

/// Returns the variables that may set flags, ordered by name. Empty ones are ignored.
pub(crate) fn read(all: impl Iterator<Item = (OsString, OsString)>) -> Vec<Variable> {
    let set = all.filter(|(_, value)| !value.is_empty());
    let mut read: Vec<_> = set
        .filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            let flag = name.strip_prefix(PREFIX)?.to_lowercase().replace('_', "-");
            Some(Variable { name, flag, value })
        })
        .collect();
    read.sort_by(|one, other| one.name.cmp(&other.name));
    read
}

impl Variable {
    /// Returns the long name of the flag if the variable is only for the tools, not for the server.
    pub(crate) fn flag_of_tools(&self) -> Option<&str> {
        self.flag.strip_prefix("cli-")
    }

    /// Returns whether Docker or Kubernetes has set the variable for a container or a service.
    pub(crate) fn is_link(&self) -> bool {
        let has_part = |part: &str| format!("-{}-", self.flag).contains(part);
        let is_of_port = self.flag.split("port-").skip(1).any(|rest| {
            let digits = rest.split('-').next().unwrap_or_default();
            !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
        });
        self.has_value_of_link()
            || is_of_port
            || has_part("-service-host-")
            || has_part("-service-port-")
    }

    /// Returns whether the value alone identifies a link: `tcp://10.0.0.1:4001`, or `/web/etcd` as
    /// a name.
    fn has_value_of_link(&self) -> bool {
        let value = self.value.to_string_lossy();
        let is_container = || value.starts_with('/') && value.matches('/').count() > 1;
        PROTOCOLS.iter().any(|protocol| value.starts_with(protocol))
            || (self.flag.ends_with("name") && is_container())
    }

    fn port(&self) -> Option<u16> {
        self.value.to_str()?.parse().ok()
    }

    /// Returns the variable for a warning. The value is included only if it explains the warning,
    /// because other values may be secret.
    fn shown(&self) -> String {
        if self.has_value_of_link() {
            format!("{}={}", self.name, self.value.to_string_lossy())
        } else {
            self.name.clone()
        }
    }
}

/// Returns the warnings about ignored variables: one for links, and one for the others.
pub(crate) fn warnings(ignored: &[Variable]) -> Vec<String> {
    let (links, others): (Vec<_>, Vec<_>) = ignored.iter().partition(|one| one.is_link());
    let warning = |adjective: &str, all: Vec<&Variable>, why: &str| {
        let noun = if all.len() == 1 { "variable" } else { "variables" };
        let shown: Vec<_> = all.into_iter().map(Variable::shown).collect();
        let is_due = !shown.is_empty();
        is_due.then(|| format!("ignoring {adjective}environment {noun} {}{why}", shown.join(", ")))
    };
    let links = warning("", links, ": set by a container link");
    links.into_iter().chain(warning("unknown ", others, "")).collect()
}

/// Returns the warnings of a command other than the server, about the variables that it would read.
pub(crate) fn warnings_of_tool(variables: &[Variable]) -> Vec<String> {
    let read = variables.iter().filter(|it| [DATA_DIR, CLIENT_PORT].contains(&&*it.flag));
    let (links, others): (Vec<_>, Vec<_>) = read.cloned().partition(Variable::is_link);
    let invalid = others.iter().filter(|it| it.flag == CLIENT_PORT && it.port().is_none());
    let invalid =
        invalid.map(|it| format!("ignoring environment variable {}: not a port", it.name));
    warnings(&links).into_iter().chain(invalid).collect()
}

/// Returns the data directory of the tools, if a variable sets it: their own, or that of the server.
pub(crate) fn data_dir(variables: &[Variable]) -> Option<&OsStr> {
    let named = of_tools(variables, DATA_DIR).or_else(|| data_dir_of_server(variables));
    named.map(|variable| &*variable.value)
}

/// Returns the variable that sets a flag only for the tools.
pub(super) fn of_tools<'v>(variables: &'v [Variable], flag: &str) -> Option<&'v Variable> {
    variables.iter().find(|variable| variable.flag_of_tools() == Some(flag))
}

/// Returns the variable that sets the data directory of the server.
pub(super) fn data_dir_of_server(variables: &[Variable]) -> Option<&Variable> {
    variables.iter().find(|variable| variable.flag == DATA_DIR && !variable.is_link())
}

/// Returns the client port, if a variable sets it.
pub(crate) fn client_port() -> Option<u16> {
    let variables = read(std::env::vars_os());
    let port = variables.iter().find(|it| it.flag == CLIENT_PORT && !it.is_link())?;
    port.port().filter(|port| *port > 0)
}

/// Makes a directory the default of `--data-dir` for the commands that create a machine there. The others choose
/// an existing store (`store.rs`).
pub(crate) fn with_data_dir(command: Command, dir: &'static OsStr) -> Command {
    let with_default = |creator: Command| {
        creator.mut_args(|flag| {
            if flag.get_long() == Some(DATA_DIR) { flag.default_value(dir) } else { flag }
        })
    };
    command
        .mut_subcommand("restore", with_default)
        .mut_subcommand("log", |log| log.mut_subcommand("import", with_default))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variable(name: &str, value: &str) -> Variable {
        read([(name.into(), value.into())].into_iter()).remove(0)
    }

    #[test]
    fn empty_variable_is_unset() {
        let set = [("ETCD_NAME", ""), ("ETCD_PEER_PORT", "1"), ("PATH", "/")];
        let read = read(set.into_iter().map(|(name, value)| (name.into(), value.into())));
        assert_eq!(read, [variable("ETCD_PEER_PORT", "1")]);
        assert_eq!(read[0].flag, "peer-port");
    }

    /// The links are those of Docker (`--link web:etcd`) and Kubernetes (services `etcd` and
    /// `etcd-client`).
    #[test]
    fn container_links_are_distinguished_from_flags() {
        for (name, value) in [
            ("ETCD_NAME", "/web/etcd"),
            ("ETCD_PORT", "tcp://172.17.0.5:4001"),
            ("ETCD_PORT_4001_TCP", "tcp://172.17.0.5:4001"),
            ("ETCD_PORT_4001_TCP_ADDR", "172.17.0.5"),
            ("ETCD_PORT_4001_TCP_PROTO", "tcp"),
            ("ETCD_SERVICE_HOST", "10.0.0.1"),
            ("ETCD_SERVICE_PORT", "4001"),
            ("ETCD_SERVICE_PORT_CLIENT", "4001"),
            ("ETCD_CLIENT_PORT", "tcp://10.0.0.1:4001"),
            ("ETCD_CLIENT_SERVICE_HOST", "10.0.0.1"),
            ("ETCD_PEER_PORT", "udp://10.0.0.1:7001"),
        ] {
            assert!(variable(name, value).is_link(), "{name}={value}");
        }
        for (name, value) in [
            ("ETCD_NAME", "node1"),
            ("ETCD_NAME", "a/b"),
            ("ETCD_CLIENT_PORT", "4001"),
            ("ETCD_CLIENT_PORT", "abc"),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCD_CORS", "http://a.example"),
            ("ETCD_BACKUP_TO", "/mnt/port-4001-tcp"),
            ("ETCD_BIN", "/usr/bin/etcd"),
        ] {
            assert!(!variable(name, value).is_link(), "{name}={value}");
        }
    }

    #[test]
    fn warnings_name_what_is_ignored_and_no_secret() {
        let name = variable("ETCD_NAME", "/web/etcd");
        let warned = warnings(std::slice::from_ref(&name));
        let one = "ignoring environment variable ETCD_NAME=/web/etcd: set by a container link";
        assert_eq!(warned, [one]);
        let host = variable("ETCD_SERVICE_HOST", "10.0.0.1");
        let password = variable("ETCD_PASSWORD", "secret");
        assert_eq!(
            warnings(&[name, password, host]),
            [
                "ignoring environment variables ETCD_NAME=/web/etcd, ETCD_SERVICE_HOST: set by a \
                 container link",
                "ignoring unknown environment variable ETCD_PASSWORD",
            ]
        );
        assert_eq!(warnings(&[]), Vec::<String>::new());
    }
}
