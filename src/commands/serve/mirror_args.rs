//! The flags that make a machine a mirror of an etcd.

use std::error::Error;
use std::path::PathBuf;

use clap::Args;
use etcd_machine::etcd_client::{Connection, Login, socket_of};
use etcd_machine::mirror::MirrorOptions;

use super::settings::SettingError;
use crate::flags::trust_args::first_line;
use crate::flags::values::parse_host_and_port;
use crate::shared::TrustError;

const HEADING: &str = "Mirror";

/// Which etcd to mirror, and how to read it.
#[derive(Debug, Args)]
pub(crate) struct MirrorArgs {
    /// Record the history of the etcd with these
    /// client URLs, in ./mirror.etcd or -d, and
    /// refuse writes of keys
    #[arg(long, value_name = "URL,...", value_delimiter = ',', verbatim_doc_comment)]
    #[arg(help_heading = HEADING)]
    mirror: Vec<String>,

    /// Accept etcd's certificate from this CA
    #[arg(long, value_name = "FILE", requires = "mirror", help_heading = HEADING)]
    mirror_ca_file: Option<PathBuf>,

    /// Authenticate to etcd with this certificate
    #[arg(long, value_name = "FILE", requires_all = ["mirror_ca_file", "mirror_key_file"])]
    #[arg(help_heading = HEADING)]
    mirror_cert_file: Option<PathBuf>,

    /// Private key of --mirror-cert-file
    #[arg(long, value_name = "FILE", requires = "mirror_cert_file", help_heading = HEADING)]
    mirror_key_file: Option<PathBuf>,

    /// Authenticate to etcd as this user, who
    /// must be able to read all keys
    #[arg(long, value_name = "USER", requires_all = ["mirror", "mirror_password_file"])]
    #[arg(help_heading = HEADING, verbatim_doc_comment)]
    mirror_user: Option<String>,

    /// Read that user's password from this file
    #[arg(long, value_name = "FILE", requires = "mirror_user", help_heading = HEADING)]
    mirror_password_file: Option<PathBuf>,

    /// Leave a gap instead of catching up with
    /// more revisions, which would slow etcd
    /// down
    #[arg(long, value_name = "N", default_value_t = 20_000, requires = "mirror")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(help_heading = HEADING, verbatim_doc_comment)]
    mirror_backlog: u64,
}

impl MirrorArgs {
    pub(crate) fn is_given(&self) -> bool {
        !self.mirror.is_empty()
    }

    /// Returns the options, if the machine is a mirror. Reads the password, and checks the files for TLS.
    pub(crate) fn into_options(self) -> Result<Option<MirrorOptions>, Box<dyn Error>> {
        if !self.is_given() {
            return Ok(None);
        }
        let urls = parse_urls(&self.mirror, self.mirror_ca_file.is_some(), &FLAGS)?;
        let password = self.mirror_password_file.map(|path| first_line("password", &path));
        let login = self.mirror_user.zip(password.transpose()?);
        let source = Connection {
            urls,
            authority: self.mirror_ca_file,
            identity: self.mirror_cert_file.zip(self.mirror_key_file),
            login: login.map(|(user, password)| Login::Password(user, password)),
        };
        source.read_tls().map_err(TrustError::Tls)?;
        Ok(Some(MirrorOptions {
            is_protected: source.has_credentials(),
            has_private_socket: source.has_private_socket(),
            source,
            max_backlog: self.mirror_backlog,
        }))
    }
}

/// The names of the flags with the URLs of an etcd, and with the means to reach it.
pub(crate) struct UrlFlags {
    pub urls: &'static str,
    pub authority: &'static str,
    pub(crate) login: &'static str,
}

const FLAGS: UrlFlags = UrlFlags {
    urls: "--mirror",
    authority: "--mirror-ca-file",
    login: "--mirror-user and --mirror-password-file",
};

/// Parses a list, in which spaces and empty items do not count. Unlike an error of clap, this one does not show
/// the URL, which may have a password.
pub(crate) fn parse_urls(
    items: &[String],
    has_authority: bool,
    flags: &UrlFlags,
) -> Result<Vec<String>, SettingError> {
    let items = items.iter().map(|it| it.trim()).filter(|it| !it.is_empty());
    let urls = items.zip(1_usize..).map(|(url, number)| {
        parse_url(url, has_authority, flags)
            .map_err(|why| SettingError(format!("URL {number} of {} {why}", flags.urls)))
    });
    let urls = urls.collect::<Result<Vec<_>, _>>()?;
    if urls.is_empty() {
        return Err(SettingError(format!("{} needs a URL like http://10.0.0.1:2379", flags.urls)));
    }
    Ok(urls)
}

/// Returns a URL with its scheme in lower case. The scheme and the port may be missing.
fn parse_url(url: &str, has_authority: bool, flags: &UrlFlags) -> Result<String, String> {
    let (scheme, address) = socket_of(url).or_else(|| url.split_once("://")).unwrap_or(("", url));
    let (scheme, address) = (scheme.to_lowercase(), address.trim_end_matches('/'));
    let is_host = parse_host_and_port(address).is_ok()
        || parse_host_and_port(&format!("{address}:1")).is_ok();
    match &*scheme {
        "https" | "unixs" if !has_authority => Err(format!("uses TLS; set {}", flags.authority)),
        "unix" | "unixs" if address.is_empty() => Err("lacks the path of the socket".into()),
        "" | "http" | "https" if address.contains('@') => {
            Err(format!("has a user; set {} instead", flags.login))
        }
        "" | "http" | "https" if address.contains('/') => Err("has a path; remove it".into()),
        "" | "http" | "https" if !is_host => Err("has an invalid host or port".into()),
        "" => Ok(address.to_owned()),
        "http" | "https" | "unix" | "unixs" => Ok(format!("{scheme}://{address}")),
        _ => Err("has an unknown scheme; use http, https, unix or unixs".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_write_them() {
        let items = ["HTTPS://a:1/", " b ", "", "[::1]", "unix:/run/s"].map(str::to_owned);
        let urls = parse_urls(&items, true, &FLAGS).unwrap();
        assert_eq!(urls, ["https://a:1", "b", "[::1]", "unix:///run/s"]);
        for url in ["https://a", "tcp://a:1", "a:1/v3", "a:b", "a b", "http://", "unix:", "u:p@a"] {
            assert!(parse_url(url, false, &FLAGS).is_err(), "{url}");
        }
    }
}
