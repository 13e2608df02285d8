//! TLS for the client and peer ports.
//!
//! ```text
//! certificate, key, authorities, revocation lists
//!         │ checked every 10 s
//!         ▼
//! `files` ─▶ `reloading`: the configuration of a port
//!                  │ handshake                 │ changes
//!                  ▼                           ▼
//!            `session`: the identity of the other side, while its certificate is valid
//! ```
//!
//! Each port has one [`ReloadableTls`], from which all of its connections are made, so that changed
//! authorities and revocation lists apply to all of them. A client checks the host name of the
//! server; a server does not check the address of a client. Certificates of machines contain the
//! URI `etcd:NAME` (see `peer_check`).

mod client;
mod client_check;
mod cluster_secret;
mod etcd_rules;
mod expiry;
mod files;
mod flag_names;
mod folder;
mod identity;
pub mod issuing;
mod peer_check;
mod protocols;
mod refusal;
mod reloading;
mod restrictions;
mod revocation;
mod self_issued;
mod session;
mod signature;
#[cfg(any(test, feature = "test-kits"))]
pub mod testing;
mod trusted;

pub use client::ClientTls;
pub use client_check::objection_to_client;
pub use cluster_secret::ClusterSecret;
pub use files::{TlsFileError, TlsFiles};
pub use flag_names::{FlagNames, PortKind, peer_tls_flags};
pub use folder::{CertError, CertFolder};
pub use identity::{CommonName, written};
pub use peer_check::{AllowedNames, PeerCheck};
pub use protocols::{CipherSuites, ClientProtocols, TlsVersion};
pub use refusal::{HandshakeAddresses, RefusalCause};
pub use reloading::{Purpose, ReloadableTls};
pub use self_issued::{
    Authorities, Fingerprint, SelfIssuedCertificates, authorities_of, client_folder, fingerprint,
    only_certificate,
};
pub use session::Session;

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;

/// Whether the cryptography is that of AWS-LC, which supports more keys than ring.
pub const HAS_AWS_LC: bool = cfg!(feature = "aws-lc-rs");

/// What to do about a key or a signature that the provider does not support.
const ALGORITHMS: &str = if HAS_AWS_LC {
    "use RSA of 2048 bits or more, ECDSA or Ed25519, and no SHA-1"
} else {
    "use RSA of 2048 bits or more, ECDSA or Ed25519, and no SHA-1; P-521, and ECDSA with SHA-512, need a build with --features aws-lc-rs"
};

/// Returns the cryptography provider for rustls.
pub fn provider() -> Arc<CryptoProvider> {
    #[cfg(feature = "aws-lc-rs")]
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    #[cfg(not(feature = "aws-lc-rs"))]
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, so releases use AWS-LC")]
    let provider = rustls::crypto::ring::default_provider();
    Arc::new(provider)
}

/// Returns the host of `host:port`, which the server's certificate must name.
fn host_of(address: &str) -> io::Result<ServerName<'static>> {
    let (host, _port) = address.rsplit_once(':').unwrap_or((address, ""));
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
        let text = format!("{host:?} is not a host name or address");
        io::Error::new(io::ErrorKind::InvalidInput, text)
    })
}
