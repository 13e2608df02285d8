//! The client of a running cluster. The command `etcd` uses it, too.
//!
//! A [`Client`] sends requests. It keeps its connection, continues with another machine when one
//! fails, and retries where that is safe: a write takes effect at most once.
//!
//! ```no_run
//! # async fn write() -> Result<(), Box<dyn std::error::Error>> {
//! use etcd_follow::{Client, Method, Request};
//! use etcd_log::KeyPath;
//!
//! let mut client = Client::new(["http://127.0.0.1:4001", "http://127.0.0.1:4002"]);
//! let key = KeyPath::clean("/app/port")?;
//! client.set(&key, "80").await?;
//! assert_eq!(client.get(&key).await?.unwrap_or_default(), "80");
//!
//! // Any other request of the API.
//! let swap = Request::for_key(Method::PUT, "/v1/keys", &key);
//! let response = client.send(swap.form("value", 8080).form("prevValue", 80)).await?;
//! if response.code() == "test-failed" {
//!     println!("another client was first");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A [`Follower`] is a stream of the events of a prefix, starting at any event number. It returns
//! each event once, and switches to another machine when one fails.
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
//! A follower validates event numbers: without a prefix they are consecutive, with a prefix they
//! increase. It discards truncated, unordered and foreign data, and continues with the next machine
//! after the last valid event.
//!
//! The modules in reading order. Each imports only modules above it:
//!
//! | module | content |
//! |---|---|
//! | `error` | the errors of requests and streams, and the faults of a connection |
//! | `line` | the JSON form of an event |
//! | `listing` | the current keys |
//! | `messages` | the parser for server-sent events |
//! | `addresses` | the known machines, and the one in use |
//! | `request` | a request, and whether it may be repeated |
//! | `connection` | a connection through TCP, TLS or an admin socket |
//! | `lines` | a body that is read in parts |
//! | `response` | a response |
//! | `client` | the client: send, fail over, retry |
//! | `keys` | its methods for keys |
//! | `resuming` | a stream that continues on another machine |
//! | `following` | the route of events: open, validate, advance |
//! | `follower` | the configuration, and the stream of events |
//! | `commits` | the route of commits, fed into a read model |
//!
//! # Limits
//!
//! * The stream contains events only. To get the state before them, start at the beginning, or use
//!   [`Follower::listing_and_events`].
//! * A machine that lags behind but still responds is left only when it reports itself unhealthy.
//!   A follower checks this while there are no events.

// In reading order. The blank lines keep rustfmt from sorting the modules.
mod error;

mod line;

mod listing;

mod messages;

mod addresses;

mod request;
mod silence;

#[doc(hidden)]
pub mod dial;

mod connection;

mod lines;

mod response;

mod client;

mod keys;

mod resuming;

mod following;

mod follower;

mod commits;

pub use client::Client;
pub use commits::{CommitLine, LiveFeedError};
pub use error::{ClientError, Fault, FollowError};
pub use follower::{Events, Follower, Start};
pub use hyper::{Method, StatusCode};
pub use line::read as read_event;
pub use lines::Lines;
pub use listing::{ListedKey, Listing};
pub use request::Request;
pub use response::Response;
