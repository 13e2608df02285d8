//! Names of users and roles that etcd allows, such as `system:master` and `/app`.

use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::clients::etcdctl::Etcdctl;
use crate::clients::take_over::restore;
use crate::support::certs::{Ca, CertSpec};
use crate::support::etcd3::Etcd;
use crate::support::users::{ROOT, change, enable_auth};
use crate::support::{Server, etcd};

/// Users, each with its role. Without escapes, they would share keys, values or credentials.
const ACCOUNTS: [(&str, &str); 6] = [
    ("system", "app"),
    ("system:master", "/app"),
    ("system%3Amaster", "%2Fapp"),
    ("Backup Client", "app,root"),
    ("x/../root", ".."),
    ("root~1 Grüße", "a roles=root"),
];

/// Adds the accounts, each of which may write the key with its number, and enables authentication.
fn add_accounts(caller: &Caller) -> Caller {
    for (at, (user, role)) in ACCOUNTS.into_iter().enumerate() {
        let perm = json!({"permType": "READWRITE", "key": bytes(&format!("/{at}"))});
        caller.succeed("auth/role/add", &json!({"name": role}));
        caller.succeed("auth/role/grant", &json!({"name": role, "perm": perm}));
        caller.succeed("auth/user/add", &json!({"name": user, "password": format!("master:{at}")}));
        caller.succeed("auth/user/grant", &json!({"user": user, "role": role}));
    }
    let [root, _] = caller.enable_auth();
    root
}

/// Checks that each user has its role, and may write its own key only.
fn assert_has_accounts(url: &str) {
    for (at, (user, role)) in ACCOUNTS.into_iter().enumerate() {
        let caller = Caller::of(url).log_in(user, &format!("master:{at}"));
        assert_eq!(caller.succeed("auth/user/get", &json!({"name": user}))["roles"], json!([role]));
        let may_write = |key: &usize| {
            caller.call("kv/put", &json!({"key": bytes(&format!("/{key}"))})).0 == 200
        };
        assert_eq!((0..ACCOUNTS.len()).filter(may_write).collect::<Vec<_>>(), [at], "{user}");
    }
}

/// Runs a command that must succeed, and returns its output.
fn run(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "slow_clients"]
fn similar_names_keep_their_own_permissions_after_a_restart_and_a_restore() {
    let dir = TempDir::new().unwrap();
    let [data, file, restored] = ["data", "keys.db", "restored"].map(|it| dir.path().join(it));
    let server = Server::start(&data);
    add_accounts(&Caller::of(&server.url)).save_snapshot(&file);
    assert_has_accounts(&server.url);
    server.stop("-TERM");

    let server = Server::start(&data);
    let user_of = |name, password| server.client_as(name, password).get("/v1/auth/whoami").body;
    assert!(user_of("system", "master:0").contains(r#""user":"system""#));
    assert!(user_of("system%3Amaster", "master:1").contains(r#""user":"system:master""#));
    assert!(user_of("system%253Amaster", "master:2").contains(r#""user":"system%3Amaster""#));
    assert!(user_of("Backup Client", "master:3").contains(r#""user":"Backup Client""#));
    assert_eq!(user_of("system:master", "master:1"), "wrong user or password\n");
    let history = server.client_as("root", "secret").get("/v1/history/3?by=Backup%20Client");
    assert!(history.body.contains(r#""by":"Backup Client""#), "{}", history.body);

    restore(&file, &restored, "").unwrap();
    assert_has_accounts(&Server::start(&restored).url);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn names_come_from_etcd_and_go_back() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    let first = Etcd::start(&path("first"));
    let root = add_accounts(&Caller::of(&first.url));
    root.save_snapshot(&path("theirs.db"));
    restore(&path("theirs.db"), &path("ours"), "").unwrap();
    let server = Server::start(&path("ours"));
    assert_has_accounts(&server.url);

    Caller::of(&server.url).log_in("root", "secret").save_snapshot(&path("ours.db"));
    let [file, back] = ["ours.db", "back"].map(|name| path(name).display().to_string());
    Etcdctl(server.url.clone()).run(&format!("snapshot restore {file} --data-dir {back}"));
    assert_has_accounts(&Etcd::start(&path("back")).url);

    root.succeed("auth/role/add", &json!({"name": "a\nb"}));
    root.save_snapshot(&path("refused.db"));
    let error = restore(&path("refused.db"), &path("refused"), "").unwrap_err();
    assert!(error.contains(r#"role "a\nb" needs another name"#), "{error}");
}

#[test]
fn commands_take_and_show_names_as_they_are() {
    let dir = TempDir::new().unwrap();
    let [data, password] = ["data", "password"].map(|it| dir.path().join(it).display().to_string());
    std::fs::write(&password, "secret").unwrap();
    let server = Server::start(Path::new(&data));
    let as_owner = |args: &[&str]| run(&[args, &["-d", &data]].concat());
    let (user, role) = ("system:a/b?c #%41", "/app");
    as_owner(&["user", "add", user, "--new-password-file", &password]);
    as_owner(&["role", "add", role]);
    as_owner(&["role", "grant", role, "write", "/a"]);
    as_owner(&["user", "grant", user, role]);
    as_owner(&["token", "add", user]);
    assert!(as_owner(&["user", "list"]).contains(&format!("\n{user}  yes       {role}\n")));
    assert!(as_owner(&["role", "list"]).contains("\n/app  write"));
    assert!(as_owner(&["token", "list"]).contains(user));

    enable_auth(&server);
    run(&["set", "/a", "1", "-u", &server.url, "--user", "system%3Aa/b?c #%2541:secret"]);
    assert!(as_owner(&["log", "show", "--by", user]).contains(&format!("by {user}")));
    as_owner(&["role", "remove", role]);
    as_owner(&["user", "remove", user]);
    assert!(!as_owner(&["token", "list"]).contains(user));
}

/// Otherwise an entry with many values could outgrow the log when they are erased.
#[test]
fn erased_values_name_their_user_unless_the_name_is_long() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let root = server.client_as("root", ROOT);
    for (name, is_named) in [("Backup Client", true), (&"x".repeat(65), false)] {
        let user = format!("/v1/auth/users/{}", name.replace(' ', "%20"));
        root.ask("POST", &user, &[("password", "secret")]);
        root.ask("PUT", &format!("{user}/roles/root"), &[]);
        for value in ["old", "new"] {
            root.set(&format!("/{is_named}"), value);
        }
        server.client_as(name, "secret").ask("POST", &format!("/v1/erase/{is_named}"), &[]);
        let history = root.get(&format!("/v1/history/{is_named}")).body;
        assert!(history.contains("erased") && history.contains(name) == is_named, "{history}");
    }
}

#[test]
fn advice_for_a_certificate_quotes_its_name() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path().to_str().unwrap();
    run(&["cert", "init", "-d", dir]);
    let advice = run(&["cert", "client", "a:b's $c", "-d", dir]);
    let files = format!(r"--cert '{dir}/a\:b'\''s $c.crt' --key '{dir}/a:b'\''s $c.key'");
    assert!(advice.contains(&files), "{advice}");
}

#[test]
fn long_and_unprintable_names_are_refused() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    for method in ["auth/user/add", "auth/role/add"] {
        caller.succeed(method, &json!({"name": "🦀".repeat(256)}));
        for name in ["a\nb", "\u{1b}[2J", "\u{202e}toor", &"x".repeat(257)] {
            assert!(caller.fail(method, &json!({"name": name})).contains("1 to 256 characters"));
        }
    }
    for name in ["a%0Ab", "%FF"] {
        assert_eq!(server.post(&format!("/v1/auth/users/{name}"), &[]).status, 400, "{name}");
    }
}

#[test]
fn certificate_is_no_credential_until_its_user_is_added() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let own = ca.sign("own", &CertSpec::default());
    let client = ca.sign("client", &CertSpec { name: "system:master", ..CertSpec::default() });
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    command.arg(dir.path()).arg("--client-ca-file").arg(ca.file());
    command.arg("--client-cert").arg(&own.cert).arg("--client-key").arg(&own.key);
    let mut server = Server::start_command(&mut command);
    server.trust = Some(ca.trust(Some(&client)));
    assert_eq!(server.put("/v1/keys/app/a", &[("value", "1")]).status, 200);
    assert!(server.get("/v1/history/app/a").body.contains(r#""client":"127.0.0.1""#));
    change(&server, "POST", "/v1/auth/users/guest", &[]);
    enable_auth(&server);
    let is_guest = |server: &Server| {
        assert_eq!(server.put("/v1/auth/users/guest", &[("password", "new")]).status, 403);
        server.get("/v1/auth/whoami").body.contains(r#""user":"guest""#)
    };
    assert!(is_guest(&server));

    let root = server.client_as("root", ROOT);
    let user = "/v1/auth/users/system:master";
    assert_eq!(root.ask("POST", user, &[]).status, 200);
    assert_eq!(root.ask("PUT", &format!("{user}/roles/dev"), &[]).status, 200);
    assert!(!is_guest(&server));
    assert_eq!(server.put("/v1/keys/app/a", &[("value", "2")]).status, 200);
    assert!(server.get("/v1/history/app/a").body.contains(r#""by":"system:master""#));
    assert_eq!(server.get("/v1/keys/b").body, "not permitted: system:master may not read /b\n");
}

#[test]
#[ignore = "slow_clients"]
fn web_token_has_the_name_of_its_user() {
    let dir = TempDir::new().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "shared").unwrap();
    let option = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let server = Server::start_with(&dir.path().join("data"), &["-c", "0", "-s", "0", &option]);
    add_accounts(&Caller::of(&server.url));
    assert_has_accounts(&server.url);
}
