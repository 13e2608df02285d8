//! The flags that run a machine.

pub(crate) mod at_start;
pub(crate) mod default_names;
pub(crate) mod etcd_settings;
pub(crate) mod mirror_args;
mod options;
pub(crate) mod retain_arg;
pub(crate) mod settings;
pub(crate) mod tls_args;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{ArgGroup, Args};
use etcd_base::util::IS_DEV_BUILD;
use etcd_log::{LogFormat, Retain};
use etcd_projections::WatchRing;
use etcd_server::api::{CLIENT_PORT, Origin};
use etcd_storage::backup::{BackupUrl, Recipient};
use etcd_storage::directory::release::Release;

use crate::backup::args::{parse_backup_retain, parse_check_interval};
use crate::flags::values::{
    parse_address, parse_data_limit, parse_election, parse_host, parse_host_and_port,
    parse_interval, parse_name, parse_segment_size, parse_size, parse_wait, secret,
};
use crate::shared::output::LineFormat;
use etcd_settings::{EtcdArgs, HAS_NETWORK, parse_switch};
use mirror_args::MirrorArgs;
use retain_arg::RetainArg;
use tls_args::TlsArgs;

/// The latest log format that `--plays-format` accepts. Test builds also accept the next one, which
/// stands for a future format without new commands.
const MAX_SIMULATED_FORMAT: i64 = LogFormat::NEWEST.0 as i64 + IS_DEV_BUILD as i64;

/// How to run a machine.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
#[command(group = ArgGroup::new("members").args(["join", "initial_cluster"]))]
pub struct ServeArgs {
    /// Port for other machines
    ///
    /// 0 picks a free port.
    #[arg(short = 's', long, value_name = "PORT", verbatim_doc_comment, default_value_t = 7001)]
    #[arg(default_value_ifs([
        ("mirror", ArgPredicate::IsPresent, "7001"),
        (HAS_NETWORK, ArgPredicate::IsPresent, "2380"),
    ]))]
    pub(super) peer_port: u16,

    /// Port for clients
    ///
    /// 0 picks a free port.
    #[arg(short = 'c', long, value_name = "PORT", verbatim_doc_comment, default_value_t = CLIENT_PORT)]
    #[arg(default_value_ifs([
        ("mirror", ArgPredicate::IsPresent, "4001"),
        (HAS_NETWORK, ArgPredicate::IsPresent, "2379"),
    ]))]
    pub(super) client_port: u16,

    /// Second port for clients, which those of
    /// etcd use; 0 picks a free port
    /// [default: 2379 if -c is 4001, else none;
    /// none for a mirror]
    #[arg(long, value_name = "PORT", verbatim_doc_comment)]
    #[arg(help_heading = "Network")]
    etcd_port: Option<u16>,

    /// Data directory [default: default.etcd]
    #[arg(short = 'd', long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Peer ports of the machines of the cluster
    ///
    /// Write them in the same order on each: the first one creates the
    /// cluster, the others join. If one is a member already, join its
    /// cluster. Later starts use them only to find members that have moved
    /// [default: create a cluster alone]
    #[arg(short = 'C', long, value_name = "HOST:PORT,...", value_delimiter = ',',
          verbatim_doc_comment,
          value_parser = parse_host_and_port)]
    pub(super) join: Vec<String>,

    /// Address to listen on
    ///
    /// It is also announced. So 0.0.0.0 and :: (all addresses) require
    /// --advertise-peer and --advertise-client.
    #[arg(short = 'a', long, value_name = "IP", verbatim_doc_comment,
          default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST), value_parser = parse_address)]
    address: IpAddr,

    /// Announce this address to other machines,
    /// for example that of a proxy
    /// [default: -a and -s]
    #[arg(long, value_name = "HOST:PORT", verbatim_doc_comment, value_parser = parse_host_and_port)]
    #[arg(help_heading = "Network")]
    advertise_peer: Option<String>,

    /// Announce this address to clients, for
    /// example that of a proxy
    /// [default: -a and -c]
    #[arg(long, value_name = "HOST:PORT", verbatim_doc_comment, value_parser = parse_host_and_port)]
    #[arg(help_heading = "Network")]
    advertise_client: Option<String>,

    /// Let web pages of these origins (scheme,
    /// host and port) use the client port;
    /// * allows all
    #[arg(long, value_name = "ORIGIN,...", value_delimiter = ',', verbatim_doc_comment)]
    #[arg(help_heading = "Network")]
    cors: Vec<Origin>,

    /// Accept requests for these host names,
    /// besides addresses and localhost [default:
    /// any, if -a is not a loopback address]
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', verbatim_doc_comment,
          value_parser = parse_host)]
    #[arg(help_heading = "Network")]
    allowed_hosts: Vec<String>,

    /// Serve the web page on this port, too;
    /// 0 picks a free port
    #[arg(short = 'w', long, value_name = "PORT", verbatim_doc_comment, conflicts_with = "no_ui")]
    #[arg(help_heading = "Network")]
    web_port: Option<u16>,

    /// Do not serve the web page
    #[arg(long)]
    #[arg(help_heading = "Network")]
    no_ui: bool,

    /// Serve metrics and health checks on this
    /// address, too, without TLS and without
    /// authentication; port 0 picks a free port
    #[arg(long, value_name = "IP:PORT", verbatim_doc_comment)]
    #[arg(help_heading = "Monitoring")]
    metrics_address: Option<SocketAddr>,

    /// Serve /metrics without a user [default:
    /// with the flags of etcd, in a new cluster]
    #[arg(long, value_name = "BOOL", verbatim_doc_comment, value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = "Monitoring")]
    open_metrics: Option<bool>,

    /// Permanent name of this machine in the
    /// cluster [default: that of the directory;
    /// with -C and a directory default.etcd or
    /// etcd, the host name]
    #[arg(short = 'n', long, value_name = "NAME", verbatim_doc_comment, value_parser = parse_name)]
    #[arg(help_heading = "Cluster")]
    name: Option<String>,

    /// Join as a read replica, which serves
    /// clients and gets no vote; only the first
    /// start uses this
    #[arg(long, verbatim_doc_comment, requires = "members")]
    #[arg(help_heading = "Cluster")]
    replica: bool,

    /// With authentication, refuse machines that
    /// were not added [default: without TLS
    /// between machines, or if the cluster was
    /// created with the flags of etcd]
    #[arg(long, value_name = "BOOL", verbatim_doc_comment, value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = "Cluster")]
    restrict_joins: Option<bool>,

    /// Write only what RELEASE (such as 0.9.0)
    /// can use, so that an upgrade can be undone;
    /// remove it to finalize the upgrade
    #[arg(long, value_name = "RELEASE", verbatim_doc_comment)]
    #[arg(help_heading = "Cluster")]
    compatible_with: Option<Release>,

    /// Keep this many events in memory for
    /// watches, 64 MiB at most; older events are
    /// read from disk
    #[arg(short = 'm', long, value_name = "N", verbatim_doc_comment,
          default_value_t = WatchRing::DEFAULT_CAPACITY as u32,
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    #[arg(help_heading = "Storage")]
    ring_size: u32,

    /// Write a checkpoint after this much
    /// log [default: 3/4 of the size of all keys
    /// and values; 64 to 256MiB for small stores]
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    #[arg(help_heading = "Storage")]
    checkpoint_bytes: Option<u64>,

    /// Keep this much history: a size of sealed
    /// files (10GiB), an age (30d, 12h, 2w), or
    /// forever [default: 10GiB, or what fits]
    #[arg(long, value_name = "SIZE|AGE", verbatim_doc_comment)]
    #[arg(help_heading = "Storage")]
    retain: Option<RetainArg>,

    /// Keep a backup of the log up to date in
    /// this directory on another disk, or at
    /// this s3:// URL, for etcd restore
    #[arg(long, value_name = "PATH|URL", verbatim_doc_comment)]
    #[arg(help_heading = "Storage")]
    backup_to: Option<BackupUrl>,

    /// Interval between backups
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_interval, requires = "backup_to")]
    #[arg(help_heading = "Storage")]
    backup_interval: Duration,

    /// Keep this much history in that backup: an
    /// age (90d), a size (50GiB),
    /// or forever
    #[arg(long, value_name = "LIMIT", default_value = "forever", value_parser = parse_backup_retain, requires = "backup_to")]
    #[arg(help_heading = "Storage", verbatim_doc_comment)]
    backup_retain: Retain,

    /// Interval at which that backup is read
    /// back; 7 times as long for
    /// its history
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_check_interval, requires = "backup_to")]
    #[arg(help_heading = "Storage", verbatim_doc_comment)]
    backup_check: Duration,

    /// Encrypt backups for this public key
    /// of age (etcd backup keygen)
    #[arg(long, value_name = "KEY", value_parser = secret::<Recipient>(), verbatim_doc_comment)]
    #[arg(help_heading = "Storage")]
    backup_recipient: Option<Recipient>,

    /// Size of a log segment, 1KiB to
    /// 256MiB
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "SIZE", default_value = "8MiB", value_parser = parse_segment_size)]
    #[arg(help_heading = "Storage")]
    segment_bytes: u32,

    /// Refuse writes as the leader if less
    /// disk space is free
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = parse_size)]
    #[arg(help_heading = "Storage")]
    disk_reserve: u64,

    /// Reserve disk space with a file of this
    /// size, which is removed when the disk is
    /// nearly full
    #[arg(long, value_name = "SIZE", verbatim_doc_comment, default_value = "64MiB", value_parser = parse_size)]
    #[arg(help_heading = "Storage")]
    ballast_bytes: u64,

    /// Heartbeat interval of a leader, in
    /// milliseconds [default: 100]
    #[arg(verbatim_doc_comment)]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(20..=10_000))]
    #[arg(help_heading = "Cluster")]
    heartbeat: Option<u64>,

    /// Start an election after a random time in
    /// this range without a heartbeat, in
    /// milliseconds [default: 600-1200]
    #[arg(long, value_name = "MIN-MAX", verbatim_doc_comment, value_parser = parse_election)]
    #[arg(help_heading = "Cluster")]
    election: Option<(Duration, Duration)>,

    /// Refuse writes that add data once keys and
    /// values take this much memory [default:
    /// less than half of the memory]
    #[arg(long, value_name = "SIZE", verbatim_doc_comment, value_parser = parse_data_limit)]
    #[arg(help_heading = "Limits")]
    data_limit: Option<u64>,

    /// Limit the client connections of each IP
    /// address [default: no limit]
    #[arg(long, value_name = "N", verbatim_doc_comment)]
    #[arg(help_heading = "Limits")]
    connections_per_ip: Option<NonZeroUsize>,

    /// Limit the requests per second of each
    /// user, or of each IP address without
    /// authentication [default: no limit]
    #[arg(long, value_name = "N", verbatim_doc_comment)]
    #[arg(help_heading = "Limits")]
    rate_limit: Option<NonZeroU32>,

    /// Serve requests on this many threads
    /// [default: half of the cores]
    #[arg(long, value_name = "N", verbatim_doc_comment,
          value_parser = clap::value_parser!(u16).range(1..=1024))]
    #[arg(help_heading = "Limits")]
    workers: Option<u16>,

    /// Log slower requests
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_wait)]
    #[arg(help_heading = "Monitoring")]
    slow: Duration,

    /// Report the progress of idle watches of
    /// etcd v3 this often
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_interval)]
    #[arg(alias = "watch-progress-notify-interval", verbatim_doc_comment)]
    #[arg(help_heading = "Network")]
    watch_progress: Duration,

    /// Format of log lines
    #[arg(
        long,
        value_name = "text|json",
        verbatim_doc_comment,
        default_value = "text",
        hide_possible_values = true
    )]
    #[arg(help_heading = "Monitoring")]
    pub(super) log_format: LineFormat,

    /// Play a version that reads this format of a log and none beyond it, for tests of upgrades
    #[arg(long, value_name = "N", hide = true, default_value_t = LogFormat::NEWEST.0,
          value_parser = clap::value_parser!(u32).range(1..=MAX_SIMULATED_FORMAT))]
    plays_format: u32,

    /// Read flags from this TOML file
    #[arg(long = "config", value_name = "FILE")]
    _config: Option<PathBuf>,

    /// Refuse to create a cluster if there is
    /// older data elsewhere: in the directory
    /// that a variable or a configuration file
    /// names, or in default.etcd below -d
    #[arg(long, verbatim_doc_comment)]
    #[arg(help_heading = "Storage")]
    only_store: bool,

    #[arg(skip)]
    pub(super) overridden_dirs: Vec<PathBuf>,

    /// Start again: first move the data in the
    /// directory to a subdirectory
    #[arg(short = 'i', long, verbatim_doc_comment)]
    #[arg(help_heading = "Storage")]
    pub(super) ignore: bool,

    /// Log more, for debugging
    #[arg(short = 'v', long)]
    #[arg(help_heading = "Monitoring")]
    pub(super) verbose: bool,

    #[command(flatten)]
    mirror: MirrorArgs,

    #[command(flatten)]
    tls: TlsArgs,

    #[command(flatten)]
    etcd: EtcdArgs,
}
