//! The transport below the peer protocol: real sockets, or those of a simulation.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use etcd_base::tls::{ClientTls, ReloadableTls, peer_tls_flags};
use etcd_base::util::os::{limit_unsent_bytes, set_send_timeout};
use etcd_follow::dial;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};

/// A byte stream between two machines.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection attempt.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send + 'a>>;

/// Opens connections to other machines.
pub trait Connect: fmt::Debug + Send + Sync {
    /// Connects to `host:port`. If `name` is given and the other machine presents a certificate
    /// that names a machine, the two must match.
    fn connect<'a>(&'a self, address: &'a str, name: Option<&'a str>) -> Connecting<'a>;

    /// Waits until the host of an address is known, however long that takes. A check that asks only once does this
    /// first, or it would take a slow name server for a silent machine.
    fn look_up<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

/// How long sent data may stay unacknowledged before the connection breaks.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// How much the kernel may buffer that it has not sent yet. With more, a frame would count as sent long before
/// it is on a slow link, and its response as late. This is for what gets no `signals`: the pieces of a stream.
const MAX_UNSENT_BYTES: u32 = 32 << 10;

/// The bandwidth that timeouts allow for, in bytes per second, where a sender sees no progress.
const SLOWEST_LINK: u64 = 256 << 10;

/// Returns the time that a transfer of this size takes on a slow link.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_micros(bytes as u64 * 1_000_000 / SLOWEST_LINK)
}

/// The size of the read buffer: most messages fit in it.
const BUFFER_BYTES: usize = 16 << 10;

/// Adds a read buffer to a stream.
pub(super) fn buffered(stream: Box<dyn Stream>) -> Box<dyn Stream> {
    Box::new(BufReader::with_capacity(BUFFER_BYTES, stream))
}

/// TCP connections, plain or with TLS.
///
/// The log stores the address of a machine that uses TLS with the prefix `https://`.
#[derive(Clone, Debug, Default)]
pub enum Sockets {
    /// Without TLS.
    #[default]
    Plain,
    /// With TLS.
    Tls(ReloadableTls),
    /// With TLS to machines whose address says that they use it, and without it to others.
    TlsWhereSpoken(ReloadableTls),
    /// With TLS to any machine whose certificate is issued by a pinned certificate authority. No
    /// client certificate is presented.
    Pinned(ClientTls),
}

/// The prefix of the address of a machine that uses TLS.
const TLS_SCHEME: &str = "https://";

/// Why a connection fails where one side uses TLS and the other does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum WrongProtocol {
    /// Only the other machine uses TLS.
    #[error("it requires TLS: set {} here, too", peer_tls_flags())]
    SpeaksTls,
    /// The address is that of a client port.
    #[error("it is a client port, not the peer port of a machine")]
    ClientPort,
    /// Only this machine uses TLS.
    #[error("it does not use TLS: set {} there, too", peer_tls_flags())]
    SpeaksPlainly,
}

impl Sockets {
    /// Returns the TLS configuration to use, if any, and the address without its scheme.
    fn tls_for<'a>(&self, address: &'a str) -> io::Result<(Option<&ReloadableTls>, &'a str)> {
        let bare = address.strip_prefix(TLS_SCHEME);
        match (self, bare) {
            (Self::Plain, Some(_)) => Err(io::Error::other(WrongProtocol::SpeaksTls)),
            (Self::Plain | Self::TlsWhereSpoken(_), None) => Ok((None, address)),
            (Self::Tls(tls) | Self::TlsWhereSpoken(tls), Some(bare)) => Ok((Some(tls), bare)),
            (Self::Pinned(_), bare) => Ok((None, bare.unwrap_or(address))),
            (Self::Tls(tls), None) => Ok((Some(tls), address)),
        }
    }
}

impl Connect for Sockets {
    fn look_up<'a>(&'a self, address: &'a str) -> BoxFuture<'a, ()> {
        let address = address.strip_prefix(TLS_SCHEME).unwrap_or(address);
        // The connection reports a failure.
        Box::pin(async move { drop(dial::resolve(address, Duration::MAX).await) })
    }

    fn connect<'a>(&'a self, address: &'a str, name: Option<&'a str>) -> Connecting<'a> {
        Box::pin(async move {
            let (tls, address) = self.tls_for(address)?;
            // Each frame names its cluster and its receiver, so an outdated address does no harm.
            let stream = dial::connect(&dial::resolve(address, Duration::MAX).await?).await?;
            // Frames are written whole, so waiting for more data would only delay them.
            stream.set_nodelay(true)?;
            // Without this timeout, TCP retransmits for minutes over a link that drops packets.
            set_send_timeout(&stream, SEND_TIMEOUT)?;
            limit_unsent_bytes(&stream, MAX_UNSENT_BYTES);
            if let Self::Pinned(tls) = self {
                return tls.connect(address, stream).await.map(|dialled| Box::new(dialled) as _);
            }
            let Some(tls) = tls else { return Ok(Box::new(stream) as Box<dyn Stream>) };
            let dialled = tls.dial(address, stream).await.map_err(explained)?;
            dialled.session().require_name(name)?;
            Ok(Box::new(dialled) as Box<dyn Stream>)
        })
    }
}

/// Returns whether a handshake has failed because the port has no protocol in common with a machine.
pub(super) fn is_other_protocol(error: &io::Error) -> bool {
    error.get_ref().and_then(|cause| cause.downcast_ref()) == Some(&WrongProtocol::ClientPort)
}

/// Replaces a failed TLS handshake by its probable cause, where the alert reveals it.
fn explained(error: io::Error) -> io::Error {
    use rustls::{AlertDescription, Error};
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(
            Error::InvalidMessage(_) | Error::AlertReceived(AlertDescription::HandshakeFailure),
        ) => io::Error::other(WrongProtocol::SpeaksPlainly),
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            io::Error::other(WrongProtocol::ClientPort)
        }
        _ => error,
    }
}
