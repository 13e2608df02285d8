//! Where an etcd is, and what authenticates its client.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use etcd_base::tls::{ClientTls, TlsFileError};

/// The port of a URL that names none.
const DEFAULT_PORT: u16 = 2379;

/// How to reach an etcd.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    /// The client URLs of its members. The scheme and the port may be missing.
    pub urls: Vec<String>,
    /// The file with the certificate authority.
    pub authority: Option<PathBuf>,
    /// The files with a certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The user.
    pub login: Option<Login>,
}

/// What authenticates a client, besides its certificate.
#[derive(Clone)]
pub enum Login {
    /// A user and its password.
    Password(String, String),
    /// A token that etcd has issued or accepts.
    Token(String),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login")
    }
}

impl Connection {
    /// Returns the URLs, each with its scheme and its port.
    pub fn complete_urls(&self) -> Vec<String> {
        let complete = |url: &String| {
            if let Some((scheme, path)) = socket_of(url) {
                return format!("{scheme}://{path}");
            }
            let implied = if self.authority.is_some() { "https" } else { "http" };
            let (scheme, address) = url.split_once("://").unwrap_or((implied, url));
            let address = address.trim_end_matches('/');
            let has_port = address.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
            let port = if has_port { String::new() } else { format!(":{DEFAULT_PORT}") };
            format!("{scheme}://{address}{port}")
        };
        self.urls.iter().map(complete).collect()
    }

    /// Returns whether it has a user or a certificate.
    pub fn has_credentials(&self) -> bool {
        self.login.is_some() || self.identity.is_some()
    }

    /// Returns whether it has only Unix sockets that not every user may use. One that is missing counts as such.
    pub fn has_private_socket(&self) -> bool {
        self.urls
            .iter()
            .all(|url| socket_of(url).is_some_and(|(_, path)| !is_public(path.as_ref())))
    }

    /// Reads the files for TLS; `None` without a certificate authority.
    pub fn read_tls(&self) -> Result<Option<ClientTls>, TlsFileError> {
        let read = |path: PathBuf| ClientTls::for_etcd(&[path], self.identity.clone());
        self.authority.clone().map(read).transpose()
    }
}

fn is_public(socket: &Path) -> bool {
    const OTHERS_WRITE: u32 = 0o002;
    const OTHERS_SEARCH: u32 = 0o001;
    let permits = |path: &Path, right| path.metadata().is_ok_and(|it| it.mode() & right != 0);
    socket.canonicalize().is_ok_and(|path| {
        permits(&path, OTHERS_WRITE)
            && path.ancestors().skip(1).all(|it| permits(it, OTHERS_SEARCH))
    })
}

/// Returns the scheme and the path of a Unix socket. As for etcdctl, `//` is optional.
pub fn socket_of(url: &str) -> Option<(&str, &str)> {
    let (scheme, path) = url.split_once(':')?;
    matches!(scheme, "unix" | "unixs").then(|| (scheme, path.strip_prefix("//").unwrap_or(path)))
}
