//! JSON Web Tokens of another issuer.

use jsonwebtoken::{EncodingKey, Header, encode, get_current_timestamp};
use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::support::{Credentials, Server};

#[test]
fn token_is_refused_before_its_start() {
    let dir = TempDir::new().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "shared").unwrap();
    let option = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let server = Server::start_with(&dir.path().join("data"), &["-c", "0", "-s", "0", &option]);
    let caller = Caller::of(&server.url);
    caller.enable_auth();
    let status_from = |start: u64| {
        let claims = json!({"username": "root", "nbf": start, "exp": start + 3600});
        let token = encode(&Header::default(), &claims, &EncodingKey::from_secret(b"shared"));
        caller.with(&Credentials(token.unwrap())).call("kv/range", &json!({"key": bytes("/a")})).0
    };
    assert_eq!(status_from(get_current_timestamp() + 50), 401);
    assert_eq!(status_from(get_current_timestamp() - 1), 200);
}
