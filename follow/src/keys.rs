//! The most common requests, as methods of the client.

use bytes::Bytes;
use etcd_log::{Index, KeyPath};
use hyper::{Method, StatusCode};
use serde::Deserialize;

use crate::client::Client;
use crate::error::{ClientError, Fault};
use crate::request::Request;
use crate::response::Response;

impl Client {
    /// Returns the value of a key; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// If no machine responds, or the request is refused, as for a directory.
    pub async fn get(&mut self, key: &KeyPath) -> Result<Option<Bytes>, ClientError> {
        Ok(if_found(self.send(raw(Method::GET, key)).await?)?.map(|response| response.body))
    }

    /// Sets a key to any bytes. Returns the index of the command.
    ///
    /// # Errors
    ///
    /// As [`Client::send`], or if the request is refused.
    pub async fn set(
        &mut self,
        key: &KeyPath,
        value: impl Into<Bytes>,
    ) -> Result<Index, ClientError> {
        #[derive(Deserialize)]
        struct Written {
            index: Index,
        }
        let Response { body, url, .. } =
            self.send(raw(Method::PUT, key).body(value)).await?.check()?;
        match serde_json::from_slice(&body) {
            Ok(Written { index }) => Ok(index),
            Err(error) => {
                Err(ClientError::Body { url, source: Fault::Unreadable(error.to_string()) })
            }
        }
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// As [`Client::set`].
    pub async fn delete(&mut self, key: &KeyPath) -> Result<bool, ClientError> {
        Ok(if_found(self.send(raw(Method::DELETE, key)).await?)?.is_some())
    }
}

/// Returns a request whose value is a body, byte for byte.
fn raw(method: Method, key: &KeyPath) -> Request {
    Request::for_key(method, "/v1/keys", key).query("raw", true)
}

fn if_found(response: Response) -> Result<Option<Response>, ClientError> {
    (response.status != StatusCode::NOT_FOUND).then(|| response.check()).transpose()
}
