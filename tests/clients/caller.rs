//! A client of the JSON gateway, of this program or of etcd.

use std::fmt::Display;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::{Credentials, WAIT_TIMEOUT, agent_of};

/// Encodes a key or a value.
pub(crate) fn bytes(text: &str) -> String {
    STANDARD.encode(text)
}

/// Decodes a key or a value. An empty one is absent.
pub(crate) fn text(value: &Value) -> String {
    String::from_utf8(STANDARD.decode(value.as_str().unwrap_or_default()).unwrap()).unwrap()
}

/// Decodes a number of 64 bits. Zero is absent.
pub(crate) fn number(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

/// Returns the elements of a list. An empty one is absent.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the revision in the header of a response.
pub(crate) fn revision(response: &Value) -> u64 {
    number(&response["header"]["revision"])
}

/// A client of one server.
#[derive(Clone)]
pub(crate) struct Caller {
    agent: ureq::Agent,
    url: String,
}

impl Caller {
    /// Returns a client without credentials.
    pub(crate) fn of(url: &str) -> Self {
        Self { agent: agent_of(5 * WAIT_TIMEOUT, None, None), url: url.to_owned() }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Returns a client of the same server with credentials.
    pub(crate) fn with(&self, credentials: &Credentials) -> Self {
        Self { agent: agent_of(5 * WAIT_TIMEOUT, None, Some(credentials)), ..self.clone() }
    }

    /// Returns a client of another server with the same credentials.
    pub(crate) fn at(&self, url: &str) -> Self {
        Self { url: url.to_owned(), ..self.clone() }
    }

    /// Returns the status and the response, or why there is none.
    pub(crate) fn try_call(
        &self,
        method: &str,
        request: &Value,
    ) -> Result<(u16, Value), ureq::Error> {
        let mut response = self.send(method, request)?;
        let body = response.body_mut().with_config().limit(1 << 30).read_to_string()?;
        let value = serde_json::from_str(&body).unwrap_or_else(|error| panic!("{body}: {error}"));
        Ok((response.status().as_u16(), value))
    }

    /// Returns the status and the response.
    pub(crate) fn call(&self, method: &str, request: &Value) -> (u16, Value) {
        self.try_call(method, request).unwrap_or_else(|error| panic!("{method} {request}: {error}"))
    }

    /// Returns the response to a call that must succeed.
    pub(crate) fn succeed(&self, method: &str, request: &Value) -> Value {
        let (status, response) = self.call(method, request);
        assert_eq!(status, 200, "{method} {request}: {response}");
        response
    }

    /// Returns the error of a call that must fail.
    pub(crate) fn fail(&self, method: &str, request: &Value) -> String {
        let response = self.call(method, request).1;
        response["error"]
            .as_str()
            .unwrap_or_else(|| panic!("{method} {request}: {response}"))
            .to_owned()
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> Value {
        self.succeed("kv/put", &json!({"key": bytes(key), "value": bytes(value)}))
    }

    /// Returns the responses of a stream, until it fails.
    pub(crate) fn stream(
        &self,
        method: &str,
        requests: &dyn Display,
    ) -> impl Iterator<Item = Value> + use<> {
        let response = self.send(method, requests).into_iter();
        let lines = response
            .flat_map(|response| BufReader::new(response.into_body().into_reader()).lines());
        lines.map_while(|line| {
            Some(serde_json::from_str::<Value>(&line.ok()?).ok()?.get_mut("result")?.take())
        })
    }

    /// Saves a snapshot in a file.
    pub(crate) fn save_snapshot(&self, file: &Path) {
        let pieces = self.stream("maintenance/snapshot", &json!({}));
        let pieces =
            pieces.map(|it| STANDARD.decode(it["blob"].as_str().unwrap_or_default()).unwrap());
        std::fs::write(file, pieces.collect::<Vec<_>>().concat()).unwrap();
    }

    /// Returns the first line of the response to a call or a stream, whether it is an error or not.
    pub(crate) fn first_line(&self, method: &str, request: &Value) -> String {
        let response = self.send(method, request).unwrap().into_body().into_reader();
        BufReader::new(response).lines().next().unwrap().unwrap()
    }

    /// Creates `root` and `alice`, enables authentication, and returns a client for each.
    pub(crate) fn enable_auth(&self) -> [Self; 2] {
        let users = ["root", "alice"];
        for name in users {
            self.succeed("auth/user/add", &json!({"name": name, "password": "secret"}));
        }
        self.succeed("auth/role/add", &json!({"name": "root"}));
        self.succeed("auth/user/grant", &json!({"user": "root", "role": "root"}));
        self.succeed("auth/enable", &json!({}));
        users.map(|name| self.log_in(name, "secret"))
    }

    /// Returns a client with a session token.
    pub(crate) fn log_in(&self, name: &str, password: &str) -> Self {
        let response =
            self.succeed("auth/authenticate", &json!({"name": name, "password": password}));
        self.with(&Credentials(response["token"].as_str().unwrap().to_owned()))
    }

    fn send(
        &self,
        method: &str,
        request: &dyn Display,
    ) -> Result<ureq::http::Response<ureq::Body>, ureq::Error> {
        self.agent.post(format!("{}/v3/{method}", self.url)).send(request.to_string().as_bytes())
    }
}
