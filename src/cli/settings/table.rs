//! The settings of etcd 3 that this program has no flag for: those of etcd 3.7, former ones that
//! deployments still set, and variables of Bitnami's image.
//!
//! Names are compared as a whole. What Kubernetes sets for a service (`ETCD_PORT`,
//! `ETCD_DISCOVERY_SERVICE_HOST`) is never one of them.

use std::ffi::OsStr;

use super::values::parse_switch;

/// The switches without a meaning here.
const IGNORED_SWITCHES: &str = "\
    compact-hash-check-enabled debug enable-distributed-tracing enable-lease-checkpoint \
    enable-lease-checkpoint-persist enable-log-rotation enable-pprof enable-v2 initial-corrupt-check \
    initial-election-tick-advance memory-mlock peer-skip-client-san-verification pre-vote \
    socket-reuse-address socket-reuse-port stop-grpc-service-on-defrag \
    txn-mode-write-with-shared-buffer unsafe-no-fsync";

/// The other settings without a meaning here. Clusters are told apart by random ids, not by a token.
const IGNORED: &str = "\
    backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
    bootstrap-defrag-threshold-megabytes compact-hash-check-time compaction-batch-limit \
    compaction-sleep-interval corrupt-check-time discovery-dial-timeout discovery-fallback \
    discovery-keepalive-time discovery-keepalive-timeout discovery-request-timeout \
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
    distributed-tracing-service-name downgrade-check-time feature-gates grpc-keepalive-interval \
    grpc-keepalive-min-time grpc-keepalive-timeout initial-cluster-token log-output log-outputs \
    log-package-levels log-rotation-config-json logger max-concurrent-streams max-learners \
    max-snapshots max-wals metrics proxy-dial-timeout proxy-failure-wait proxy-read-timeout \
    proxy-refresh-interval proxy-write-timeout raft-read-timeout raft-write-timeout \
    self-signed-cert-validity snapshot-catchup-entries snapshot-count unsupported-arch \
    v2-deprecation warning-apply-duration warning-unary-request-duration";

/// The settings that stop the start, by what to use instead; empty if there is nothing.
const REFUSED: &[(&str, &str)] = &[
    ("--initial-cluster", "discovery discovery-endpoints discovery-srv discovery-srv-name"),
    ("", "discovery-token discovery-proxy discovery-user discovery-password"),
    ("", "discovery-cert discovery-key discovery-cacert"),
    ("", "discovery-insecure-transport discovery-insecure-skip-tls-verify"),
    ("--replica", "proxy"),
    ("etcd recover", "force-new-cluster"),
    ("--trusted-ca-file", "ca-file"),
    ("--peer-trusted-ca-file", "peer-ca-file"),
    ("--peer-cert-file, with a certificate for servers and clients", "peer-client-cert-file"),
    ("--peer-key-file", "peer-client-key-file"),
    ("", "client-cert-file client-key-file client-cert-allowed-cn client-cert-allowed-hostname"),
    ("--auth-token, with jwt and a ttl", "auth-token-ttl"),
    ("", "enable-grpc-gateway bcrypt-cost"),
    ("etcd user add root and etcd auth enable", "root-password root-password-file"),
    ("--config-file", "conf-file"),
    ("--data-dir", "wal-dir"),
    ("etcd restore", "start-from-snapshot"),
    ("--backup-to", "disaster-recovery"),
];

/// The switches among them, with the value with which they ask for nothing.
const REFUSED_SWITCHES: [(&str, bool); 6] = [
    ("disaster-recovery", false),
    ("discovery-insecure-skip-tls-verify", false),
    ("discovery-insecure-transport", true),
    ("enable-grpc-gateway", true),
    ("force-new-cluster", false),
    ("start-from-snapshot", false),
];

/// The values with which others ask for nothing.
const DEFAULTS: [(&str, &str); 3] =
    [("auth-token-ttl", "300"), ("bcrypt-cost", "10"), ("proxy", "off")];

/// The settings without a flag here, as the user wrote their names. Values are not kept, because they may
/// be secret.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::cli) struct Unmapped {
    ignored: Vec<String>,
    refused: Vec<String>,
}

/// Settings of etcd that stop the start.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot start with settings of etcd 3 that this program does not have: {}; they concern members, security or the place of the data, so replace or remove them",
    .0.join(", ")
)]
pub(in crate::cli) struct Refused(Vec<String>);

impl Unmapped {
    /// Notes a setting, unless it is none of these. Returns whether it is.
    pub(in crate::cli) fn take(&mut self, name: &str, written: &str, value: &OsStr) -> bool {
        if is_ignored(name) {
            self.ignore(written);
        } else if let Some(instead) = replacement(name).filter(|_| !asks_for_nothing(name, value)) {
            let advice =
                if instead.is_empty() { String::new() } else { format!(" (use {instead})") };
            self.refused.push(format!("{written}{advice}"));
        }
        is_unmapped(name)
    }

    /// Notes a setting as ignored.
    pub(in crate::cli) fn ignore(&mut self, written: &str) {
        if !self.ignored.iter().any(|it| it == written) {
            self.ignored.push(written.to_owned());
        }
    }

    /// Returns the line about the ignored settings, if there are any.
    pub(in crate::cli) fn check(self) -> Result<Option<String>, Refused> {
        if !self.refused.is_empty() {
            return Err(Refused(self.refused));
        }
        let names = Some(self.ignored.join(", ")).filter(|names| !names.is_empty());
        Ok(names.map(|it| format!("ignoring settings of etcd 3 that have no meaning here: {it}")))
    }
}

pub(super) fn is_unmapped(name: &str) -> bool {
    is_ignored(name) || replacement(name).is_some()
}

pub(super) fn is_ignored(name: &str) -> bool {
    has(IGNORED, name) || has(IGNORED_SWITCHES, name)
}

/// Returns whether the flag of an unmapped setting needs no value.
pub(super) fn is_switch(name: &str) -> bool {
    has(IGNORED_SWITCHES, name) || REFUSED_SWITCHES.iter().any(|(switch, _)| *switch == name)
}

fn has(names: &str, name: &str) -> bool {
    names.split(' ').any(|it| it == name)
}

fn replacement(name: &str) -> Option<&'static str> {
    REFUSED.iter().find(|(_, names)| has(names, name)).map(|(instead, _)| *instead)
}

fn asks_for_nothing(name: &str, value: &OsStr) -> bool {
    let value = value.to_string_lossy();
    value.is_empty()
        || DEFAULTS.contains(&(name, &value))
        || parse_switch(&value).is_ok_and(|is_on| REFUSED_SWITCHES.contains(&(name, is_on)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(name: &str, value: &str) -> bool {
        let mut unmapped = Unmapped::default();
        assert!(unmapped.take(name, name, value.as_ref()));
        unmapped.check().is_err()
    }

    #[test]
    fn default_value_asks_for_nothing() {
        assert!(is_refused("force-new-cluster", "true") && is_refused("proxy", "on"));
        assert!(!is_refused("force-new-cluster", "False") && !is_refused("proxy", "off"));
        assert!(is_refused("enable-grpc-gateway", "false") && is_refused("root-password", "no"));
    }
}
