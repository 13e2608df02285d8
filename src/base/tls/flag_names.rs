//! Which flags advice about TLS names: this program's own, or those of etcd.
//!
//! Ports without TLS give such advice too, and have no configuration that could carry the choice. It is a property of
//! the process, as its command line is.

use std::sync::OnceLock;

static FOR_CLIENTS: OnceLock<FlagNames> = OnceLock::new();
static FOR_PEERS: OnceLock<FlagNames> = OnceLock::new();

/// The kind of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortKind {
    /// A port for clients, the web page or monitoring.
    Clients,
    /// The port for other machines.
    Peers,
}

/// The flags with which the user has set up a kind of port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagNames {
    Own,
    Etcd,
}

impl PortKind {
    /// Returns the flags that advice about this port names.
    pub fn flag_names(self) -> FlagNames {
        self.choice().get().copied().unwrap_or(FlagNames::Own)
    }

    /// Sets them, unless that has been done.
    pub fn set_flag_names(self, names: FlagNames) {
        self.choice().get_or_init(|| names);
    }

    fn choice(self) -> &'static OnceLock<FlagNames> {
        match self {
            Self::Clients => &FOR_CLIENTS,
            Self::Peers => &FOR_PEERS,
        }
    }
}

/// Returns the settings that enable TLS between machines.
pub fn peer_tls_flags() -> &'static str {
    match PortKind::Peers.flag_names() {
        FlagNames::Own => "--server-cert, --server-key and --server-ca-file",
        FlagNames::Etcd => "https://, --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
    }
}
