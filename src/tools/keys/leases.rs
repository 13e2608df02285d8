//! When the keys with a lease expire. A listing of the API shows only a key's own TTL, so its copy
//! would keep locks and registrations for ever.
//!
//! ```text
//! /_etcd/leases/7          the lease, with an expiration
//! /_etcd/leases/7/a%2Fb    the key a/b has it
//! ```

use std::collections::HashMap;

use etcd_log::KeyPath;
use hyper::StatusCode;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::error::KeyError;
use super::session::{Session, path_of};
use crate::tools::client::ClientError;

/// The directory of the leases.
const LEASES: &str = "/_etcd/leases";

/// The expiration of each key with a lease, as the API writes it.
#[derive(Debug, Default)]
pub(super) struct Expirations(HashMap<String, String>);

/// A key of a listing.
#[derive(Deserialize)]
struct Listed {
    key: String,
    expiration: Option<String>,
}

impl Expirations {
    /// Reads the leases at a point in time. There are none for a user who may not read them.
    pub(super) async fn read(session: &Session, at: Option<&str>) -> Result<Self, KeyError> {
        let leases = KeyPath::clean(LEASES).expect("the path is short");
        let path = path_of("/v1/keys", &leases, &[("recursive", Some("true")), ("at", at)]);
        let mut lines = match session.lines(&path).await {
            Err(ClientError::Refused {
                status: StatusCode::NOT_FOUND | StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED,
                ..
            }) => return Ok(Self::default()),
            lines => lines?,
        };
        let (mut of_leases, mut of_keys) = (HashMap::new(), HashMap::new());
        while let Some(line) = lines.next().await? {
            let Listed { key, expiration } = serde_json::from_slice(&line)?;
            if let Some(expiration) = expiration {
                of_leases.insert(key, expiration);
            } else if let Some((lease, name)) = key.rsplit_once('/')
                && let Some(expiration) = of_leases.get(lease)
            {
                let key = percent_decode_str(name).decode_utf8_lossy().into_owned();
                of_keys.insert(key, expiration.clone());
            }
        }
        Ok(Self(of_keys))
    }

    /// Returns a line of a listing with the expiration of its lease; `None` if it needs none.
    pub(super) fn add_to(&self, line: &[u8]) -> Option<Vec<u8>> {
        if self.0.is_empty() {
            return None;
        }
        let Listed { key, expiration: None } = serde_json::from_slice(line).ok()? else {
            return None;
        };
        let field = format!(r#","expiration":{}}}"#, serde_json::json!(self.0.get(&key)?));
        Some([line.strip_suffix(b"}")?, field.as_bytes()].concat())
    }
}
