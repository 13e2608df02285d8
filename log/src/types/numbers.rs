//! The counters, identities and hashes of the log. Each has its own type, so that the compiler
//! prevents a mix-up.
//!
//! ```text
//! Raft index   0   1   2   3   4        one for each entry of the Raft log
//! payload      M   B   3   0   2        M membership, B blank, n commands
//! Index                1-3     4-5      one for each command
//! ```

use std::fmt;
use std::str::FromStr;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident, $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next number. Saturates at the maximum.
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

counter! {
    /// The number of a command, from 1; 0 means before the first. Clients see it as `index`. Only
    /// a [skip](super::Batch::skip) leaves a gap.
    Index, "#{}"
}

counter! {
    /// The number of an event, from 1; 0 means before the first. Only
    /// a [skip](super::Batch::skip) leaves a gap.
    EventNumber, "e{}"
}

counter! {
    /// The number of a state of the keys as clients of etcd v3 see it, from 1. Each command that
    /// changes keys, and each expiry, makes the next one, however many keys it changes.
    Revision, "revision {}"
}

impl Revision {
    /// The revision before the first change.
    pub const FIRST: Self = Self(1);
}

counter! {
    /// The position of an entry in the Raft log, from 0, without gaps.
    RaftIndex, "r{}"
}

counter! {
    /// A Raft term, from 1; 0 means before the first election (Raft, section 5.1).
    Term, "t{}"
}

/// Implements serialization as the text of `Display` and `FromStr`.
macro_rules! serialize_as_text {
    ($name:ident) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

pub(super) use serialize_as_text;

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        ///
        /// Its text form has 16 hexadecimal digits, because many JSON parsers lose precision on 64-bit
        /// numbers.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The identity that nothing has.
            pub const NONE: Self = Self(0);

            /// Generates a random identity, never [`Self::NONE`].
            ///
            /// # Panics
            ///
            /// If the operating system provides no random numbers.
            pub fn random() -> Self {
                let number = getrandom::u64().expect("the operating system gives random numbers");
                // Without a leading zero: etcdctl prints a space for that, so scripts would fail by chance.
                Self(number | 1 << 60)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:016x}", self.0)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                u64::from_str_radix(text, 16).map(Self)
            }
        }

        serialize_as_text!($name);
    };
}

identity! {
    /// The identity of a machine. It is generated once for a data directory and never reused.
    NodeId
}

identity! {
    /// The identity of a cluster.
    ClusterId
}

identity! {
    /// The identity of a lease. Clients of etcd v3 see it as a signed number, and can choose it.
    LeaseId
}

impl LeaseId {
    /// Generates a random identity that clients see as a positive number, as they expect.
    pub fn random_positive() -> Self {
        Self((Self::random().0 >> 1) | 1)
    }
}

identity! {
    /// The public identity of a token. It is not secret.
    TokenId
}

macro_rules! hash {
    ($(#[$doc:meta])* $name:ident, $number:ty, $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name(pub $number);

        impl $name {
            /// Replaces a hash that has covered an erased value, since it would confirm a guess.
            pub const ERASED: Self = Self(<$number>::MAX);

            /// Returns whether two hashes are equal, or one of them is erased.
            pub fn agrees_with(self, other: Self) -> bool {
                self == other || self == Self::ERASED || other == Self::ERASED
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                <$number>::from_str_radix(text, 16).map(Self)
            }
        }

        serialize_as_text!($name);
    };
}

hash! {
    /// A hash over the whole history up to a position, for comparing machines. Its text form has 32
    /// hexadecimal digits.
    Digest, u128, "{:032x}"
}

hash! {
    /// A hash over a client's request, which tells a retry from another request with the same id.
    /// Its text form has 16 hexadecimal digits.
    RequestHash, u64, "{:016x}"
}

impl Digest {
    /// Returns random bits.
    pub(crate) fn random() -> Self {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the operating system gives random numbers");
        Self(u128::from_le_bytes(bytes))
    }
}

/// Logged time, in nanoseconds since the Unix epoch: the leader's clock when it proposed the batch.
/// Valid until the year 2262.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogTime(pub u64);

impl LogTime {
    /// The last valid time. Later deadlines are reduced to it.
    pub const MAX: Self = Self(i64::MAX as u64);

    /// Returns the time `seconds` later, at most [`LogTime::MAX`].
    pub fn plus_seconds(self, seconds: u64) -> Self {
        Self(seconds.saturating_mul(1_000_000_000).saturating_add(self.0)).min(Self::MAX)
    }

    /// Converts the time for calendar functions.
    pub fn to_utc(self) -> DateTime<Utc> {
        let nanos = i64::try_from(self.0).unwrap_or(i64::MAX);
        DateTime::from_timestamp_nanos(nanos)
    }
}

impl fmt::Display for LogTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_utc().to_rfc3339_opts(SecondsFormat::Nanos, true))
    }
}

impl FromStr for LogTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let time = DateTime::parse_from_rfc3339(text).map_err(|error| error.to_string())?;
        time.timestamp_nanos_opt()
            .and_then(|nanos| u64::try_from(nanos).ok())
            .map(Self)
            .ok_or_else(|| format!("{text} is not between the years 1970 and 2262"))
    }
}

serialize_as_text!(LogTime);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_round_trips_through_text() {
        for nanos in [0, 1, 1_373_599_872_156_146_039, LogTime::MAX.0] {
            let text = LogTime(nanos).to_string();
            assert_eq!(text.parse(), Ok(LogTime(nanos)), "{text}");
        }
    }

    #[test]
    fn time_is_formatted_as_rfc_3339() {
        assert_eq!(LogTime(0).to_string(), "1970-01-01T00:00:00.000000000Z");
        assert_eq!(
            LogTime(1_373_599_872_156_146_000).to_string(),
            "2013-07-12T03:31:12.156146000Z"
        );
        assert_eq!(LogTime(u64::MAX).to_string(), "2262-04-11T23:47:16.854775807Z");
    }

    #[test]
    fn deadline_saturates_at_the_last_time() {
        assert_eq!(LogTime(7).plus_seconds(u64::MAX), LogTime::MAX);
        assert_eq!(LogTime::MAX.plus_seconds(1), LogTime::MAX);
    }

    #[test]
    fn random_identity_has_no_leading_zero() {
        assert!((0..1000).all(|_| !NodeId::random().to_string().starts_with('0')));
    }

    #[test]
    fn identity_round_trips_through_text() {
        let id = NodeId(0x00ff_0000_dead_beef);
        assert_eq!(id.to_string(), "00ff0000deadbeef");
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
