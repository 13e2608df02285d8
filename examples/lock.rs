//! Example: a lock that is released if its holder fails. It is a key that is created with a TTL.
//!
//! ```sh
//! cargo run --example lock -- http://127.0.0.1:4001 alice
//! ```
//!
//! The key `/lock` contains the name of the holder, and expires unless the holder renews it.

use std::io::{self, BufRead as _, BufReader, Write as _};

use serde_json::Value;
use ureq::http::Response;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const TTL: (&str, &str) = ("ttl", "10"); // the lifetime without renewal, in seconds

fn main() -> Result<()> {
    let argument = |at| std::env::args().nth(at).ok_or("usage: lock URL NAME");
    let lock = Lock { url: argument(1)?, me: argument(2)? };
    let index = lock.acquire()?;
    writeln!(io::stdout(), "{} holds the lock since command {index}", lock.me)?;
    lock.renew()?; // as often as the work takes, well within the time
    lock.release()
}

/// A lock and the name of the client that uses it.
pub(crate) struct Lock {
    pub(crate) url: String,
    pub(crate) me: String,
}

impl Lock {
    /// Waits for the lock, and returns the index of its creation. The index increases from holder
    /// to holder, so it can serve as a fencing token: the protected resource rejects requests with
    /// a lower index than the highest one it has seen.
    pub(crate) fn acquire(&self) -> Result<u64> {
        // The watch starts before the first attempt, so that no release of the lock is missed.
        let events = ureq::get(format!("{}/v1/watch/lock?stream=true", self.url)).call()?;
        let mut events = BufReader::new(events.into_body().into_reader()).lines();
        let create = [("value", &*self.me), ("prevExist", "false"), TTL];
        loop {
            if let Some(taken) = read(agent().post(self.key()).send_form(create)?)? {
                return taken["index"].as_u64().ok_or_else(|| "no index".into());
            }
            events.next().ok_or("the watch has ended")??;
        }
    }

    /// Renews the lock. Fails if it has already expired.
    pub(crate) fn renew(&self) -> Result<()> {
        let form = [("prevValue", &*self.me), ("value", &self.me), TTL];
        read(agent().post(self.key()).send_form(form)?)?.map(drop).ok_or("the lock is lost".into())
    }

    /// Releases the lock if this client still holds it.
    pub(crate) fn release(&self) -> Result<()> {
        read(agent().delete(self.key()).query("prevValue", &self.me).call()?).map(drop)
    }

    fn key(&self) -> String {
        format!("{}/v1/keys/lock", self.url)
    }
}

/// Returns a client for which an error status is a response like any other.
fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().http_status_as_error(false).build().into()
}

/// Parses a response; `None` if the condition on the key was not met. Other errors have 400, too.
fn read(response: Response<ureq::Body>) -> Result<Option<Value>> {
    let (parts, mut body) = response.into_parts();
    match parts.headers.get("x-etcd-error").and_then(|code| code.to_str().ok()) {
        _ if parts.status.is_success() => Ok(serde_json::from_str(&body.read_to_string()?)?),
        Some("key-exists" | "test-failed" | "key-not-found") => Ok(None),
        _ => Err(body.read_to_string()?.trim_end().into()),
    }
}
