//! Errors: those of a request, those that end a stream, and faults of a connection, after which the
//! client tries other machines.

use std::io;

use etcd_log::{ClusterId, EventNumber};
use hyper::StatusCode;

/// The cause of an error.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The reason why a request has no response, or not the expected one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No machine has responded. A write has not happened.
    #[error("cannot reach a machine at {url}")]
    Unreachable {
        /// The URLs of the machines that were tried.
        url: String,
        /// The error of the first one.
        source: Cause,
    },
    /// A write was sent, but no response says whether it has happened.
    #[error("no response from {url}: the write may or may not have happened")]
    OutcomeUnknown {
        /// The URLs of the machines that were tried.
        url: String,
        /// The error.
        source: Cause,
    },
    /// The response does not come from the client port of a machine, but for example from the peer
    /// port.
    #[error("{url} is not the client port of a machine")]
    NoMachine {
        /// The URL.
        url: String,
        /// The HTTP status.
        status: StatusCode,
    },
    /// The server is etcd itself, which lacks the API that this client uses.
    #[error(
        "{url} is etcd {version}, not this store; use etcdctl for it, or record its history with etcd --mirror"
    )]
    OtherEtcd {
        /// The URL.
        url: String,
        /// The version that it reports.
        version: String,
    },
    /// The port requires TLS.
    #[error("{0} requires TLS: use https://, and name its certificate authority")]
    RequiresTls(String),
    /// The machine rejected the request.
    #[error("{url} responded with status {status}: {message}")]
    Refused {
        /// The URL.
        url: String,
        /// The HTTP status.
        status: StatusCode,
        /// The error message.
        message: String,
    },
    /// The response cannot be read to its end.
    #[error("cannot read the response of {url}")]
    Body {
        /// The URL.
        url: String,
        /// The error.
        source: Fault,
    },
}

/// The error that ends the stream of events.
///
/// Before this, the client has tried all machines; if one of them was temporarily unable to respond,
/// several times.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FollowError {
    /// An address is invalid, or none was given.
    #[error("{0:?} is not the address of a machine; expected http://HOST:PORT")]
    Address(String),
    /// No available machine has the next event, because its history was deleted, or the cluster was
    /// restored since: events have been missed.
    #[error("events after {after} are no longer kept; {url} responded: {said}")]
    Gone {
        /// The last received event, or the one given as the start.
        after: EventNumber,
        /// The machine that responded last.
        url: String,
        /// Its message, which contains the oldest available index.
        said: String,
    },
    /// The machines belong to another cluster, where event numbers have another meaning.
    #[error("{url} belongs to cluster {found}, expected {expected}")]
    OtherCluster {
        /// The machine that responded last.
        url: String,
        /// Its cluster.
        found: ClusterId,
        /// The expected cluster: the configured one, or that of the first response.
        expected: ClusterId,
    },
    /// The machines reject the request, and retrying would not help.
    #[error("{url} refused with status {status}: {said}")]
    Refused {
        /// The machine that responded last.
        url: String,
        /// The HTTP status.
        status: u16,
        /// Its message.
        said: String,
    },
    /// The machines repeatedly sent invalid responses.
    #[error("{url} sent an invalid response")]
    Broken {
        /// The machine that responded last.
        url: String,
        /// The error in its response.
        source: Box<Fault>,
    },
}

/// The reason why a connection failed or ended. The client then tries the next machine.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The machine is unreachable.
    #[error("cannot connect")]
    Io(#[from] io::Error),
    /// The address begins with `https://`, but the client has no TLS configuration.
    #[error("for https://, name its certificate authority; without TLS, use http://")]
    NoTls,
    /// The connection was interrupted.
    #[error("connection lost")]
    Http(#[from] hyper::Error),
    /// The machine closed the stream, usually because it is shutting down.
    #[error("stream ended")]
    Ended,
    /// No data was received for too long, not even a heartbeat.
    #[error("no data for {seconds} s")]
    Silent {
        /// The duration, in seconds.
        seconds: u64,
    },
    /// The machine is temporarily unable to respond.
    #[error("status {status}: {said}")]
    Unavailable {
        /// The HTTP status.
        status: u16,
        /// Its message.
        said: String,
    },
    /// The machine reports that it is unhealthy, so it may lag behind the others.
    #[error("the machine is unhealthy")]
    Unhealthy,
    /// The machine has deleted the history that contains the next event.
    #[error("no longer kept: {0}")]
    Gone(String),
    /// The machine belongs to another cluster.
    #[error("belongs to cluster {found}, expected {expected}")]
    OtherCluster {
        /// Its cluster.
        found: ClusterId,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The machine rejected the request.
    #[error("refused with status {status}: {said}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// Its message.
        said: String,
    },
    /// An event is missing or duplicated.
    #[error("received event {found}, expected {expected}")]
    OutOfOrder {
        /// The received event number.
        found: EventNumber,
        /// The expected event number; with a prefix, the lowest possible one.
        expected: EventNumber,
    },
    /// The received data is not a valid event.
    #[error("invalid event: {0}")]
    Unreadable(String),
    /// A line or a body is longer than any that a machine sends.
    #[error("received more than {max_bytes} bytes at once")]
    TooLong {
        /// The maximum length.
        max_bytes: usize,
    },
}

/// The number of rounds before a fault ends the stream although some machine did not respond. With
/// the pauses in between, they take ten to twenty seconds.
const ROUNDS_WITHOUT_ALL: u32 = 10;

impl Fault {
    /// Returns whether the fault is permanent, so that the stream ends. `rounds` is the number of
    /// consecutive rounds with such a fault, and `all_responded` says whether all machines responded
    /// in the last one.
    pub(crate) fn is_permanent(&self, rounds: u32, all_responded: bool) -> bool {
        let min = if all_responded { 1 } else { ROUNDS_WITHOUT_ALL };
        self.permanent_after().is_some_and(|needed| rounds >= needed.max(min))
    }

    /// Returns the number of rounds after which the fault counts as permanent; `None` if it is
    /// temporary.
    pub(crate) fn permanent_after(&self) -> Option<u32> {
        match self {
            Self::Gone(_) | Self::OtherCluster { .. } | Self::Refused { .. } => Some(1),
            Self::OutOfOrder { .. } | Self::Unreadable(_) | Self::TooLong { .. } => Some(3),
            Self::Io(_)
            | Self::NoTls
            | Self::Http(_)
            | Self::Ended
            | Self::Silent { .. }
            | Self::Unavailable { .. }
            | Self::Unhealthy => None,
        }
    }

    /// Converts the fault to the cause of an error that already says what has failed.
    pub fn into_cause(self) -> Box<dyn std::error::Error + Send + Sync> {
        match self {
            Self::Io(error) => error.into(),
            Self::Http(error) => error.into(),
            fault => fault.into(),
        }
    }

    /// Converts a permanent fault to the error that ends the stream.
    pub(crate) fn into_error(self, url: String, after: EventNumber) -> FollowError {
        match self {
            Self::Gone(said) => FollowError::Gone { after, url, said },
            Self::OtherCluster { found, expected } => {
                FollowError::OtherCluster { url, found, expected }
            }
            Self::Refused { status, said } => FollowError::Refused { url, status, said },
            fault => FollowError::Broken { url, source: Box::new(fault) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_is_permanent_after_enough_rounds() {
        let gone = Fault::Gone(String::new());
        let no_event = Fault::Unreadable(String::new());
        for (fault, all_responded, first) in [
            (&gone, true, Some(1)),
            (&gone, false, Some(10)),
            (&no_event, true, Some(3)),
            (&no_event, false, Some(10)),
            (&Fault::Unhealthy, true, None),
            (&Fault::Ended, false, None),
        ] {
            let permanent = (1..100).find(|rounds| fault.is_permanent(*rounds, all_responded));
            assert_eq!(permanent, first, "{fault} {all_responded}");
        }
    }
}
