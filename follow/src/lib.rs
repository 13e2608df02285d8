//! Follows a running cluster: a stream of the events of a prefix, starting at any event number. It
//! returns each event once, and switches to another machine when one fails.
//!
//! ```no_run
//! # async fn follow() -> Result<(), etcd_follow::FollowError> {
//! use etcd_follow::{Follower, Start};
//! use tokio_stream::StreamExt as _;
//!
//! let follower = Follower::new(["http://127.0.0.1:4001", "http://127.0.0.1:4002"]);
//! let mut events = follower.start(Start::Beginning).events();
//! while let Some(event) = events.next().await.transpose()? {
//!     println!("{} {}: {:?}", event.number, event.key, event.change);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The client validates event numbers: without a prefix they are consecutive, with a prefix they
//! increase. It discards truncated, unordered and foreign data, and continues with the next machine
//! after the last valid event.
//!
//! The modules in reading order. Each imports only modules above it:
//!
//! | module | content |
//! |---|---|
//! | `error` | the errors that end the stream, and the faults of a connection |
//! | `line` | the JSON form of an event |
//! | `listing` | the current keys |
//! | `messages` | the parser for server-sent events |
//! | `connection` | a single HTTP request and its answer |
//! | `addresses` | the machines, and the order and timing of connection attempts |
//! | `following` | the main loop: connect, validate, resume |
//! | `follower` | the configuration, and the stream of events |
//!
//! # Limits
//!
//! * The stream contains events only. To get the state before them, start at the beginning, or use
//!   [`Follower::listing_and_events`].
//! * A machine that lags behind but still answers is left only when it reports itself unhealthy.
//!   The client checks this while there are no events.

// In reading order. The blank lines keep rustfmt from sorting the modules.
mod error;

mod line;

mod listing;

mod messages;

mod connection;

mod addresses;

mod following;

mod follower;

pub use error::{Fault, FollowError};
pub use follower::{Events, Follower, Start};
pub use line::read as read_event;
pub use listing::{ListedKey, Listing};
