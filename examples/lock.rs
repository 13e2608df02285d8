//! Example: a lock that is released if its holder fails. It is a key that is created with a TTL.
//!
//! ```sh
//! cargo run --example lock -- http://127.0.0.1:4001 alice
//! ```
//!
//! The key `/lock` contains the name of the holder, and expires unless the holder renews it.

use std::error::Error;
use std::io::{self, BufRead as _, BufReader, Write as _};

use serde_json::Value;

/// The lifetime of the lock without renewal, in seconds.
const TTL: (&str, &str) = ("ttl", "10");

fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let lock = Lock {
        url: words.next().ok_or("usage: lock URL NAME")?,
        me: words.next().ok_or("usage: lock URL NAME")?,
    };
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
    pub(crate) fn acquire(&self) -> Result<u64, Box<dyn Error>> {
        // The watch starts before the first attempt, so that no release of the lock is missed.
        let events = ureq::get(format!("{}/v1/watch/lock?stream=true", self.url)).call()?;
        let mut events = BufReader::new(events.into_body().into_reader()).lines();
        let create = [("value", &*self.me), ("prevExist", "false"), TTL];
        loop {
            if let Some(taken) = read(agent().post(self.key()).send_form(create))? {
                return taken["index"].as_u64().ok_or_else(|| "no index".into());
            }
            events.next().ok_or("the watch has ended")??;
        }
    }

    /// Renews the lock. Fails if it has already expired.
    pub(crate) fn renew(&self) -> Result<(), Box<dyn Error>> {
        let form = [("prevValue", &*self.me), ("value", &self.me), TTL];
        let renewed = read(agent().post(self.key()).send_form(form))?;
        renewed.map(drop).ok_or_else(|| "the lock is lost".into())
    }

    /// Releases the lock if this client still holds it.
    pub(crate) fn release(&self) -> Result<(), Box<dyn Error>> {
        read(agent().delete(self.key()).query("prevValue", &self.me).call()).map(drop)
    }

    fn key(&self) -> String {
        format!("{}/v1/keys/lock", self.url)
    }
}

/// Returns a client that returns the responses with an error status too.
fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().http_status_as_error(false).build().into()
}

/// Parses a response; returns `None` if the condition on the key was not met. Other errors have the
/// same status, so the header `X-Etcd-Error` decides.
fn read(
    response: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<Option<Value>, Box<dyn Error>> {
    let (head, mut body) = response?.into_parts();
    let text = body.read_to_string()?;
    match head.headers.get("x-etcd-error").map(|code| code.to_str()).transpose()? {
        _ if head.status.is_success() => Ok(serde_json::from_str(&text)?),
        Some("key-exists" | "test-failed" | "key-not-found") => Ok(None),
        _ => Err(format!("{}: {}", head.status, text.trim_end()).into()),
    }
}
