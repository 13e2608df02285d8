//! The flags for the credentials of requests: trusted CAs and client authentication.

use std::io::{self, BufRead as _, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Args;
use etcd_base::tls::ClientTls;
use etcd_base::util::text_file::text;
use etcd_follow::Client;
use percent_encoding::percent_decode_str;

use crate::shared::{TrustError, client_of};

/// The heading of these flags in the help.
pub(crate) const CONNECTION: &str = "Connection";

/// The credentials of requests.
#[derive(Debug, Default, Args)]
pub(crate) struct TrustArgs {
    /// Accept a machine's certificate from this CA
    #[arg(long = "ca-file", alias = "cacert", value_name = "FILE")]
    #[arg(help_heading = CONNECTION)]
    pub authority: Option<PathBuf>,
    /// Authenticate with this certificate
    #[arg(long = "cert-file", alias = "cert", value_name = "FILE")]
    #[arg(requires_all = ["authority", "own_key"], help_heading = CONNECTION)]
    pub certificate: Option<PathBuf>,
    /// Private key of --cert-file
    #[arg(long = "key-file", value_name = "FILE", requires = "certificate")]
    #[arg(help_heading = CONNECTION)]
    pub(crate) own_key: Option<PathBuf>,
    /// Authenticate as this user. Without a
    /// password, ask on the terminal, or read
    /// it from the standard input
    #[arg(id = "login", long = "user", value_name = "USER[:PASSWORD]", verbatim_doc_comment)]
    #[arg(help_heading = CONNECTION)]
    login: Option<String>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE", requires = "login")]
    #[arg(help_heading = CONNECTION)]
    password_file: Option<PathBuf>,
    /// Authenticate with the token in this file
    #[arg(long, value_name = "FILE", conflicts_with = "login")]
    #[arg(help_heading = CONNECTION)]
    pub(crate) token_file: Option<PathBuf>,
    // `etcdctl::merge` turns the next two into other flags before the line is parsed.
    /// Like -u. The flags --cacert, --cert and
    /// --key of etcdctl are accepted, too
    #[arg(id = "endpoints", long = "endpoints", value_name = "URL,...", verbatim_doc_comment)]
    #[arg(help_heading = CONNECTION)]
    _endpoints: Vec<String>,
    /// Connect as etcdctl does, with its
    /// variables ETCDCTL_*
    #[arg(id = "etcdctl_env", long = "etcdctl-env", verbatim_doc_comment)]
    #[arg(help_heading = CONNECTION)]
    pub etcdctl_env: bool,
}

impl TrustArgs {
    /// Returns whether a user, a token or a certificate is given.
    pub(crate) fn has_credentials(&self) -> bool {
        self.login.is_some() || self.token_file.is_some() || self.certificate.is_some()
    }

    /// Returns whether a certificate authority is given, as TLS requires.
    pub(crate) fn has_authority(&self) -> bool {
        self.authority.is_some()
    }

    /// Returns the user and its password. As in curl, the name ends at the first colon, and has `%3A` for one of its own.
    pub(crate) fn password(&self) -> Result<Option<(String, String)>, TrustError> {
        let Some(login) = &self.login else { return Ok(None) };
        let (user, given) = login.split_once(':').map_or((&**login, None), |it| (it.0, Some(it.1)));
        let password = match (&self.password_file, given) {
            (Some(path), _) => first_line("password", path)?,
            (None, Some(password)) => password.to_owned(),
            (None, None) => ask(&format!("Password for {user}: ")).map_err(TrustError::Password)?,
        };
        Ok(Some((percent_decode_str(user).decode_utf8_lossy().into_owned(), password)))
    }

    /// Returns the user as it is written, and the file of its password, if both are given.
    pub(super) fn user_with_password_file(&self) -> Option<(&str, &Path)> {
        let user = self.login.as_ref()?.split(':').next()?;
        Some((user, self.password_file.as_ref()?))
    }

    /// Gives a client the certificates, if there are any.
    pub(super) fn with_tls(&self, client: Client) -> Result<Client, TrustError> {
        let Some(authority) = &self.authority else { return Ok(client) };
        let own = self.certificate.clone().zip(self.own_key.clone());
        Ok(client.tls(ClientTls::open(authority, own)?.config()))
    }

    /// Returns a client of these machines. Reads the files, and asks for a password if necessary.
    pub(crate) fn client(self, urls: Vec<String>) -> Result<Client, TrustError> {
        if urls.iter().any(|url| may_have_password(url)) {
            return Err(TrustError::Address);
        }
        let client = self.with_tls(client_of(urls))?;
        if let Some((user, password)) = self.password()? {
            return Ok(client.password(&user, &password));
        }
        let Some(path) = self.token_file else { return Ok(client) };
        client.token(&first_line("token", &path)?).map_err(|_| {
            let why = "it has characters that a token cannot have";
            let source = io::Error::new(io::ErrorKind::InvalidData, why);
            TrustError::Secret { what: "token", path, source }
        })
    }
}

/// Returns whether an address looks like `-u USER:PASSWORD` of curl, or like a URL with a password.
/// The error of a connection would show it.
pub(crate) fn may_have_password(url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let port = address.trim_end_matches('/').rsplit_once(':').map(|(_, port)| port);
    let is_invalid = address.contains('@') || port.is_some_and(|it| it.parse::<u16>().is_err());
    is_invalid && !url.starts_with("unix:") && !url.starts_with("unixs:")
}

/// Reads a secret from the first line of a file.
pub(crate) fn first_line(what: &'static str, path: &Path) -> Result<String, TrustError> {
    let failed = |source| TrustError::Secret { what, path: path.to_owned(), source };
    let line = std::fs::read(path).and_then(line_of).map_err(failed)?;
    let empty = || failed(io::Error::new(io::ErrorKind::InvalidData, "its first line is empty"));
    Some(line).filter(|line| !line.is_empty()).ok_or_else(empty)
}

/// Returns the first line of a text. Lines end with LF, CR LF, or CR.
fn line_of(bytes: Vec<u8>) -> io::Result<String> {
    let text = text(bytes)?;
    Ok(text.split(['\r', '\n']).next().unwrap_or_default().to_owned())
}

/// Reads a password from the terminal without echo, or from the first line of standard input.
pub(crate) fn ask(prompt: &str) -> io::Result<String> {
    let password = if io::stdin().is_terminal() {
        rpassword::prompt_password(prompt)?
    } else {
        let mut line = Vec::new();
        io::stdin().lock().read_until(b'\n', &mut line)?;
        line_of(line)?
    };
    let empty = || io::Error::new(io::ErrorKind::InvalidInput, "it is empty");
    if password.is_empty() { Err(empty()) } else { Ok(password) }
}
