//! `POST /v1/decode`: the lines of a value, or of the difference between two, for the web page.
//!
//! The client sends the values, and no key is read. So the response reveals nothing that the client could
//! not read, and unsaved changes can be compared too.

use etcd_base::decode::{Decoded, Line, Secrets, difference};
use etcd_base::util::blocking::busy;
use etcd_log::Value;
use etcd_machine::operations::{Client, Unavailable};
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::form;
use super::problem::Problem;
use super::request::REQUEST_TIMEOUT;
use crate::api::transport::body::BodyError;
use crate::api::transport::response::Response;

/// Enough for two of the largest values, with each byte escaped.
const MAX_BODY_BYTES: usize = 10 << 20;

/// More than any stored value has.
const MAX_VALUE_BYTES: usize = 2 << 20;

/// Several thousand lines, which a browser renders without delay.
const MAX_LINES_BYTES: usize = 512 << 10;

/// Responds to any user.
pub(super) async fn decode(client: &Client, request: &mut ApiRequest) -> Result<Response, Problem> {
    // One at a time: all these requests take one core at most, and no permit that writes wait for.
    static PERMITS: Semaphore = Semaphore::const_new(1);
    client.require_user()?;
    let (body, _memory) = request.read_body(MAX_BODY_BYTES).await.map_err(|error| match error {
        BodyError::TooLarge => too_large("body too large: the limit is 10 MiB"),
        _ => error.into(),
    })?;
    let _permit = permit(&PERMITS).await?;
    busy(true, || Ok(Response::json(to_vec(&DecodeForm::parse(&body)?.render()?))))
}

/// Waits for a limited time, since the body holds memory that other requests need.
async fn permit(permits: &Semaphore) -> Result<SemaphorePermit<'_>, Problem> {
    let permit = tokio::time::timeout(REQUEST_TIMEOUT, permits.acquire()).await;
    permit.ok().and_then(Result::ok).ok_or_else(|| Unavailable::Busy.into())
}

fn too_large(text: &'static str) -> Problem {
    Problem::from(BodyError::TooLarge).with_text(text)
}

/// The fields of a request. An empty value differs from a missing one, unlike in other forms.
#[derive(Default)]
struct DecodeForm {
    value: Option<Value>,
    from: Option<Value>,
    to: Option<Value>,
    secrets: Secrets,
}

/// The body of a response.
#[derive(Serialize)]
struct Rendered {
    lines: Vec<Line>,
    masked: bool,
}

impl DecodeForm {
    fn parse(body: &[u8]) -> Result<Self, Problem> {
        let mut fields = Self::default();
        for pair in body.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
            let mut parts = pair.splitn(2, |byte| *byte == b'=').map(form::decode);
            let (name, text) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
            match (&*name, &*text) {
                (b"value", text) => fields.value = Some(value(text)?),
                (b"from", text) => fields.from = Some(value(text)?),
                (b"to", text) => fields.to = Some(value(text)?),
                (b"show_secrets", text) => {
                    let bad = Problem::invalid("decode: show_secrets must be true or false");
                    let shows = super::request::boolean(text).ok_or(bad)?;
                    fields.secrets = if shows { Secrets::Shown } else { Secrets::Masked };
                }
                _ => {
                    return Err(Problem::unknown("unknown field", &String::from_utf8_lossy(&name)));
                }
            }
        }
        Ok(fields)
    }

    fn render(&self) -> Result<Rendered, Problem> {
        if self.value.is_some() == (self.from.is_some() || self.to.is_some()) {
            return Err(Problem::invalid("decode: send either value, or from and to"));
        }
        let all = [&self.value, &self.from, &self.to]
            .map(|value| value.as_ref().map(|value| Decoded::new(value, self.secrets)));
        let lines = match &all {
            [Some(value), ..] => value.lines(MAX_LINES_BYTES),
            [None, from, to] => difference(from.as_ref(), to.as_ref(), MAX_LINES_BYTES),
        };
        Ok(Rendered { lines, masked: all.iter().flatten().any(Decoded::is_masked) })
    }
}

/// Takes a value as the API shows it, or its bytes.
fn value(field: &[u8]) -> Result<Value, Problem> {
    let value = str::from_utf8(field).map_or_else(|_| Value::binary(field), Value::from_encoded);
    if value.len() > MAX_VALUE_BYTES {
        return Err(too_large("value too large: the limit is 2 MiB"));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_is_refused_if_others_take_too_long() {
        timeout::begin();
        let permits = Semaphore::new(1);
        let first = permit(&permits).await.unwrap();
        assert_eq!(permit(&permits).await.unwrap_err().status(), 503);
        drop(first);
        assert!(permit(&permits).await.is_ok());
    }
}
