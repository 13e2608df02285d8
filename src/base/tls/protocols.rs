//! The versions of TLS and the cipher suites that a client port accepts.

use std::str::FromStr;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};

use super::provider;

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246).
    #[default]
    Tls12,
    /// TLS 1.3 (RFC 8446).
    Tls13,
}

/// What a client port accepts. The default is everything that is supported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientProtocols {
    /// The minimum version.
    pub min: TlsVersion,
    /// The maximum version, if there is one.
    pub max: Option<TlsVersion>,
    /// The cipher suites of TLS 1.2, if they are restricted. Those of TLS 1.3 are all accepted.
    pub suites: Option<CipherSuites>,
}

impl ClientProtocols {
    /// Returns the versions, the newest first.
    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let accepted = self.min..=self.max.unwrap_or(TlsVersion::Tls13);
        let all = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)].into_iter();
        all.filter(|(version, _)| accepted.contains(version)).map(|(_, it)| it).collect()
    }

    /// Returns the cryptography provider with the accepted suites.
    pub(super) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = Arc::unwrap_or_clone(provider());
        if let Some(CipherSuites(accepted)) = &self.suites {
            provider
                .cipher_suites
                .retain(|it| it.tls13().is_some() || accepted.contains(&it.suite()));
        }
        Arc::new(provider)
    }
}

/// The supported cipher suites in a list of names; at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CipherSuites(Vec<CipherSuite>);

/// A list names no cipher suite that is supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected at least one suite with ECDHE, and with GCM or CHACHA20")]
pub struct NoCipherSuite;

impl FromStr for CipherSuites {
    type Err = NoCipherSuite;

    /// Parses the names of IANA, separated by commas. Go also writes some without the hash.
    fn from_str(list: &str) -> Result<Self, Self::Err> {
        let is_listed = |suite: &CipherSuite| {
            let name = suite.as_str().unwrap_or_default().replace("TLS13_", "TLS_");
            let names = [&*name, name.trim_end_matches("_SHA256")];
            list.split(',').any(|it| names.iter().any(|name| it.trim().eq_ignore_ascii_case(name)))
        };
        let suites: Vec<_> = provider()
            .cipher_suites
            .iter()
            .map(SupportedCipherSuite::suite)
            .filter(is_listed)
            .collect();
        if suites.is_empty() { Err(NoCipherSuite) } else { Ok(Self(suites)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_suites_of_tls_12_remain() {
        let list = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
        let protocols = ClientProtocols { suites: list.parse().ok(), ..ClientProtocols::default() };
        let suites = &protocols.provider().cipher_suites;
        let (new, old): (Vec<&SupportedCipherSuite>, Vec<_>) =
            suites.iter().partition(|it| it.tls13().is_some());
        let old: Vec<_> = old.iter().filter_map(|it| it.suite().as_str()).collect();
        assert_eq!((new.len(), &*old), (3, &["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"][..]));
        assert_eq!("TLS_RSA_WITH_AES_128_CBC_SHA".parse::<CipherSuites>(), Err(NoCipherSuite));
    }
}
