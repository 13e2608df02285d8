//! The machines that a client can use: the given ones, and those that their cluster reports.

use etcd_log::ClusterId;

/// The scheme of addresses that require TLS.
pub(crate) const TLS_SCHEME: &str = "https://";

/// The scheme of admin sockets.
pub(crate) const SOCKET_SCHEME: &str = "unix:";

/// The maximum number of machines accepted from the cluster's list, which limits the effect of a
/// wrong response.
const MAX_LEARNED: usize = 64;

/// The known machines, and the one in use.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    /// The URLs from the configuration. They are always kept.
    pub(crate) given: Vec<String>,
    /// The URLs that the cluster has reported.
    learned: Vec<String>,
    /// The cluster that has reported them.
    cluster: Option<ClusterId>,
    /// The position of the machine in use, among the given and then the reported ones.
    current: usize,
}

impl Addresses {
    pub(crate) fn new(given: Vec<String>) -> Self {
        Self { given, learned: Vec::new(), cluster: None, current: 0 }
    }

    /// Returns the given addresses, each with its scheme. The error is the first invalid address, or
    /// empty if there is none at all.
    pub(crate) fn validated(&self, has_tls: bool) -> Result<Self, String> {
        let given = self.given.iter().map(|url| validated(url, has_tls).ok_or_else(|| url.clone()));
        let given: Vec<_> = given.collect::<Result<_, _>>()?;
        if given.is_empty() { Err(String::new()) } else { Ok(Self::new(given)) }
    }

    /// Returns the URL of the machine in use.
    pub(crate) fn current(&self) -> &str {
        self.all().nth(self.current).unwrap_or_default()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &str> {
        self.given.iter().chain(&self.learned).map(String::as_str)
    }

    /// Switches to the next machine.
    pub(crate) fn advance(&mut self) {
        self.current = (self.current + 1) % self.all().count().max(1);
    }

    /// Returns the cluster that the machine in use must belong to; `None` for a given machine.
    pub(crate) fn expected_cluster(&self) -> Option<ClusterId> {
        self.cluster.filter(|_| self.current >= self.given.len())
    }

    /// Forgets the reported machines if a given one, which is in use, belongs to another cluster.
    pub(crate) fn responded(&mut self, cluster: ClusterId) {
        if self.expected_cluster().is_none() && self.cluster != Some(cluster) {
            self.learned.clear();
            self.cluster = None;
        }
    }

    /// Returns whether reported machines can be used. A client of an admin socket keeps to it: at the
    /// ports of the machines, it has other permissions.
    pub(crate) fn can_learn(&self) -> bool {
        !self.given.iter().any(|url| url.starts_with(SOCKET_SCHEME))
    }

    /// Replaces the reported machines by those in a response of `/v1/machines`. Returns whether the
    /// machine in use is still known; otherwise, the first one follows.
    pub(crate) fn learn(&mut self, list: &str, cluster: Option<ClusterId>, has_tls: bool) -> bool {
        let current = self.current().to_owned();
        let valid = list.split(',').filter_map(|url| validated(url.trim(), has_tls));
        self.learned = valid.filter(|url| self.is_usable(url)).take(MAX_LEARNED).collect();
        self.cluster = cluster;
        let position = self.all().position(|url| url == current);
        self.current = position.unwrap_or(0);
        position.is_some()
    }

    /// Returns whether a reported URL is new, and as safe as the given ones: without TLS, it is only
    /// used if a given one is.
    fn is_usable(&self, url: &str) -> bool {
        let allows_plain = self.given.iter().any(|url| !url.starts_with(TLS_SCHEME));
        let is_safe = url.starts_with(TLS_SCHEME) || url.starts_with("http://") && allows_plain;
        let is_new = !self.given.iter().any(|given| authority(given) == authority(url));
        self.can_learn() && is_safe && is_new
    }
}

/// Returns the `host:port` of a URL.
pub(crate) fn authority(url: &str) -> &str {
    let address = url.strip_prefix(TLS_SCHEME).or(url.strip_prefix("http://")).unwrap_or(url);
    address.trim_end_matches('/')
}

/// Returns an address as `http://host:port`, `https://host:port` or `unix:PATH`; `None` if it is
/// invalid.
fn validated(url: &str, has_tls: bool) -> Option<String> {
    if let Some(path) = url.strip_prefix(SOCKET_SCHEME) {
        return (!path.is_empty()).then(|| url.to_owned());
    }
    let scheme =
        if url.starts_with(TLS_SCHEME) { has_tls.then_some(TLS_SCHEME)? } else { "http://" };
    let (host, port) = authority(url).rsplit_once(':')?;
    let is_host = !host.is_empty() && !host.contains(['/', '@', '?', '#', ' ', ',']);
    let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
    (is_host && is_port).then(|| format!("{scheme}{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(given: &[&str]) -> Addresses {
        Addresses::new(given.iter().map(ToString::to_string).collect())
    }

    fn all(addresses: &Addresses) -> Vec<&str> {
        addresses.all().collect()
    }

    #[test]
    fn reported_machines_follow_the_given_ones() {
        let (mut known, cluster) = (addresses(&["a:1"]), "c1".parse().ok());
        let list = "http://a:1, http://b:2, nonsense, http://c:3/x, https://d:4, unix:/x";
        assert!(known.learn(list, cluster, false));
        assert_eq!((all(&known), known.expected_cluster()), (vec!["a:1", "http://b:2"], None));
        known.advance();
        assert_eq!((known.current(), known.expected_cluster()), ("http://b:2", cluster));
        // The order of the list does not matter to the machine in use.
        assert!(known.learn("http://d:4, http://b:2", cluster, false));
        assert_eq!(known.current(), "http://b:2");
        assert!(!known.learn("http://d:4", cluster, false));
        assert_eq!(known.current(), "a:1");
        // Its port belongs to another cluster, as after a restore.
        known.responded("c2".parse().unwrap());
        assert_eq!(all(&known), ["a:1"]);
    }

    /// Credentials for a port with TLS are never sent without it.
    #[test]
    fn reported_machines_are_as_safe_as_the_given_ones() {
        let mut known = addresses(&["https://a:1"]);
        known.learn("http://b:2, https://c:3", None, true);
        assert_eq!(all(&known), ["https://a:1", "https://c:3"]);
    }

    #[test]
    fn client_of_an_admin_socket_keeps_to_it() {
        let mut known = addresses(&["unix:/data/admin.sock"]);
        known.learn("http://b:2", None, false);
        known.advance();
        assert_eq!(known.current(), "unix:/data/admin.sock");
    }

    #[test]
    fn invalid_address_is_reported() {
        assert_eq!(addresses(&[]).validated(false).unwrap_err(), "");
        for wrong in
            ["", "a", "unix:", "http://:1", "https://a:1", "http://a:1/v1", "a:70000", "u@a:1"]
        {
            assert_eq!(addresses(&["a:1", wrong]).validated(false).unwrap_err(), wrong);
        }
        let valid = addresses(&["[::1]:4001/"]).validated(false).unwrap();
        assert_eq!(valid.current(), "http://[::1]:4001");
    }
}
