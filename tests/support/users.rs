//! Users for tests, and their credentials.
#![allow(dead_code, reason = "each test program uses only a part")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Lines, Reply, Server, WAIT_TIMEOUT, agent_of};

/// The password of `root`.
pub const ROOT: &str = "r00t's own";

/// The password of `alice`, who may read and write below `/app`, and read below `/read`.
pub const ALICE: &str = "alice's own";

/// The credentials of a client: the `Authorization` header of a request.
#[derive(Clone, Debug)]
pub struct Credentials(pub String);

impl Credentials {
    /// A user with a password, as `curl -u` sends it.
    pub fn password(user: &str, password: &str) -> Self {
        Self(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    /// A token.
    pub fn token(token: &str) -> Self {
        Self(format!("Bearer {token}"))
    }
}

/// Sends a request that must succeed.
///
/// # Panics
///
/// If it does not.
pub fn change(server: &Server, method: &str, path: &str, form: &[(&str, &str)]) -> Reply {
    let reply = match method {
        "POST" => server.post(path, form),
        "PUT" => server.put(path, form),
        _ => server.delete(path),
    };
    assert_eq!(reply.status, 200, "{method} {path}: {}", reply.body);
    reply
}

/// Creates `root` and `alice`, and enables authentication.
pub fn enable_auth(server: &Server) {
    let auth = |path: &str| format!("/v1/auth{path}");
    for (method, path, form) in [
        ("POST", "/users/root", &[("password", ROOT)][..]),
        ("POST", "/users/alice", &[("password", ALICE)]),
        ("POST", "/roles/dev", &[]),
        ("PUT", "/roles/dev/grants", &[("right", "readwrite"), ("key", "/app")]),
        ("PUT", "/roles/dev/grants", &[("right", "read"), ("key", "/read")]),
        ("PUT", "/users/alice/roles/dev", &[]),
        ("PUT", "", &[("enabled", "true")]),
    ] {
        change(server, method, &auth(path), form);
    }
}

/// A client of a server, with certain credentials.
pub struct Client<'s> {
    server: &'s Server,
    agent: ureq::Agent,
}

impl Server {
    /// A client with these credentials.
    pub fn client_with(&self, credentials: &Credentials) -> Client<'_> {
        self.client_of(Some(credentials))
    }

    /// A client with the name and password of a user.
    pub fn client_as(&self, user: &str, password: &str) -> Client<'_> {
        self.client_with(&Credentials::password(user, password))
    }

    /// A client without credentials.
    pub fn anonymous_client(&self) -> Client<'_> {
        self.client_of(None)
    }

    fn client_of(&self, credentials: Option<&Credentials>) -> Client<'_> {
        Client { server: self, agent: agent_of(WAIT_TIMEOUT, self.trust.as_ref(), credentials) }
    }
}

impl Client<'_> {
    /// Sends a request, with a form if it is not empty.
    pub fn ask(&self, method: &str, path: &str, form: &[(&str, &str)]) -> Reply {
        self.ask_with(method, path, form, &[])
    }

    /// The same, with further headers.
    pub fn ask_with(
        &self,
        method: &str,
        path: &str,
        form: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> Reply {
        let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let form: Vec<_> = form.iter().map(|(name, it)| format!("{name}={}", encode(it))).collect();
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.server.url))
            .header("content-type", "application/x-www-form-urlencoded");
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let sent = if form.is_empty() {
            self.agent.run(request.body(()).unwrap())
        } else {
            self.agent.run(request.body(form.join("&")).unwrap())
        };
        Reply::of(sent, || format!("{method} {path}"))
    }

    /// Creates a token for a user and returns it.
    pub fn add_token(&self, user: &str, more: &[(&str, &str)]) -> String {
        let form = [&[("user", user)], more].concat();
        let reply = self.ask("POST", "/v1/auth/tokens", &form);
        assert_eq!(reply.status, 200, "{}", reply.body);
        let reply: serde_json::Value = serde_json::from_str(&reply.body).unwrap();
        reply["token"].as_str().unwrap().to_owned()
    }

    /// Sends a GET request.
    pub fn get(&self, path: &str) -> Reply {
        self.ask("GET", path, &[])
    }

    /// Sets a key.
    pub fn set(&self, key: &str, value: &str) -> Reply {
        self.ask("PUT", &format!("/v1/keys{key}"), &[("value", value)])
    }

    /// Sends a DELETE request.
    pub fn delete(&self, path: &str) -> Reply {
        self.ask("DELETE", path, &[])
    }

    /// Opens a stream, which is read line by line.
    pub fn lines(&self, path: &str) -> Lines {
        let reply = self.agent.get(format!("{}{path}", self.server.url)).call().unwrap();
        assert_eq!(reply.status(), 200, "GET {path}");
        Lines::of(reply)
    }
}
