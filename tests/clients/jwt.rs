//! The settings for the tokens of `Authenticate`, and JSON Web Tokens of another issuer.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{decode_header, get_current_timestamp};
use ring::hmac;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_7, OPENSSL, require};
use crate::support::{Credentials, Server, etcd, eventually};

/// Issues a token with HS256.
fn signed_with(secret: &[u8], claims: &Value) -> Credentials {
    let header = URL_SAFE_NO_PAD.encode(r#"{"typ":"JWT","alg":"HS256"}"#);
    let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims.to_string()));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message.as_bytes());
    Credentials(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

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
        caller
            .with(&signed_with(b"shared", &claims))
            .call("kv/range", &json!({"key": bytes("/a")}))
            .0
    };
    assert_eq!(status_from(get_current_timestamp() + 50), 401);
    assert_eq!(status_from(get_current_timestamp() - 1), 200);
}

/// Starts a machine with authentication, in a directory with key files.
fn start_with_auth(dir: &TempDir, flag: &str) -> (Server, Caller) {
    let data = TempDir::new_in(dir).unwrap().keep();
    let mut command = etcd(&["-c", "0", "-s", "0", "-d", data.to_str().unwrap(), flag]);
    let server = Server::start_command(command.current_dir(dir));
    let [root, _] = Caller::of(&server.url).enable_auth();
    (server, root)
}

fn openssl(dir: &TempDir, line: &str) {
    let output = Command::new("openssl").args(line.split(' ')).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Bitnami's chart gives only the private key, and etcd's own tests a certificate as the public one.
#[test]
#[ignore = "slow_clients: needs OpenSSL"]
fn keys_are_read_as_openssl_writes_them() {
    require(&OPENSSL);
    let dir = TempDir::new().unwrap();
    for line in [
        "genrsa -out rsa8 2048",
        "rsa -in rsa8 -traditional -out rsa1",
        "req -x509 -key rsa8 -subj /CN=a -out certificate",
        "ecparam -genkey -name prime256v1 -out p256",
        "ecparam -genkey -name secp384r1 -noout -out p384",
        "pkey -in p256 -out p256-8",
        "genpkey -algorithm ed25519 -out ed",
    ] {
        openssl(&dir, line);
    }
    for (method, options) in [
        ("RS256", "priv-key=rsa1,ttl=10m"),
        ("PS512", "priv-key=rsa8,pub-key=,unknown=1"),
        ("RS384", "priv-key=rsa1,pub-key=certificate,ttl=1.5h"),
        ("ES256", "priv-key=p256"),
        ("ES256", "priv-key=p256-8"),
        ("ES384", "priv-key=p384"),
        ("EdDSA", "priv-key=ed"),
    ] {
        let flag = format!("--auth-token=jwt,sign-method={method},{options}");
        let (server, root) = start_with_auth(&dir, &flag);
        root.put("a", "1");
        let login = json!({"name": "root", "password": "secret"});
        let token = root.succeed("auth/authenticate", &login)["token"].take();
        assert_eq!(decode_header(token.as_str().unwrap()).unwrap().alg, method.parse().unwrap());
        let warns = server.startup_log.iter().any(|line| line.contains("unknown option unknown"));
        assert_eq!(warns, options.contains("unknown"));
    }
    for (options, expected) in [
        ("sign-method=ES384,priv-key=p256", "priv-key has no unencrypted key"),
        ("sign-method=RS256,priv-key=rsa1,pub-key=ed", "pub-key has no unencrypted key"),
        ("sign-method=RS256", "expected a priv-key or a pub-key"),
        ("sign-method=ES512,priv-key=p256", "expected a sign-method"),
    ] {
        let mut command = etcd(&["-c", "0", "-s", "0", &format!("--auth-token=jwt,{options}")]);
        let error = Server::launch(command.current_dir(&dir)).wait_for_log("etcd: ");
        assert!(error.contains(expected), "{error}");
    }
}

/// A machine starts only if it accepts its own tokens, so this also shows that it signs as etcd does.
#[test]
#[ignore = "slow_clients: builds etcd 3.7, and needs OpenSSL"]
fn tokens_of_etcd_are_verified_with_every_sign_method() {
    require(&OPENSSL);
    let dir = TempDir::new().unwrap();
    for line in [
        "rand -hex -out secret 32",
        "genrsa -out rsa 2048",
        "ecparam -genkey -name prime256v1 -noout -out p256",
        "ecparam -genkey -name secp384r1 -noout -out p384",
        "genpkey -algorithm ed25519 -out ed",
    ] {
        openssl(&dir, line);
    }
    for (key, methods) in [
        ("secret", "HS256 HS384 HS512"),
        ("rsa", "RS256 RS384 RS512 PS256 PS384 PS512"),
        ("p256", "ES256"),
        ("p384", "ES384"),
        ("ed", "EdDSA"),
    ] {
        for method in methods.split(' ') {
            let key = dir.path().join(key);
            let flag = format!("--auth-token=jwt,sign-method={method},priv-key={}", key.display());
            let [of_root, of_alice] = tokens_of_etcd(&dir.path().join(method), &flag);
            let (_server, caller) = start_with_auth(&dir, &flag);
            let status_with = |token: String| {
                caller.with(&Credentials(token)).call("kv/range", &json!({"key": bytes("a")})).0
            };
            let (message, _) = of_root.rsplit_once('.').unwrap();
            let (_, other_signature) = of_alice.rsplit_once('.').unwrap();
            assert_eq!(status_with(format!("{message}.{other_signature}")), 401, "{method}");
            assert_eq!(status_with(format!("{message}.")), 401, "{method}");
            assert_eq!(status_with(of_root), 200, "{method}");
        }
    }
}

/// Returns the tokens that etcd issues for root and alice.
fn tokens_of_etcd(data: &Path, flag: &str) -> [String; 2] {
    let flags = ["--bcrypt-cost=4", "--heartbeat-interval=10", "--election-timeout=100", flag];
    let etcd = Etcd::start_with(require(&ETCD_3_7).as_path(), data, &flags);
    let caller = Caller::of(&etcd.url);
    caller.enable_auth();
    ["root", "alice"].map(|name| {
        let login = json!({"name": name, "password": "secret"});
        caller.succeed("auth/authenticate", &login)["token"].as_str().unwrap().to_owned()
    })
}

#[test]
fn session_token_ends_when_it_is_not_used_for_its_lifetime() {
    let dir = TempDir::new().unwrap();
    let (_server, root) = start_with_auth(&dir, "--auth-token-ttl=1");
    // Each attempt extends the token. By default, it would last beyond the timeout of the test.
    eventually("the token has ended", || {
        std::thread::sleep(Duration::from_millis(1300));
        root.call("kv/range", &json!({"key": bytes("a")})).0 == 401
    });
}
