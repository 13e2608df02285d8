//! What becomes of each setting of etcd: those of etcd 3.7, former ones that deployments still set, and
//! variables of Bitnami's image.
//!
//! A setting is only ignored if that cannot make a machine less protected, or put its data elsewhere. Names are
//! compared as a whole, so what Kubernetes sets for a service (`ETCD_DISCOVERY_SERVICE_HOST`) is never one of them.

use Fate::{Followed, Ignored, Refused};
use Kind::{Duration, Number, Place, Secret, Switch, Text};

/// What becomes of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It sets the flag that has this name or alias.
    Followed,
    /// It has no meaning here, and is named in the log.
    Ignored,
    /// It stops the start, unless it is empty or off. The text is the remedy.
    Refused(&'static str),
}

/// How the value of a setting is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Its flag needs no value.
    Switch,
    /// In any notation of Go or YAML.
    Number,
    /// In the notation of Go.
    Duration,
    /// It decides where the data is. An empty flag is an error, since a script has probably lost a variable.
    Place,
    /// Only its presence counts.
    Secret,
    Text,
}

#[rustfmt::skip]
const TABLE: &[(Fate, Kind, &str)] = &[
    (Followed, Switch, "auto-tls client-cert-auth enable-grpc-gateway force-new-cluster help peer-auto-tls \
        peer-client-cert-auth strict-reconfig-check version"),
    (Followed, Number, "auth-token-ttl bcrypt-cost election-timeout heartbeat-interval max-request-bytes max-txn-ops \
        quota-backend-bytes"),
    (Followed, Duration, "watch-progress-notify-interval"),
    (Followed, Place, "data-dir name"),
    (Followed, Secret, "root-password root-password-file"),
    (Followed, Text, "advertise-client-urls auth-token auto-compaction-mode auto-compaction-retention cert-file \
        cipher-suites client-crl-file config-file cors host-whitelist initial-advertise-peer-urls initial-cluster \
        initial-cluster-state key-file listen-client-http-urls listen-client-urls listen-metrics-urls listen-peer-urls \
        log-format log-level peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-crl-file peer-key-file \
        peer-trusted-ca-file tls-max-version tls-min-version trusted-ca-file"),

    (Ignored, Switch, "compact-hash-check-enabled debug discovery-insecure-skip-tls-verify discovery-insecure-transport \
        enable-distributed-tracing enable-lease-checkpoint enable-lease-checkpoint-persist enable-log-rotation \
        enable-pprof enable-v2 initial-corrupt-check initial-election-tick-advance memory-mlock \
        peer-skip-client-san-verification pre-vote socket-reuse-address socket-reuse-port stop-grpc-service-on-defrag \
        txn-mode-write-with-shared-buffer unsafe-no-fsync"),
    // etcd ignores these, too.
    (Ignored, Switch, "cluster-active-size cluster-remove-delay cluster-sync-interval force max-result-buffer \
        max-retry-attempts peer-election-timeout peer-heartbeat-interval retry-interval snapshot vv"),
    // Clusters are told apart by random ids, not by a token. Only etcd's gateway needs a client certificate.
    (Ignored, Text, "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
        bootstrap-defrag-threshold-megabytes client-cert-file client-key-file compact-hash-check-time \
        compaction-batch-limit compaction-sleep-interval corrupt-check-time discovery-cacert discovery-cert \
        discovery-dial-timeout discovery-fallback discovery-keepalive-time discovery-keepalive-timeout discovery-key \
        discovery-password discovery-proxy discovery-request-timeout discovery-srv-name discovery-user \
        distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
        distributed-tracing-service-name downgrade-check-time feature-gates grpc-keepalive-interval \
        grpc-keepalive-min-time grpc-keepalive-timeout initial-cluster-token log-output log-outputs log-package-levels \
        log-rotation-config-json logger max-concurrent-streams max-learners max-snapshots max-wals metrics \
        proxy-dial-timeout proxy-failure-wait proxy-read-timeout proxy-refresh-interval proxy-write-timeout \
        raft-read-timeout raft-write-timeout self-signed-cert-validity snapshot-catchup-entries snapshot-count \
        socket-options unsupported-arch v2-deprecation warning-apply-duration warning-unary-request-duration"),
    // Bitnami's start script acts on these itself.
    (Ignored, Text, "conf-file"),
    (Ignored, Switch, "disaster-recovery start-from-snapshot"),

    (Refused("use --initial-cluster"), Text, "discovery discovery-endpoints discovery-srv discovery-token"),
    (Refused("use --replica"), Text, "proxy"),
    (Refused("use --trusted-ca-file"), Text, "ca-file"),
    (Refused("use --peer-trusted-ca-file"), Text, "peer-ca-file"),
    (Refused("use one --peer-cert-file for servers and clients"), Text, "peer-client-cert-file peer-client-key-file"),
    (Refused("use a CA for these clients alone, or users"), Text, "client-cert-allowed-cn client-cert-allowed-hostname"),
    (Refused("put --data-dir on that disk"), Text, "wal-dir"),
    // This store had it. If its variable were ignored, retries would silently take effect twice.
    (Refused("let clients send Idempotency-Key instead of X-Request-Id"), Switch, "idempotent-request-id"),
];

/// The row of a setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    /// Its current name.
    pub(super) name: &'static str,
    pub(super) fate: Fate,
    pub(super) kind: Kind,
}

pub(super) fn rules() -> impl Iterator<Item = Rule> {
    TABLE
        .iter()
        .flat_map(|&(fate, kind, all)| all.split(' ').map(move |name| Rule { name, fate, kind }))
}

/// Returns the rule for a name. Until version 3.7, some had a prefix.
pub(super) fn rule(name: &str) -> Option<Rule> {
    let former = name.strip_prefix("experimental-");
    let had_prefix = |rule: &Rule| rule.fate == Ignored || rule.kind == Duration;
    rules().find(|rule| rule.name == name || (Some(rule.name) == former && had_prefix(rule)))
}
