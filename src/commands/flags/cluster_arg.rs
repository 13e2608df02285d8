//! The flags that select a running cluster: a client port, or the directory of a local machine.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{StringValueParser, TypedValueParser as _};
use etcd_follow::Client;

use super::store::{Access, Inherited, Store, StoreError};
use super::trust_args::{CONNECTION, TrustArgs};
use super::values::with_client_port;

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
    /// Returns a client of the store; by default, at its client port.
    pub(crate) fn machines(self) -> Result<Client, StoreError> {
        let (store, trust) = self.choose(Access::Client)?;
        store.client(trust)
    }

    /// Returns a client of the store; by default, at its admin socket.
    pub(crate) fn endpoint_or_socket(self) -> Result<Client, StoreError> {
        let (store, trust) = self.choose(Access::Owner)?;
        store.client(trust)
    }

    /// As [`Self::machines`], with the variables for the commands that the caller starts.
    pub(crate) fn machines_for_parent(self) -> Result<(Client, Inherited), StoreError> {
        let (store, trust) = self.choose(Access::Client)?;
        let inherited = Inherited::of(&store, &trust);
        Ok((store.client(trust)?, inherited))
    }

    /// Returns the store, and the credentials for it.
    pub(crate) fn choose(self, access: Access) -> Result<(Store, TrustArgs), StoreError> {
        let Self { url, dir, trust } = self;
        Ok((Store::choose(url, dir, &trust, access)?, trust))
    }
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

    fn urls(line: &str) -> Vec<String> {
        let words = ["etcd"].into_iter().chain(line.split_whitespace());
        let Line { cluster } = Line::try_parse_from(words).unwrap();
        cluster.machines().unwrap().urls().to_vec()
    }

    #[test]
    fn machines_are_those_of_the_line() {
        assert_eq!(urls("-u a:1,b:2 -u c:3"), ["a:1", "b:2", "c:3"]);
        assert_eq!(urls("-u a,b:2"), ["a:4001", "b:2"]);
        assert_eq!(urls("-d node1"), ["unix:node1/admin.sock"]);
    }

    /// The owner of an admin socket has more permissions than the user may have.
    #[test]
    fn certificate_excludes_a_data_directory() {
        let line = "etcd -d node1 --ca-file ca --cert-file alice.crt --key-file alice.key";
        assert!(Line::try_parse_from(line.split(' ')).is_err());
    }
}
