//! The flags with which `etcd undo` writes to the etcd of a mirror.
//!
//! Their defaults are the variables of etcdctl, which name that etcd. So they exclude `--etcdctl-env`, which uses the
//! variables for the mirror.

use std::error::Error;
use std::path::PathBuf;

use clap::Args;
use clap::error::ErrorKind;
use etcd_log::ClusterId;
use etcd_machine::etcd_client::{Connection, Login};

use crate::flags::trust_args::{ask, first_line};
use crate::keys::WriteTo;
use crate::serve::mirror_args::{UrlFlags, parse_urls};
use crate::shared::TrustError;

/// The heading of these flags.
pub(super) const MIRROR: &str = "Mirror";

const FLAGS: UrlFlags =
    UrlFlags { urls: "--write-to", authority: "--write-ca-file", login: "--write-user" };

/// Where and how a mirror's undo is written.
#[derive(Debug, Args)]
#[expect(clippy::doc_markdown, reason = "the comments are the help")]
pub(crate) struct WriteArgs {
    /// Plan on a mirror, and write to its etcd at
    /// these client URLs
    #[arg(long, value_name = "URL,...", value_delimiter = ',', verbatim_doc_comment)]
    #[arg(conflicts_with = "etcdctl_env", help_heading = MIRROR)]
    write_to: Vec<String>,
    /// Use several transactions if one would
    /// exceed the limits of etcd
    #[arg(long, requires = "write_to", help_heading = MIRROR, verbatim_doc_comment)]
    in_parts: bool,
    /// After a restore of etcd, accept the
    /// cluster with this id as its successor
    #[arg(long, value_name = "ID", requires = "write_to", help_heading = MIRROR)]
    #[arg(verbatim_doc_comment)]
    write_to_cluster: Option<ClusterId>,
    /// Trust this CA [default: ETCDCTL_CACERT]
    #[arg(long, value_name = "FILE", requires = "write_to", help_heading = MIRROR)]
    write_ca_file: Option<PathBuf>,
    /// Show this certificate
    /// [default: ETCDCTL_CERT]
    #[arg(long, value_name = "FILE", requires_all = ["write_to", "write_key_file"])]
    #[arg(help_heading = MIRROR, verbatim_doc_comment)]
    write_cert_file: Option<PathBuf>,
    /// Its private key [default: ETCDCTL_KEY]
    #[arg(long, value_name = "FILE", requires = "write_cert_file", help_heading = MIRROR)]
    write_key_file: Option<PathBuf>,
    /// Log in as this user, and ask for the
    /// password [default: ETCDCTL_USER, with
    /// ETCDCTL_PASSWORD]
    #[arg(long, value_name = "USER", requires = "write_to")]
    #[arg(help_heading = MIRROR, verbatim_doc_comment)]
    write_user: Option<String>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE", requires = "write_user", help_heading = MIRROR)]
    write_password_file: Option<PathBuf>,
}

impl WriteArgs {
    /// Returns the destination, if there is one. Reads the password, or asks for it.
    pub(super) fn destination(&self) -> Result<Option<WriteTo>, Box<dyn Error>> {
        if self.write_to.is_empty() {
            return Ok(None);
        }
        let invalid = |why: &str| clap::Error::raw(ErrorKind::InvalidValue, format!("{why}\n"));
        let file = |flag: &Option<PathBuf>, name: &str| {
            flag.clone().or_else(|| variable(name).map(PathBuf::from))
        };
        let authority = file(&self.write_ca_file, "ETCDCTL_CACERT");
        let identity = file(&self.write_cert_file, "ETCDCTL_CERT")
            .zip(file(&self.write_key_file, "ETCDCTL_KEY"));
        if identity.is_some() && authority.is_none() {
            return Err(invalid(
                "a certificate needs a CA; set --write-ca-file, or ETCDCTL_CACERT",
            )
            .into());
        }
        let urls = parse_urls(&self.write_to, authority.is_some(), &FLAGS)
            .map_err(|why| invalid(&why.0))?;
        let connection = Connection { urls, authority, identity, login: self.login()? };
        Ok(Some(WriteTo { connection, in_parts: self.in_parts, cluster: self.write_to_cluster }))
    }

    fn login(&self) -> Result<Option<Login>, TrustError> {
        // The password of the environment belongs to its user, not to another one.
        let (login, separate) = match (&self.write_user, variable("ETCDCTL_USER")) {
            (Some(user), _) => {
                let file = self.write_password_file.as_ref();
                (user.clone(), file.map(|path| first_line("password", path)).transpose()?)
            }
            (None, Some(user)) => (user, variable("ETCDCTL_PASSWORD")),
            (None, None) => return Ok(None),
        };
        let (user, password) = match (separate, login.split_once(':')) {
            (Some(password), _) => (login.as_str(), password),
            (None, Some((user, password))) => (user, password.to_owned()),
            (None, None) => {
                let prompt = format!("Password for {login} in etcd: ");
                (login.as_str(), ask(&prompt).map_err(TrustError::Password)?)
            }
        };
        Ok(Some(Login::Password(user.to_owned(), password)))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
