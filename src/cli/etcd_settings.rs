//! Settings of etcd 3 that this program does not have, and must not ignore.
//!
//! Without its addresses, members, certificates or files, a machine that was configured for etcd would
//! create an empty cluster of one, which any client can write to. So these settings stop the start,
//! whether they are flags, variables or lines of the file.
//!
//! Names are compared as a whole. What Kubernetes sets for a service (`ETCD_PORT`,
//! `ETCD_DISCOVERY_SERVICE_HOST`) is never one of them.
//!
//! Not here: settings that both programs have (`name`, `data-dir`, `cors`, `auto-tls`), and those that
//! only tune etcd (`snapshot-count`), whose variables are ignored with a warning.

use std::ffi::OsStr;
use std::fmt;

use super::environment::Variable;

/// The settings, by their replacement in this program; empty if there is none.
///
/// They are the flags of etcd 3.7, former ones that deployments still set, and variables of Bitnami's
/// image.
const REFUSED: &[(&str, &[&str])] = &[
    // Addresses.
    ("--address and --client-port", &["listen-client-urls", "listen-client-http-urls"]),
    ("--address and --peer-port", &["listen-peer-urls"]),
    ("--metrics-address", &["listen-metrics-urls"]),
    ("--advertise-client", &["advertise-client-urls"]),
    ("--advertise-peer", &["initial-advertise-peer-urls"]),
    // Members.
    ("--join", &["initial-cluster", "initial-cluster-state", "initial-cluster-token"]),
    ("--join", &["discovery", "discovery-srv", "discovery-srv-name", "discovery-endpoints"]),
    ("", &["discovery-token", "discovery-fallback", "discovery-proxy"]),
    ("", &["discovery-cert", "discovery-key", "discovery-cacert"]),
    ("", &["discovery-user", "discovery-password"]),
    ("", &["discovery-insecure-transport", "discovery-insecure-skip-tls-verify"]),
    ("", &["discovery-dial-timeout", "discovery-request-timeout"]),
    ("", &["discovery-keepalive-time", "discovery-keepalive-timeout"]),
    ("", &["proxy", "strict-reconfig-check", "max-learners", "experimental-max-learners"]),
    ("etcd recover", &["force-new-cluster"]),
    // TLS for clients.
    ("--client-cert", &["cert-file"]),
    ("--client-key", &["key-file"]),
    ("--client-ca-file", &["trusted-ca-file", "client-cert-auth", "ca-file"]),
    ("--client-crl", &["client-crl-file"]),
    ("--tls-min", &["tls-min-version"]),
    ("--allowed-hosts", &["host-whitelist"]),
    ("", &["client-cert-file", "client-key-file", "client-cert-allowed-hostname"]),
    ("", &["tls-max-version", "cipher-suites", "self-signed-cert-validity"]),
    // TLS between machines.
    ("--server-cert", &["peer-cert-file", "peer-client-cert-file"]),
    ("--server-key", &["peer-key-file", "peer-client-key-file"]),
    ("--server-ca-file", &["peer-trusted-ca-file", "peer-client-cert-auth", "peer-ca-file"]),
    ("--server-crl", &["peer-crl-file"]),
    ("--peer-identity", &["peer-cert-allowed-cn", "peer-cert-allowed-hostname"]),
    ("", &["peer-skip-client-san-verification", "experimental-peer-skip-client-san-verification"]),
    // Users.
    ("", &["auth-token", "auth-token-ttl", "bcrypt-cost"]),
    ("etcd user add root and etcd auth enable", &["root-password", "root-password-file"]),
    // Files.
    ("--config, with a TOML file", &["config-file", "conf-file"]),
    ("--data-dir", &["wal-dir"]),
    ("etcd import", &["start-from-snapshot"]),
    ("--backup-to", &["disaster-recovery"]),
];

/// The switches that ask for nothing while they are off.
const SWITCHES: [&str; 6] = [
    "client-cert-auth",
    "peer-client-cert-auth",
    "force-new-cluster",
    "proxy",
    "start-from-snapshot",
    "disaster-recovery",
];

/// The values of a switch that is off, in any case.
const OFF: [&str; 5] = ["false", "f", "0", "off", "no"];

/// Settings of etcd that stop the start. Their values are not kept, because they may be secret.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot start with settings of etcd 3 that this program does not have: {}; ignoring them could create a separate or unprotected cluster; replace or remove them",
    .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
)]
pub(super) struct EtcdSettings(Vec<EtcdSetting>);

#[derive(Debug)]
struct EtcdSetting {
    /// The name as the user wrote it.
    written: String,
    /// What to use instead; empty if there is nothing.
    replacement: &'static str,
}

impl fmt::Display for EtcdSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replacement {
            "" => f.write_str(&self.written),
            replacement => write!(f, "{} (use {replacement})", self.written),
        }
    }
}

/// Checks the names of flags, with their dashes, or of settings in a file.
pub(super) fn check_names<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), EtcdSettings> {
    check(names.map(|written| (written, written.trim_start_matches('-'))))
}

/// Checks the variables that set no flag of this program.
pub(super) fn check_variables(variables: &[Variable]) -> Result<(), EtcdSettings> {
    let set = variables.iter().filter(|variable| !is_off(&variable.flag, &variable.value));
    check(set.map(|variable| (&*variable.name, &*variable.flag)))
}

/// Checks settings, each with its name as it was written and the long name of its flag.
fn check<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>) -> Result<(), EtcdSettings> {
    let refused = settings.filter_map(|(written, flag)| {
        let (replacement, _) = REFUSED.iter().find(|(_, flags)| flags.contains(&flag))?;
        Some(EtcdSetting { written: written.to_owned(), replacement })
    });
    let refused: Vec<_> = refused.collect();
    if refused.is_empty() { Ok(()) } else { Err(EtcdSettings(refused)) }
}

fn is_off(flag: &str, value: &OsStr) -> bool {
    SWITCHES.contains(&flag) && OFF.iter().any(|off| value.eq_ignore_ascii_case(off))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::{Cli, environment};

    fn is_refused(name: &str, value: &str) -> bool {
        check_variables(&environment::read([(name.into(), value.into())].into_iter())).is_err()
    }

    /// A setting that this program gets must leave the table.
    #[test]
    fn table_names_flags_of_this_program_only_as_replacements() {
        let command = Cli::command();
        let has = |name: &str| command.get_arguments().any(|flag| flag.get_long() == Some(name));
        assert!(REFUSED.len() > 20);
        for (replacement, names) in REFUSED {
            assert!(!names.iter().any(|name| has(name)), "{names:?}");
            let mut flags = replacement.split([' ', ',']).filter_map(|it| it.strip_prefix("--"));
            assert!(flags.all(has), "{replacement}");
        }
    }

    #[test]
    fn switch_that_is_off_asks_for_nothing() {
        assert!(is_refused("ETCD_CLIENT_CERT_AUTH", "true") && is_refused("ETCD_PROXY", "on"));
        assert!(!is_refused("ETCD_CLIENT_CERT_AUTH", "False") && !is_refused("ETCD_PROXY", "off"));
        assert!(is_refused("ETCD_ROOT_PASSWORD", "no"));
    }

    /// Such a value is otherwise the sign of a container link.
    #[test]
    fn setting_is_refused_whatever_its_value_looks_like() {
        assert!(is_refused("ETCD_LISTEN_CLIENT_URLS", "tcp://10.0.0.1:2379"));
    }
}
