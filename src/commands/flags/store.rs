//! The store that a command means. Every command chooses it here, so all mean the same one.
//!
//! | the first of | the store |
//! |---|---|
//! | `-u`, `-d`, or a log as an argument | that one |
//! | `ETCD_CLI_URL` | that cluster. A command that needs files takes the directory below, if it is of that cluster |
//! | `ETCD_CLI_DATA_DIR` | that directory |
//! | `ETCD_DATA_DIR`, if it has a machine | that directory |
//! | nothing | the default address and the implied directory, which must not be of different clusters |
//!
//! The *implied directory* is `ETCD_DATA_DIR`, or `default.etcd`. If its cluster runs without it, it may be an abandoned
//! copy, and is not used.
//!
//! Not here: how `ETCD_CLI_URL` and the credentials become flags (`connection.rs`).

mod inherited;
mod probe;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::Args;
use etcd_follow::Client;
use etcd_log::ClusterId;
use etcd_storage::directory::data_dir::identity_of;
use etcd_storage::directory::lock::is_in_use;

use super::environment::{self, DATA_DIR, Variable};
use super::home_dir::{self, HomeError};
use super::trust_args::{TrustArgs, may_have_password};
use super::values::with_client_port;
use crate::shared::{TrustError, admin_client, has_machine};

pub(crate) use inherited::Inherited;
use probe::Probed;

/// The data directory of a machine that was started without one.
const DEFAULT_DIR: &str = "default.etcd";

/// The client port of a machine that was started without one.
const DEFAULT_PORT: u16 = 4001;

/// How a command reaches a store, if it has the choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// At the client port, as any client.
    Client,
    /// Through the data directory, whose owner is root; at the client port if there is none.
    Owner,
    /// Only through the data directory.
    Files,
}

/// A store that a command has chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Store {
    /// The client ports of its machines.
    Addresses(Vec<String>),
    /// The data directory of one machine; for the log tools, any log.
    Directory(PathBuf),
}

/// The reason why a command has no store to act on.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The address and the directory are of different clusters.
    #[error(
        "cannot tell which store is meant: {address} serves cluster {served}, but {} has cluster {stored}; {advice}",
        dir.display()
    )]
    TwoClusters {
        /// The address.
        address: String,
        /// Its cluster.
        served: ClusterId,
        /// The directory.
        dir: PathBuf,
        /// Its cluster.
        stored: ClusterId,
        /// How to name one of them.
        advice: &'static str,
    },
    /// The command needs files, and the store is known only by its address.
    #[error(
        "this command needs a data directory of cluster {served} at {address}, and {} is none; name one with -d or ETCD_CLI_DATA_DIR",
        dir.display()
    )]
    NoDirectory {
        /// The address.
        address: String,
        /// Its cluster.
        served: ClusterId,
        /// The implied directory.
        dir: PathBuf,
    },
    /// The cluster runs without the directory, which may be an abandoned copy.
    #[error(
        "cannot tell which store is meant: {address} serves the cluster of {}, but no machine runs in that directory; {advice}",
        dir.display()
    )]
    Abandoned {
        /// The address.
        address: String,
        /// The implied directory.
        dir: PathBuf,
        /// How to name one of them.
        advice: &'static str,
    },
    /// The cluster at the address is unknown, so the directory may be of another one.
    #[error(
        "cannot tell which store is meant: {address} has not confirmed that it serves the cluster of {}; {advice}",
        dir.display()
    )]
    Unconfirmed {
        /// The address.
        address: String,
        /// The implied directory.
        dir: PathBuf,
        /// How to name one of them.
        advice: &'static str,
    },
    /// The path in a variable is invalid.
    #[error("invalid path in {variable}: {why}")]
    Path {
        /// The name of the variable.
        variable: String,
        /// The reason.
        why: String,
    },
    /// An address or the credentials cannot be used.
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// The flag of a command that needs the files of a machine.
#[derive(Debug, Args)]
pub(crate) struct DirArg {
    /// Data directory [default: default.etcd]
    #[arg(short = 'd', long = DATA_DIR, value_name = "DIR")]
    path: Option<PathBuf>,
}

impl DirArg {
    /// Returns the directory of the store.
    pub(crate) fn path(&self) -> Result<PathBuf, StoreError> {
        directory(self.path.clone())
    }
}

impl Access {
    /// Returns how such a command can be told its store.
    fn advice(self) -> &'static str {
        match self {
            Self::Client | Self::Owner => {
                "name a data directory with -d or ETCD_CLI_DATA_DIR, or an address with -u or ETCD_CLI_URL"
            }
            Self::Files => "name a data directory with -d or ETCD_CLI_DATA_DIR",
        }
    }
}

impl Store {
    /// Returns the store of a command, given what its line names. May ask an address for its cluster id, and blocks
    /// meanwhile.
    pub(crate) fn choose(
        urls: Vec<String>,
        dir: Option<PathBuf>,
        trust: &TrustArgs,
        access: Access,
    ) -> Result<Self, StoreError> {
        if !urls.is_empty() {
            return Ok(Self::Addresses(urls));
        }
        if let Some(dir) = dir {
            return Ok(Self::Directory(dir));
        }

        let variables = environment::read(std::env::vars_os());
        let of_tools = path_in(environment::of_tools(&variables, DATA_DIR))?;
        let of_server = path_in(environment::data_dir_of_server(&variables))?;
        let implied = of_server.clone().unwrap_or_else(|| DEFAULT_DIR.into());
        if let Some(urls) = environment::of_tools(&variables, "url") {
            // The variable has not become a flag, so the command or one of its flags needs files.
            return directory_at(&urls.value, of_tools, implied, trust).map(Self::Directory);
        }
        if let Some(dir) = of_tools {
            return Ok(Self::Directory(dir));
        }

        // An admin socket has no users. The server's directory may also be of another user, or still empty.
        let needs_port = access == Access::Client && trust.has_credentials();
        if of_server.is_some() && !needs_port && has_machine(&implied) {
            return Ok(Self::Directory(implied));
        }
        default_store(implied, trust, access)
    }

    /// Returns a client of the store. Reads the credentials, and asks for a password if necessary.
    pub(crate) fn client(self, trust: TrustArgs) -> Result<Client, StoreError> {
        match self {
            Self::Addresses(urls) => Ok(trust.client(urls)?),
            Self::Directory(dir) => Ok(admin_client(&dir)),
        }
    }
}

/// Returns the directory for a command that needs files and has no flags for a connection.
pub(crate) fn directory(named: Option<PathBuf>) -> Result<PathBuf, StoreError> {
    let variables = environment::read(std::env::vars_os());
    let file = |flag| path_in(environment::of_tools(&variables, flag));
    let mut trust = TrustArgs::default();
    if named.is_none() {
        trust.authority = file("ca-file")?;
        trust.certificate = file("cert-file")?;
        trust.own_key = file("key-file")?;
    }
    match Store::choose(Vec::new(), named, &trust, Access::Files)? {
        Store::Directory(dir) => Ok(dir),
        Store::Addresses(urls) => unreachable!("{urls:?} were chosen for access to files"),
    }
}

/// Returns whether variables name a store, or the implied directory exists. Asks no machine.
pub(crate) fn has_default(variables: &[Variable]) -> bool {
    let dir = environment::data_dir(variables).unwrap_or(OsStr::new(DEFAULT_DIR));
    let dir = home_dir::resolve(dir.into());
    dir.is_ok_and(|dir| dir.exists()) || environment::of_tools(variables, "url").is_some()
}

/// Returns the store of a command for which nothing is named.
fn default_store(dir: PathBuf, trust: &TrustArgs, access: Access) -> Result<Store, StoreError> {
    let address = format!("127.0.0.1:{}", environment::client_port().unwrap_or(DEFAULT_PORT));
    let scheme = if trust.has_authority() { "https://" } else { "" };
    let at_address = Store::Addresses(vec![format!("{scheme}{address}")]);
    if access == Access::Client && cluster_of(&dir).is_none() {
        return Ok(at_address);
    }

    let probed = probe::default_address(&address, trust);
    // After the probe, since a machine that is starting writes its identity before it names its cluster.
    let stored = cluster_of(&dir);
    let advice = access.advice();
    match (probed, stored) {
        (Probed::Cluster(served), Some(stored)) if served != stored => {
            Err(StoreError::TwoClusters { address, served, dir, stored, advice })
        }
        _ if access == Access::Client => Ok(at_address),
        (Probed::NoMachine, _) => Ok(Store::Directory(dir)),
        (Probed::Cluster(_), Some(_)) | (Probed::Unknown, _) if is_in_use(&dir) => {
            Ok(Store::Directory(dir))
        }
        (Probed::Cluster(_), _) | (_, None) if access == Access::Owner => Ok(at_address),
        (Probed::Cluster(_), Some(_)) => Err(StoreError::Abandoned { address, dir, advice }),
        (Probed::Cluster(served), None) => Err(StoreError::NoDirectory { address, served, dir }),
        (Probed::Unknown, _) => Err(StoreError::Unconfirmed { address, dir, advice }),
    }
}

/// Returns a directory of the cluster at the addresses of `ETCD_CLI_URL`. One that is `named` beside them needs no
/// confirmation, so that it can be read while the cluster is down.
fn directory_at(
    list: &OsStr,
    named: Option<PathBuf>,
    implied: PathBuf,
    trust: &TrustArgs,
) -> Result<PathBuf, StoreError> {
    let address = list.to_string_lossy().into_owned();
    let urls: Vec<_> = address.split(',').map(|url| with_client_port(url.to_owned())).collect();
    if urls.iter().any(|url| may_have_password(url)) {
        return Err(TrustError::Address.into());
    }

    let is_named = named.is_some();
    let dir = named.unwrap_or(implied);
    let advice = Access::Files.advice();
    match (probe::first_cluster(&urls, trust), cluster_of(&dir)) {
        (Some(served), Some(stored)) if served != stored => {
            Err(StoreError::TwoClusters { address, served, dir, stored, advice })
        }
        _ if is_named => Ok(dir),
        (Some(_), Some(_)) if is_in_use(&dir) => Ok(dir),
        (Some(_), Some(_)) => Err(StoreError::Abandoned { address, dir, advice }),
        (Some(served), None) => Err(StoreError::NoDirectory { address, served, dir }),
        (None, _) => Err(StoreError::Unconfirmed { address, dir, advice }),
    }
}

/// Returns the cluster of a directory; `None` if it has no machine, or this user cannot read it.
fn cluster_of(dir: &Path) -> Option<ClusterId> {
    Some(identity_of(dir).ok()??.cluster)
}

/// Returns the path in a variable, resolved as that of a flag.
fn path_in(variable: Option<&Variable>) -> Result<Option<PathBuf>, StoreError> {
    let Some(Variable { name, value, .. }) = variable else { return Ok(None) };
    let invalid =
        |why: HomeError| StoreError::Path { variable: name.clone(), why: why.to_string() };
    home_dir::resolve(value.into()).map(Some).map_err(invalid)
}
