//! The flags of etcd for addresses and members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};

use clap::{Args, ValueEnum};
use etcd_server::api::{CLIENT_PORT, ETCD_PORT, ListenAddress, PortRole};
use etcd_server::process::Options;
use etcd_storage::directory::data_dir::may_have_plain_peers;

use super::values::{ClientUrl, List, Url, list, parse_member};
use crate::flags::values::{parse_host, parse_own_host};

/// The id of the group of these flags. With any of them, the default ports are those of etcd.
pub(crate) const HAS_NETWORK: &str = "network_of_etcd";

#[derive(Debug, Args)]
#[group(id = HAS_NETWORK)]
pub(crate) struct NetworkArgs {
    /// Serve clients at these URLs, also unix:// and unixs://
    #[arg(long, value_name = "URL,...", value_parser = list(ClientUrl::parse))]
    #[arg(conflicts_with_all = ["address", "client_port", "etcd_port"])]
    listen_client_urls: Option<List<ClientUrl>>,

    /// Serve clients at these URLs, too
    #[arg(long, value_name = "URL,...", value_parser = list(ClientUrl::parse))]
    listen_client_http_urls: Option<List<ClientUrl>>,

    /// Serve other machines at these URLs
    #[arg(long, value_name = "URL,...", value_parser = list(Url::parse))]
    #[arg(conflicts_with_all = ["address", "peer_port"])]
    listen_peer_urls: Option<List<Url>>,

    /// Serve metrics and health checks at these URLs
    #[arg(long, value_name = "URL,...", value_parser = list(ClientUrl::parse))]
    listen_metrics_urls: Option<List<ClientUrl>>,

    /// Announce these URLs to clients
    #[arg(long, value_name = "URL,...", value_parser = list(ClientUrl::parse))]
    #[arg(conflicts_with = "advertise_client")]
    advertise_client_urls: Option<List<ClientUrl>>,

    /// Announce these URLs; other machines use the first
    #[arg(long, value_name = "URL,...", value_parser = list(Url::parse))]
    #[arg(conflicts_with = "advertise_peer")]
    initial_advertise_peer_urls: Option<List<Url>>,

    /// The machines of the cluster, in any order
    #[arg(long, value_name = "NAME=URL,...", value_parser = list(parse_member))]
    pub(super) initial_cluster: Option<List<(String, Url)>>,

    /// With existing, never create a cluster
    #[arg(long, value_name = "new|existing", hide_possible_values = true, ignore_case = true)]
    initial_cluster_state: Option<ClusterState>,

    /// As --allowed-hosts; * for the default
    #[arg(long, value_name = "HOST,...", value_parser = list(parse_allowed_host))]
    host_whitelist: Option<List<Option<String>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ClusterState {
    New,
    Existing,
}

/// Parses a host; `None` stands for all.
fn parse_allowed_host(text: &str) -> Result<Option<String>, String> {
    (text != "*").then(|| parse_own_host(text)).transpose()
}

fn items<T>(list: Option<&List<T>>) -> &[T] {
    list.map_or(&[], |List(all)| all)
}

impl NetworkArgs {
    /// Returns whether this machine's URLs for clients or peers are set.
    pub(super) fn has_own_urls(&self) -> bool {
        let clients =
            [&self.listen_client_urls, &self.listen_client_http_urls, &self.advertise_client_urls];
        let peers = [&self.listen_peer_urls, &self.initial_advertise_peer_urls];
        clients.iter().any(|it| it.is_some()) || peers.iter().any(|it| it.is_some())
    }

    pub(crate) fn has_client_listeners(&self) -> bool {
        self.listen_client_urls.is_some()
    }

    pub(super) fn is_given(&self) -> bool {
        self.has_own_urls()
            || self.listen_metrics_urls.is_some()
            || self.initial_cluster.is_some()
            || self.initial_cluster_state.is_some()
            || self.host_whitelist.is_some()
    }

    pub(super) fn apply(&self, options: &mut Options, errors: &mut Vec<String>) {
        options.logs_ready_line = self.is_given();
        self.apply_to_clients(options, errors);
        self.apply_to_peers(options, errors);
        let hosts: Option<Vec<_>> = items(self.host_whitelist.as_ref()).iter().cloned().collect();
        options.allowed_hosts.extend(hosts.unwrap_or_default());
        if options.listen.clients.iter().all(|(at, _)| at.is_local()) {
            // Such ports refuse other names than `localhost`, but that of a computer may lead there, too.
            let lists = [&self.listen_client_urls, &self.advertise_client_urls];
            for url in lists.into_iter().flat_map(|list| items(list.as_ref())) {
                if let ClientUrl::Port(url) = url {
                    options.allowed_hosts.extend(parse_host(&url.host));
                }
            }
        }
    }

    fn apply_to_clients(&self, options: &mut Options, errors: &mut Vec<String>) {
        let (has_tls, listen) = (options.tls.is_for_clients(), &mut options.listen);
        if self.listen_client_urls.is_some() {
            listen.clients.clear();
        } else if let Some((own, _)) = listen.first_port()
            && self.is_given()
            && own.port() == ETCD_PORT
        {
            // A setting that names no port for clients must not close their usual one.
            let loopback =
                if own.ip().is_loopback() { own.ip() } else { Ipv4Addr::LOCALHOST.into() };
            listen.clients_if_free = Some(SocketAddr::new(loopback, CLIENT_PORT));
        }
        let lists = [&self.listen_client_urls, &self.listen_client_http_urls];
        for url in lists.into_iter().flat_map(|list| items(list.as_ref())) {
            let port = listener(url, true, has_tls, errors);
            if port.0.as_port().is_some_and(|at| at.port() == 0) || !listen.clients.contains(&port)
            {
                listen.clients.push(port);
            }
        }
        for url in items(self.listen_metrics_urls.as_ref()) {
            listen.monitoring.push(listener(url, false, has_tls, errors));
        }
        errors.extend(listen.check_tls(has_tls).err());
        let all = items(self.advertise_client_urls.as_ref()).iter().map(|it| match it {
            ClientUrl::Port(url) => url.to_string(),
            ClientUrl::Socket(path, has_tls) => ListenAddress::Socket(path.clone()).url(*has_tls),
        });
        options.of_etcd.client_urls = all.clone().collect();
        let advertised = all.clone().find(|url| url.starts_with("http"));
        let first = listen.first_port().map_or(Ipv4Addr::LOCALHOST.into(), |(at, _)| at.ip());
        if self.listen_client_urls.is_some() && advertised.is_none() && first.is_unspecified() {
            errors.push(format!(
                "clients cannot use the address {first}; set --advertise-client-urls"
            ));
        }
        options.client_url = advertised;
    }

    fn apply_to_peers(&self, options: &mut Options, errors: &mut Vec<String>) {
        let listened = items(self.listen_peer_urls.as_ref());
        let advertised = items(self.initial_advertise_peer_urls.as_ref());
        let listed = items(self.initial_cluster.as_ref());
        // etcd's way to TLS gives the members certificates first, and changes their URLs afterwards.
        let may_lack_tls = options.tls.peers.is_some()
            && listened.windows(2).all(|pair| pair[0].has_tls == pair[1].has_tls)
            && !options.start_empty
            && may_have_plain_peers(&options.data_dir);
        let plain = listened.iter().find(|url| may_lack_tls && !url.has_tls);
        if let Some(url) = plain {
            tracing::warn!(
                "anyone who reaches {url} can act as a machine; once all machines have certificates, change --listen-peer-urls to https://"
            );
            options.tls.plain_too = true;
        }
        if !may_lack_tls {
            let all = listened.iter().chain(advertised).chain(listed.iter().map(|(_, url)| url));
            errors.extend(wrong_scheme(all, options.tls.is_for_peers()));
        }
        if !listened.is_empty() {
            options.listen.peers = listened.iter().map(|url| resolve(url, errors)).collect();
        }
        let named =
            listed.iter().filter(|(name, _)| advertised.is_empty() && *name == options.name);
        let all = advertised.iter().chain(named.map(|(_, url)| url));
        let has_tls = options.tls.is_for_peers() && plain.is_none();
        options.of_etcd.peer_urls =
            all.map(|url| Url { has_tls, ..url.clone() }.to_string()).collect();
        let members = members(listed);
        let own = advertised.first().or_else(|| members.get(&*options.name).copied());
        options.advertise_peer = options.advertise_peer.take().or(own.map(Url::address));
        if let Some(all) =
            listened.first().filter(|_| options.listen.peers[0].ip().is_unspecified())
            && listed.is_empty()
            && options.join.is_empty()
        {
            // The default of etcd, which is enough for a machine that is alone.
            options.advertise_peer.get_or_insert_with(|| format!("localhost:{}", all.port));
        }
        options.may_found = self.initial_cluster_state != Some(ClusterState::Existing);
        let is_own = |url: &Url| {
            advertised.contains(url) || (advertised.is_empty() && listened.contains(url))
        };
        let asked: BTreeSet<_> = listed.iter().map(|(_, url)| url.address()).collect();
        if !options.may_found {
            let others = members.iter().filter(|(name, _)| **name != options.name);
            options.join.extend(others.map(|(_, url)| url.address()));
        } else if members.len() > 1 {
            options.join.extend(members.values().map(|url| url.address()));
        } else if !listed.iter().all(|(_, url)| is_own(url)) {
            // It may be a copy of another machine's settings. Asking there tells.
            options.join.extend(asked);
        }
        if !options.join.is_empty() {
            errors.extend(without_port(advertised.iter().chain(listed.iter().map(|(_, url)| url))));
        }
    }
}

/// Returns the error for the first peer URL with port 0, which only a member that is alone may have.
fn without_port<'u>(mut urls: impl Iterator<Item = &'u Url>) -> Option<String> {
    let url = urls.find(|url| url.port == 0)?;
    Some(format!("other members cannot connect to {url}; choose a port other than 0"))
}

/// Returns the error for the first peer URL that does not fit the settings for TLS.
fn wrong_scheme<'u>(mut urls: impl Iterator<Item = &'u Url>, has_tls: bool) -> Option<String> {
    let url = urls.find(|url| url.has_tls != has_tls)?;
    Some(if has_tls {
        format!("the machines are set to use TLS, but {url} has none; use https://")
    } else {
        format!(
            "{url} needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or --peer-auto-tls"
        )
    })
}

/// The names and addresses of members, in the order in which all machines have them.
#[derive(Clone, Debug)]
pub(crate) struct Members(pub(crate) Vec<(String, String)>);

/// Parses the value of `--initial-cluster`.
pub(crate) fn parse_members(text: &str) -> Result<Members, String> {
    let List(listed) = list(parse_member)(text)?;
    if let Some(error) = without_port(listed.iter().map(|(_, url)| url)) {
        return Err(error);
    }
    let members = members(&listed).into_iter().map(|(name, url)| (name.to_owned(), url.address()));
    Ok(Members(members.collect()))
}

/// Returns one URL of each member, so that all machines get the same list from any order.
fn members(listed: &[(String, Url)]) -> BTreeMap<&str, &Url> {
    let mut members = BTreeMap::new();
    for (name, url) in listed {
        let first = members.entry(name.as_str()).or_insert(url);
        *first = url.min(first);
    }
    members
}

/// Returns where and how to listen. `is_etcd` is for its role, `has_tls` whether clients have a certificate.
fn listener(
    url: &ClientUrl,
    is_etcd: bool,
    has_tls: bool,
    errors: &mut Vec<String>,
) -> (ListenAddress, PortRole) {
    let (address, needs_tls) = match url {
        ClientUrl::Port(url) => (ListenAddress::Port(resolve(url, errors)), url.has_tls),
        ClientUrl::Socket(path, has_tls) => (ListenAddress::Socket(path.clone()), *has_tls),
    };
    if needs_tls && !has_tls {
        let url = address.url(true);
        errors.push(format!("{url} needs --cert-file and --key-file, or --auto-tls"));
    }
    (address, PortRole { is_etcd, is_plain: !needs_tls })
}

/// Returns the address to listen on, or after an error, one without a port. Like etcd, it prefers IPv4.
fn resolve(url: &Url, errors: &mut Vec<String>) -> SocketAddr {
    let found =
        url.address().to_socket_addrs().ok().and_then(|it| it.min_by_key(SocketAddr::is_ipv6));
    errors.extend(found.is_none().then(|| format!("cannot listen at {url}: unknown host")));
    found.unwrap_or((Ipv4Addr::LOCALHOST, 0).into())
}
