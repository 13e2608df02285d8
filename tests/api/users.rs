//! Users: permissions, authentication, and the errors for requests that are not permitted.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use tempfile::TempDir;

use crate::api::transcript::assert_transcript;
use crate::support::certs::{Ca, CertSpec};
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{Credentials, Reply, Server, etcd, eventually};

fn start_with_auth() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    (dir, server)
}

fn status_and_body(reply: &Reply) -> (u16, &str) {
    (reply.status, reply.body.trim_end())
}

/// Runs a subcommand with this text on its standard input.
fn tool(args: &[&str], input: &str) -> (bool, String) {
    let mut tool = etcd(args).stdin(Stdio::piped()).spawn().unwrap();
    tool.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = tool.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

/// The same responses, except for the indexes that the creation of the users took.
#[test]
fn transcript_is_the_same_for_a_user_over_tls() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    command.arg(dir.path().join("node")).arg("--client-cert").arg(&own.cert);
    let mut server = Server::start_command(command.arg("--client-key").arg(&own.key));
    server.trust = Some(ca.trust(None));
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    let taken = root.get("/v1/keys/_etcd/auth/enabled").number("x-etcd-index") - 2;
    server.credentials = Some(Credentials::password("root", ROOT));
    assert_transcript(&server, taken);
}

#[test]
fn missing_permission_is_named_in_the_error() {
    let (_dir, server) = start_with_auth();
    let (alice, anonymous) = (server.client_as("alice", ALICE), server.anonymous_client());
    let root = server.client_as("root", ROOT);
    root.set("/read/a", "1");
    root.set("/other", "1");
    let unknown = (401, "user or token required");
    for path in ["/v1/keys/app", "/v1/machines", "/leader", "/v1/list/", "/v1/watch/app?timeout=0"]
    {
        assert_eq!(status_and_body(&anonymous.get(path)), unknown, "{path}");
    }
    let asked = anonymous.set("/app/a", "1");
    assert_eq!(
        (status_and_body(&asked), asked.header("www-authenticate").is_empty()),
        (unknown, false)
    );
    assert_eq!([anonymous.get("/health").status, anonymous.get("/version").status], [200, 200]);

    let wrong = (401, "wrong user or password");
    for client in [
        server.client_as("alice", "alice's other"),
        server.client_as("unknown", ALICE),
        server.client_with(&Credentials::token("00000000000000f1.00")),
        server.client_with(&Credentials("Digest x=y".to_owned())),
    ] {
        assert_eq!(status_and_body(&client.get("/v1/keys/app")), wrong);
        assert_eq!(client.get("/health").status, 200, "health checks need no credentials");
    }

    assert_eq!(alice.set("/app/a", "1").status, 200);
    assert_eq!(alice.get("/v1/keys/read/a").status, 200);
    let may_not = |what: &str| (403, format!("not permitted: alice {what}"));
    for (method, path, what) in [
        ("GET", "/v1/keys/other", "may not read /other"),
        ("GET", "/v1/keys/nothing", "may not read /nothing"),
        ("GET", "/v1/keys/", "may not read /"),
        ("GET", "/v1/keys/app-x", "may not read /app-x"),
        ("GET", "/v1/history/other", "may not read /other"),
        ("GET", "/v1/diff/?from=1", "may not read /"),
        ("GET", "/v1/watch/other?timeout=0", "may not read /other"),
        ("DELETE", "/v1/keys/read/a", "may not write /read/a"),
        ("DELETE", "/v1/machines/node", "is not root"),
        ("POST", "/v1/undo/app?at=9", "is not root"),
        ("DELETE", "/v1/auth/users/root", "is not root"),
        ("POST", "/v1/auth/roles/more", "is not root"),
    ] {
        let reply = alice.ask(method, path, &[]);
        assert_eq!(status_and_body(&reply), (403, &*may_not(what).1), "{method} {path}");
    }
    assert_eq!(
        status_and_body(&alice.set("/read/a", "2")),
        (403, &*may_not("may not write /read/a").1)
    );
    // A write without permission takes no space in the log.
    let newest = || root.get("/v1/keys/read/a").number("x-etcd-index");
    let before = newest();
    for client in [&alice, &anonymous] {
        assert!(client.set("/other", &"x".repeat(100_000)).status >= 401);
    }
    assert_eq!(newest(), before);
    let newcomer = root.ask("POST", "/v1/auth/tokens", &[("newcomer", "true")]);
    assert_eq!(
        status_and_body(&newcomer),
        (403, "not permitted: use the admin socket in the machine's directory")
    );
}

/// The previous value is only shown to users who may read it.
#[test]
fn user_with_only_write_access_does_not_see_previous_value() {
    let (_dir, server) = start_with_auth();
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    let grant = [("right", "write"), ("key", "/drop")];
    assert_eq!(root.ask("PUT", "/v1/auth/roles/dev/grants", &grant).status, 200);
    root.set("/drop/a", "canary");
    let body = |reply: Reply| (reply.number("x-etcd-index"), reply.body);
    let (index, set) = body(alice.set("/drop/a", "2"));
    assert_eq!(
        set,
        format!("{{\"action\":\"SET\",\"key\":\"/drop/a\",\"value\":\"2\",\"index\":{index}}}\n")
    );
    let test = [("prevValue", "canary"), ("value", "3")];
    let (_, failed) = body(alice.ask("POST", "/v1/testAndSet/drop/a", &test));
    assert_eq!(failed, "Test ==canary fails\n");
    let delete = || alice.ask_with("DELETE", "/v1/keys/drop/a", &[], &[("idempotency-key", "r1")]);
    let (index, deleted) = body(delete());
    let expected = format!("{{\"action\":\"DELETE\",\"key\":\"/drop/a\",\"index\":{index}}}\n");
    assert_eq!(
        [deleted, body(delete()).1],
        [expected.clone(), expected],
        "the repeated request gets the same response"
    );
}

/// A stream ends with an error when the permission is revoked.
#[test]
fn stream_ends_when_read_access_is_revoked() {
    let (_dir, server) = start_with_auth();
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    let token = root.add_token("alice", &[]);
    let bearer = server.client_with(&Credentials::token(&token));
    let path = "/v1/watch/read?stream=true&index=1";
    let (mut watched, mut borne) = (alice.lines(path), bearer.lines(path));
    root.set("/read/a", "1");
    for stream in [&mut watched, &mut borne] {
        assert!(stream.next().unwrap().contains(r#""by":"root""#));
    }
    let (id, _) = token.split_once('.').unwrap();
    assert_eq!(root.delete(&format!("/v1/auth/tokens/{id}")).status, 200);
    root.set("/read/a", "2");
    assert_eq!(borne.next().unwrap(), r#"{"error":"user or token required"}"#);
    assert!(watched.next().unwrap().contains(r#""value":"2""#));
    assert_eq!(root.delete("/v1/auth/users/alice/roles/dev").status, 200);
    root.set("/read/a", "3");
    let why = r#"{"error":"not permitted: alice may not read /read"}"#;
    assert_eq!(watched.next().unwrap(), why);
    assert_eq!((watched.next(), borne.next()), (None, None));
}

#[test]
fn password_guesses_are_throttled_without_delaying_other_users() {
    let (_dir, server) = start_with_auth();
    let alice = server.client_as("alice", ALICE);
    assert_eq!(alice.get("/v1/keys/app").status, 404, "a successful login is remembered");
    let guess = || server.client_as("alice", "alice's other").get("/v1/keys/app");
    let mut reply = guess();
    for _ in 0..6 {
        assert_eq!(reply.status, 401);
        reply = guess();
    }
    eventually("guesses are throttled", || {
        let is_slowed = reply.status == 429;
        if !is_slowed {
            reply = guess();
        }
        is_slowed
    });
    let wait = reply.header("retry-after");
    assert_eq!(reply.body, format!("too many tries: wait {wait} seconds\n"));
    assert_eq!(
        [alice.get("/v1/keys/app").status, server.client_as("root", ROOT).get("/leader").status],
        [404, 200]
    );
    eventually("guesses are accepted again", || guess().status == 401);
}

#[test]
fn token_can_revoke_itself_but_no_other() {
    let (_dir, server) = start_with_auth();
    let alice = server.client_as("alice", ALICE);
    let [own, other] = [(); 2].map(|()| alice.add_token("alice", &[]));
    let bearer = server.client_with(&Credentials::token(&own));
    let revoke = |token: &str| {
        bearer.delete(&format!("/v1/auth/tokens/{}", token.split_once('.').unwrap().0)).status
    };
    assert_eq!([revoke(&other), revoke(&own)], [403, 200]);
    assert_eq!(bearer.get("/v1/keys/app").status, 401);
}

#[test]
fn whoami_names_the_user_and_the_outermost_readable_keys() {
    let (_dir, server) = start_with_auth();
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    let path = "/v1/auth/whoami";
    assert_eq!(server.anonymous_client().get(path).status, 401);
    let all = r#""root":true,"writes":true,"readable":[""]}"#;
    assert_eq!(root.get(path).body.trim_end(), format!(r#"{{"enabled":true,"user":"root",{all}"#));
    let grant = |right, keys| {
        let granted = root.ask("PUT", "/v1/auth/roles/dev/grants", &[("right", right), keys]);
        assert_eq!(granted.status, 200, "{}", granted.body);
        let body = alice.get(path).body;
        let rest = body.trim_end().strip_prefix(r#"{"enabled":true,"user":"alice","root":false,"#);
        rest.unwrap_or_else(|| panic!("{body}")).to_owned()
    };
    let two = r#""writes":true,"readable":["/app","/read"]}"#;
    assert_eq!(grant("read", ("key", "/app/inner")), two);
    assert_eq!(grant("write", ("key", "/inbox")), two);
    assert_eq!(grant("read", ("range", "/one,/one%00")), two);
    assert_eq!(grant("read", ("key", "/app")), two);
    assert_eq!(
        grant("read", ("key", "/inbox")),
        r#""writes":false,"readable":["/app","/inbox","/read"]}"#
    );
    assert_eq!(grant("read", ("key", "/")), r#""writes":false,"readable":["/"]}"#);
    assert_eq!(root.ask("PUT", "/v1/auth", &[("enabled", "false")]).status, 200);
    assert_eq!(alice.get(path).body.trim_end(), format!(r#"{{"enabled":false,"user":null,{all}"#));
}

#[test]
fn tokens_expire_and_passwords_can_be_changed() {
    let (_dir, server) = start_with_auth();
    let (root, alice) = (server.client_as("root", ROOT), server.client_as("alice", ALICE));
    let bearer = server.client_with(&Credentials::token(&alice.add_token("alice", &[])));
    assert_eq!(bearer.set("/app/a", "1").status, 200);
    // A token permits neither the creation of further tokens nor a change of the password.
    let more = bearer.ask("POST", "/v1/auth/tokens", &[("user", "alice")]);
    assert_eq!(
        status_and_body(&more),
        (403, "not permitted: alice must authenticate with a password or certificate")
    );
    let password = [("password", "another")];
    assert_eq!(bearer.ask("PUT", "/v1/auth/users/alice", &password).status, 403);
    let brief = server.client_with(&Credentials::token(&alice.add_token("alice", &[("ttl", "1")])));
    eventually("the token has expired", || brief.get("/v1/keys/app/a").status == 401);
    assert_eq!(alice.ask("PUT", "/v1/auth/users/alice", &password).status, 200);
    assert_eq!(alice.get("/v1/keys/app/a").status, 401);
    assert_eq!(server.client_as("alice", "another").get("/v1/keys/app/a").status, 200);
    let in_query = root.ask("PUT", "/v1/auth/users/alice?password=x", &[]);
    assert_eq!(status_and_body(&in_query), (400, "password must be in the body"));
}

#[test]
fn client_without_credentials_is_the_guest_user() {
    let (_dir, server) = start_with_auth();
    let (root, anonymous) = (server.client_as("root", ROOT), server.anonymous_client());
    for (method, path) in
        [("POST", "/v1/auth/users/guest"), ("PUT", "/v1/auth/users/guest/roles/dev")]
    {
        assert_eq!(root.ask(method, path, &[]).status, 200);
    }
    assert_eq!(anonymous.set("/app/a", "1").status, 200);
    let refused = anonymous.get("/v1/keys/other");
    assert_eq!(status_and_body(&refused), (403, "not permitted: guest may not read /other"));
}

/// A client's certificate authenticates its user, as long as that user exists.
#[test]
fn client_certificate_authenticates_its_user() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let client =
        |name| ca.sign(name, &CertSpec { name, usages: &[ClientAuth], ..CertSpec::default() });
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    command.arg(dir.path().join("node")).arg("--client-cert").arg(&own.cert);
    command.arg("--client-key").arg(&own.key).arg("--client-ca-file").arg(ca.file());
    let mut server = Server::start_command(&mut command);
    server.trust = Some(ca.trust(Some(&client("alice"))));
    enable_auth(&server);
    let by_certificate = server.anonymous_client().set("/app/a", "1");
    assert_eq!(by_certificate.status, 200, "{}", by_certificate.body);
    let history = server.anonymous_client().get("/v1/history/app/a").body;
    assert!(history.contains(r#""by":"alice""#), "{history}");
    // Credentials in the request take precedence over the certificate.
    assert_eq!(server.client_as("root", ROOT).set("/other", "1").status, 200);
    server.trust = Some(ca.trust(Some(&client("mallory"))));
    assert_eq!(server.anonymous_client().get("/v1/keys/app/a").status, 401);
}

/// The owner of the directory has access even if all passwords are lost.
#[test]
fn owner_of_the_directory_is_root() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let path = dir.path().to_str().unwrap();
    let run = |args: &[&str], input: &str| {
        let (done, text) = tool(&[args, &["-d", path]].concat(), input);
        assert!(done, "{args:?}: {text}");
        text
    };
    assert_eq!(run(&["user", "add", "root"], "lost\n"), "added user root\n");
    run(&["user", "add", "alice", "--no-password"], "");
    run(&["role", "add", "dev"], "");
    let granted = run(&["role", "grant", "dev", "read", "/app"], "");
    assert_eq!(granted, "allowed role dev to read /app and all keys below it\n");
    run(&["user", "grant", "alice", "dev"], "");
    assert_eq!(run(&["auth", "enable"], ""), "enabled authentication\n");
    assert_eq!(server.get("/v1/keys/app").status, 401);
    let users = "USER   PASSWORD  ROLES\nalice  no        dev\nroot   yes\n";
    assert_eq!(run(&["user", "list"], ""), users);
    let roles = "ROLE  RIGHTS  KEYS\ndev   read    /app and below\n";
    assert_eq!(run(&["role", "list"], ""), roles);
    run(&["user", "password", "root"], "found\n");
    assert_eq!(server.client_as("root", "found").get("/v1/keys/app").status, 404);
    let token = run(&["token", "add", "alice", "--ttl", "1h"], "");
    assert_eq!(
        server.client_with(&Credentials::token(token.trim_end())).get("/v1/keys/app").status,
        404
    );
    let mode = |path: &Path| {
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    };
    assert_eq!([mode(dir.path()), mode(&dir.path().join("admin.sock"))], [0o700, 0o600]);
    // With credentials, the tool works from anywhere.
    let args = ["machine", "list", "-u", &server.url, "--user", "root"];
    let (done, text) = tool(&args, "found\n");
    assert!(done && text.contains("leader"), "{text}");
}

/// No output contains a password, a token or the hash of one.
#[test]
fn no_output_contains_secrets() {
    let dir = TempDir::new().unwrap();
    let mut server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-v"]);
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    let token = root.add_token("alice", &[]);
    server.client_with(&Credentials::token(&token)).set("/app/a", "1");
    server.client_as("alice", "alice's canary").get("/v1/keys/app");
    let mut outputs: Vec<String> = [
        "/v1/keys/?recursive=true",
        "/v1/keys/_etcd/auth/users?at=-0s",
        "/v1/history/?recursive=true",
        "/v1/diff/?from=1",
        "/v1/watch/?stream=true&index=1&timeout=0",
        "/v1/list/_etcd/auth/tokens/",
        "/v1/machines?detail=true",
    ]
    .map(|path| root.get(path).body)
    .into();
    outputs.push(root.ask("POST", "/v1/auth/users/alice", &[("password", ALICE)]).body);
    assert!(outputs.iter().all(|text| !text.is_empty()), "{outputs:?}");
    server.signal("-TERM");
    server.wait();
    outputs.extend(server.startup_log.clone());
    outputs.extend(server.remaining_log());
    let path = dir.path().to_str().unwrap();
    for args in [
        &["log", "show", "-d", path][..],
        &["log", "show", "--json", "-d", path],
        &["log", "history", "/", "-r", "--json", "-d", path],
        &["log", "replay", "--json", "-d", path],
        &["log", "stats", "-d", path],
        &["log", "verify", "-d", path],
        &["log", "export", "-d", path],
    ] {
        let (done, text) = tool(args, "");
        assert!(done && !text.is_empty(), "{args:?}: {text}");
        outputs.push(text);
    }
    let (_, secret) = token.split_once('.').unwrap();
    let passwords = [("root", ROOT), ("alice", ALICE), ("alice", "alice's canary")];
    // As plain text, in a form, and in a header.
    let forms = passwords.into_iter().flat_map(|(user, password)| {
        let in_a_form = utf8_percent_encode(password, NON_ALPHANUMERIC).to_string();
        [password.to_owned(), in_a_form, Credentials::password(user, password).0]
    });
    for canary in forms.chain([secret.to_owned(), "$argon2id$".to_owned()]) {
        let found = outputs.iter().find(|text| text.contains(&canary));
        assert_eq!(found, None, "{canary}");
    }
    // A machine imported without the secrets still requires authentication. Its owner can set new
    // passwords.
    let (_, export) = tool(&["log", "export", "-d", path], "");
    let made = TempDir::new().unwrap();
    let made = made.path().join("made");
    assert!(tool(&["log", "import", "-", "-d", made.to_str().unwrap()], &export).0);
    let made = Server::start(&made);
    assert_eq!(made.get("/v1/keys/app/a").status, 401);
    assert_eq!(made.client_as("alice", ALICE).get("/v1/keys/app/a").status, 401);
    // A full export contains the hashes of the passwords.
    let (_, whole) = tool(&["log", "export", "--with-secrets", "-d", path], "");
    assert!(whole.contains("$argon2id$") && !whole.contains(ALICE), "{whole}");
}
