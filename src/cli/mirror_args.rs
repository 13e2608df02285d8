//! The flags that make a machine a mirror of an etcd.

use std::path::PathBuf;

use clap::Args;

use super::trust_args::{first_line, may_have_password};
use crate::etcd_client::{Connection, Login};
use crate::mirror::MirrorOptions;
use crate::tools::TrustError;

const HEADING: &str = "Mirror";

/// Which etcd to mirror, and how to read it.
#[derive(Debug, Args)]
pub(super) struct MirrorArgs {
    /// Record the history of the etcd with these
    /// client URLs, and refuse writes of keys
    #[arg(long, value_name = "URL,...", value_delimiter = ',', verbatim_doc_comment)]
    #[arg(help_heading = HEADING)]
    mirror: Vec<String>,

    /// Trust this CA for that etcd
    #[arg(long, value_name = "FILE", requires = "mirror", help_heading = HEADING)]
    mirror_ca_file: Option<PathBuf>,

    /// Show it this certificate
    #[arg(long, value_name = "FILE", requires_all = ["mirror_ca_file", "mirror_key_file"])]
    #[arg(help_heading = HEADING)]
    mirror_cert_file: Option<PathBuf>,

    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "mirror_cert_file", help_heading = HEADING)]
    mirror_key_file: Option<PathBuf>,

    /// Log in as this user, who must be able to
    /// read all keys
    #[arg(long, value_name = "USER", requires_all = ["mirror", "mirror_password_file"])]
    #[arg(help_heading = HEADING, verbatim_doc_comment)]
    mirror_user: Option<String>,

    /// Read its password from this file
    #[arg(long, value_name = "FILE", requires = "mirror_user", help_heading = HEADING)]
    mirror_password_file: Option<PathBuf>,

    /// Leave a gap instead of catching up with
    /// more revisions, which slows etcd down
    #[arg(long, value_name = "N", default_value_t = 20_000, requires = "mirror")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(help_heading = HEADING, verbatim_doc_comment)]
    mirror_backlog: u64,
}

impl MirrorArgs {
    /// Returns the options, if the machine is a mirror. Reads the password.
    pub(super) fn into_options(self) -> Result<Option<MirrorOptions>, TrustError> {
        if self.mirror.is_empty() {
            return Ok(None);
        }
        if self.mirror.iter().any(|url| may_have_password(url)) {
            return Err(TrustError::Address);
        }
        let password = self.mirror_password_file.map(|path| first_line("password", &path));
        let login = self.mirror_user.zip(password.transpose()?);
        let source = Connection {
            urls: self.mirror,
            authority: self.mirror_ca_file,
            identity: self.mirror_cert_file.zip(self.mirror_key_file),
            login: login.map(|(user, password)| Login::Password(user, password)),
        };
        Ok(Some(MirrorOptions { source, max_backlog: self.mirror_backlog }))
    }
}
