//! The flags that select a running cluster: a client port, or the directory of a local machine.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{StringValueParser, TypedValueParser as _};
use etcd_follow::Client;
use etcd_storage::directory::lock::is_in_use;

use super::environment::{self, is_of_environment};
use super::trust_args::{CONNECTION, TrustArgs};
use super::values::with_client_port;
use crate::shared::{TrustError, admin_client, admin_socket_url, has_machine};

/// The address of a machine in the cluster.
#[derive(Debug, Args)]
pub(crate) struct ClusterArg {
    /// Client port of any machine of the cluster;
    /// with several, the next one is asked if one
    /// fails. The default port is 4001
    #[arg(
        short = 'u',
        help_heading = CONNECTION,
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = StringValueParser::new().map(with_client_port),
        verbatim_doc_comment
    )]
    url: Vec<String>,
    /// Data directory of a machine that runs on
    /// this computer; its owner has the
    /// permissions of root
    #[arg(short = 'd', long = "data-dir", value_name = "DIR", verbatim_doc_comment,
          conflicts_with_all = ["url", "login", "token_file", "certificate"])]
    #[arg(help_heading = CONNECTION)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    trust: TrustArgs,
}

impl ClusterArg {
    /// Returns the client to use; by default, of the default client port. With credentials, the data
    /// directory from the environment is ignored, because an admin socket has no users.
    pub(crate) fn endpoint(mut self) -> Result<Client, TrustError> {
        self.dir = self.dir.filter(|_| !self.trust.has_credentials());
        self.or(default_url)
    }

    /// Returns the client to use; by default, of the admin socket in the default data directory.
    pub(crate) fn endpoint_or_socket(self) -> Result<Client, TrustError> {
        self.or(|| admin_socket_url(Path::new("default.etcd")))
    }

    /// Returns the client for a command that reads or writes keys: of the machines of `-u`; the one in the
    /// data directory, unless there are credentials; or the default client port.
    ///
    /// The data directory from the environment can belong to another user, or be meant for a machine
    /// that does not exist yet. Then it is not used. If its machine is stopped, the command fails:
    /// the default client port can belong to another cluster.
    pub(crate) fn machines(self) -> Result<Client, TrustError> {
        self.machines_unless(|dir| is_of_environment(dir) && !has_machine(dir))
    }

    /// Returns the data directory that [`Self::machines`] would use, if no machine runs there.
    pub(crate) fn stopped(&self) -> Option<&Path> {
        let is_used = self.url.is_empty() && !self.trust.has_credentials();
        let dir = self.dir.as_deref().filter(|dir| is_used && !is_in_use(dir))?;
        (!is_of_environment(dir) || has_machine(dir)).then_some(dir)
    }

    /// As [`Self::machines`], without the data directory if `is_unused` holds for it.
    fn machines_unless(self, is_unused: impl Fn(&Path) -> bool) -> Result<Client, TrustError> {
        let Self { url: urls, dir, trust } = self;
        if urls.is_empty()
            && !trust.has_credentials()
            && let Some(dir) = dir.filter(|dir| !is_unused(dir))
        {
            return Ok(admin_client(&dir));
        }
        let scheme = if trust.has_authority() { "https://" } else { "" };
        trust.client(if urls.is_empty() {
            vec![format!("{scheme}{}", default_url())]
        } else {
            urls
        })
    }

    fn or(self, default: impl FnOnce() -> String) -> Result<Client, TrustError> {
        let local = self.dir.as_deref().map_or_else(default, admin_socket_url);
        self.trust.client(if self.url.is_empty() { vec![local] } else { self.url })
    }
}

/// Returns the address at which a machine on this computer serves clients by default. The same
/// environment can start the machine.
fn default_url() -> String {
    format!("127.0.0.1:{}", environment::client_port().unwrap_or(4001))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        cluster: ClusterArg,
    }

    fn urls(line: &str, is_unused: bool) -> Vec<String> {
        let words = ["etcd"].into_iter().chain(line.split_whitespace());
        let Line { cluster } = Line::try_parse_from(words).unwrap();
        cluster.machines_unless(|_| is_unused).unwrap().urls().to_vec()
    }

    #[test]
    fn machines_are_those_of_the_line_then_of_the_directory_then_the_default() {
        assert_eq!(urls("-u a:1,b:2 -u c:3", false), ["a:1", "b:2", "c:3"]);
        assert_eq!(urls("-u a,b:2", false), ["a:4001", "b:2"]);
        assert_eq!(urls("-d node1", false), ["unix:node1/admin.sock"]);
        assert_eq!(urls("-d node1", true), [default_url()]);
        assert_eq!(urls("", false), [default_url()]);
    }

    /// The owner of an admin socket has more permissions than the user may have.
    #[test]
    fn certificate_excludes_a_data_directory() {
        let line = "etcd -d node1 --ca-file ca --cert-file alice.crt --key-file alice.key";
        assert!(Line::try_parse_from(line.split(' ')).is_err());
    }

    /// The owner of an admin socket is root, whatever the credentials are.
    #[test]
    fn credentials_are_not_used_with_an_admin_socket() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "token").unwrap();
        let line = format!("--token-file {}", file.path().display());
        let words = ["etcd"].into_iter().chain(line.split_whitespace());
        let Line { mut cluster } = Line::try_parse_from(words).unwrap();
        // As the environment sets it.
        cluster.dir = Some("node1".into());
        let machines = cluster.machines_unless(|_| false).unwrap();
        assert_eq!(machines.urls(), [default_url()]);
        assert!(machines.credentials().is_some());
    }
}
