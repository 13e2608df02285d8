//! A blocking client of gRPC, for tests that need more keys or bytes than the gateway passes quickly.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use tokio::runtime::{Builder, Runtime};

use crate::clients::http2::{connect, framed, request};
use crate::support::{Server, eventually};

pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// Encodes a field with bytes or a message.
pub(crate) fn field(number: u8, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    prost::encode_length_delimiter(bytes.as_ref().len(), &mut field).unwrap();
    [&field, bytes.as_ref()].concat()
}

/// Encodes a field with a number or a flag.
pub(crate) fn number_field(number: u8, value: u64) -> Vec<u8> {
    let mut field = vec![number << 3];
    prost::encode_length_delimiter(value.try_into().unwrap(), &mut field).unwrap();
    field
}

/// Encodes the range of the keys below a directory.
pub(crate) fn below(directory: &str) -> Vec<u8> {
    [field(1, format!("{directory}/")), field(2, format!("{directory}0"))].concat()
}

/// One connection. It reads nothing between the calls of its methods.
pub(crate) struct Grpc<'s> {
    server: &'s Server,
    runtime: Runtime,
    sender: SendRequest<Full<Bytes>>,
}

/// A call whose response has begun.
pub(crate) struct Call {
    status: Option<String>,
    body: Incoming,
    /// The size of what was read.
    pub(crate) bytes: usize,
}

impl<'s> Grpc<'s> {
    pub(crate) fn of(server: &'s Server) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let sender = runtime.block_on(connect(server));
        Self { server, runtime, sender }
    }

    pub(crate) fn begin(&mut self, method: &str, message: &[u8]) -> Call {
        let request = request(self.server, method, &[("grpc-timeout", "60S")], framed(message));
        let (parts, body) =
            self.runtime.block_on(self.sender.send_request(request)).unwrap().into_parts();
        Call { status: status_in(&parts.headers), body, bytes: 0 }
    }

    /// Reads a response up to a size. Returns its status; `None` if it goes on, or is reset.
    pub(crate) fn read(&self, call: &mut Call, max_bytes: usize) -> Option<String> {
        while call.status.is_none() && call.bytes < max_bytes {
            let frame = self.runtime.block_on(call.body.frame())?.ok()?;
            call.bytes += frame.data_ref().map_or(0, Bytes::len);
            call.status = frame.trailers_ref().and_then(status_in);
        }
        call.status.clone()
    }

    /// Returns the status of a call, and the size of its response.
    pub(crate) fn call(&mut self, method: &str, message: &[u8]) -> (Option<String>, usize) {
        let mut call = self.begin(method, message);
        (self.read(&mut call, usize::MAX), call.bytes)
    }

    /// Sets keys with one transaction. Returns `false` if there is no space.
    pub(crate) fn put(&mut self, keys: impl Iterator<Item = String>, value: &str) -> bool {
        let put = |key| field(2, field(2, [field(1, key), field(2, value)].concat()));
        let txn = keys.map(put).collect::<Vec<_>>().concat();
        let mut status = String::new();
        eventually("a write that is not shed", || {
            status = self.call(TXN, &txn).0.unwrap();
            status == "0" || status.contains("space exceeded")
        });
        status == "0"
    }
}

/// Returns the code of a status, and its message if it has one.
fn status_in(headers: &hyper::HeaderMap) -> Option<String> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap());
    Some(
        format!("{} {}", text("grpc-status")?, text("grpc-message").unwrap_or(""))
            .trim()
            .to_owned(),
    )
}
