//! Users, permissions and quotas: the etcd v3 API has the same as the v1 API, over gRPC and JSON.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, revision, text};
use crate::clients::choices::{Choices, KEYS};
use crate::program::etcd_settings::command;
use crate::support::checkpoints::until_checkpoint;
use crate::support::users::{ALICE, ROOT, change, enable_auth};
use crate::support::{Credentials, Server, WAIT_TIMEOUT};

fn range(start: &str, end: &str) -> Value {
    json!({"key": bytes(start), "range_end": bytes(end)})
}

fn put(key: &str) -> Value {
    json!({"key": bytes(key), "value": bytes("x")})
}

/// Asks for a value by a condition, without reading it.
fn guess(key: &str, then: &Value) -> Value {
    let compare = json!({"key": bytes(key), "target": "VALUE", "value": bytes("secret")});
    json!({"compare": [compare], "success": [then]})
}

#[test]
fn every_method_obeys_the_permissions_of_the_user() {
    let dir = TempDir::new().unwrap();
    let mut server = Server::start(dir.path());
    server.post("/v1/keys/other", &[("value", "secret")]);
    enable_auth(&server);
    let alice = Credentials::password("alice", ALICE);
    let ask = |method: &str, request: &Value| {
        let (anonymous, response) = Caller::of(&server.url).call(method, request);
        assert_eq!(anonymous, 401, "{method} {request}: {response}");
        Caller::of(&server.url).with(&alice).call(method, request)
    };
    let lease = json!({"ID": 7, "TTL": 100});
    for (method, request) in [
        ("kv/put", put("/app/a")),
        ("kv/range", range("/app/", "/app0")),
        ("kv/txn", guess("/read/a", &json!({"request_put": put("/app/b")}))),
        ("lease/grant", lease),
        ("lease/leases", json!({})),
    ] {
        let (status, response) = ask(method, &request);
        assert_eq!(status, 200, "{method} {request}: {response}");
    }
    // This lease ends with a key that alice may not write.
    let root = Credentials::password("root", ROOT);
    let attached = json!({"key": bytes("/other"), "value": bytes("secret"), "lease": 7});
    assert_eq!(Caller::of(&server.url).with(&root).call("kv/put", &attached).0, 200);
    for (method, request) in [
        ("kv/put", put("/other")),
        ("kv/put", json!({"key": bytes("/app/a"), "lease": 7})),
        ("kv/range", range("/other", "")),
        ("kv/range", range("/app/", "\0")),
        ("kv/deleterange", range("/app/", "\0")),
        ("kv/txn", guess("/other", &json!({"request_range": range("/app/a", "")}))),
        ("kv/txn", guess("/other", &json!({"request_put": put("/app/a")}))),
        ("kv/txn", json!({"success": [{"request_range": range("/other", "")}]})),
        ("kv/compaction", json!({"revision": 2})),
        ("lease/revoke", json!({"ID": 7})),
        ("lease/timetolive", json!({"ID": 7, "keys": true})),
    ] {
        let (status, response) = ask(method, &request);
        assert_eq!((status, &response["code"]), (403, &json!(7)), "{method} {request}: {response}");
    }
    server.credentials = Some(root);
    change(&server, "PUT", "/v1/quotas/app", &[("bytes", "1KiB")]);
    let large = json!({"key": bytes("/app/a"), "value": bytes(&"x".repeat(2000))});
    let (status, response) = Caller::of(&server.url).with(&alice).call("kv/put", &large);
    assert_eq!((status, &response["code"]), (429, &json!(8)), "{response}");
    assert!(server.get("/v1/keys/other").body.contains("secret"));
}

#[test]
fn token_of_the_v1_api_has_the_permissions_of_its_user() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    let token = server.client_as("root", ROOT).add_token("alice", &[]);
    let alice = Caller::of(&server.url).with(&Credentials::token(&token));
    assert_eq!(["/app/a", "/other"].map(|key| alice.call("kv/put", &put(key)).0), [200, 403]);
}

#[test]
fn page_of_another_site_cannot_write_through_the_gateway() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/put", server.url));
    let response = request.header("origin", "https://other.example").send(put("/a").to_string());
    assert_eq!(response.unwrap().status(), 403);
    assert_eq!(server.get("/v1/keys/a").status, 404);
}

/// Returns the keys of the tests that are in the range of a request or a permission.
fn keys_in(range: &Value) -> impl Iterator<Item = &'static str> + use<> {
    let (start, end) = (text(&range["key"]), text(&range["range_end"]));
    KEYS.into_iter().filter(move |key| match end.as_str() {
        "" => *key == start,
        end => **key >= *start && (end == "\0" || *key < end),
    })
}

/// Returns the values of all fields with a name, at any depth.
fn all_named<'v>(value: &'v Value, name: &str) -> Vec<&'v Value> {
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    let below = fields.chain(list(value)).flat_map(|part| all_named(part, name));
    below.chain(value.get(name)).collect()
}

/// Returns the keys of which a successful call reveals something: by naming, counting or comparing them.
fn revealed(method: &str, request: &Value, response: &Value) -> Vec<String> {
    let listed = all_named(response, "keys").into_iter().flat_map(list);
    let named = all_named(response, "key").into_iter().chain(listed).map(text);
    let compared = all_named(request, "compare").into_iter().flat_map(list);
    let counted = all_named(request, "request_range")
        .into_iter()
        .chain((method == "kv/range").then_some(request));
    named.chain(compared.chain(counted).flat_map(keys_in).map(str::to_owned)).collect()
}

/// etcd had holes in nested transactions, previous values, open ranges, and the keys of leases.
#[test]
#[ignore = "slow_clients"]
fn random_requests_read_and_change_nothing_outside_of_random_permissions() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let [root, alice] = Caller::of(&server.url).enable_auth();
    let (mut choices, mut permitted) = (Choices(0x2545_f491_4f6c_dd1d), 0);
    for _ in 0..20 {
        let grants: Vec<_> = (0..=choices.below(4)).map(|_| choices.permission()).collect();
        root.succeed("auth/role/add", &json!({"name": "dev"}));
        root.succeed("auth/user/grant", &json!({"user": "alice", "role": "dev"}));
        for grant in &grants {
            root.succeed("auth/role/grant", &json!({"name": "dev", "perm": grant}));
        }
        let may = |right: &str, key: &str| {
            let granted =
                grants.iter().filter(|it| it["permType"].as_str().unwrap().contains(right));
            granted.flat_map(keys_in).any(|granted| granted == key)
        };
        let protected = || {
            let all = root.succeed("kv/range", &range("\0", "\0"));
            let keys = list(&all["kvs"]).iter().filter(|kv| !may("WRITE", &text(&kv["key"])));
            (keys.cloned().collect::<Vec<_>>(), revision(&all))
        };
        for _ in 0..40 {
            root.call("kv/put", &choices.put());
            let ((before, current), lease) = (protected(), 1 + choices.below(4));
            let name = bytes(choices.of(&["a", "a/b"]));
            let (method, request) = match choices.below(12) {
                0 => ("lease/timetolive", json!({"ID": lease, "keys": true})),
                1 => ("election/leader", json!({"name": name})),
                2 => ("lock/unlock", json!({"key": choices.keys()["key"]})),
                3 => (
                    "election/proclaim",
                    json!({"leader": {"key": name, "rev": current, "lease": lease}}),
                ),
                4 => ("election/resign", json!({"leader": {"key": name, "rev": current}})),
                _ => choices.request(current),
            };
            let (status, response) = alice.call(method, &request);
            let case = format!("{method} {request}: {response}, with {grants:?}");
            assert_eq!(protected().0, before, "{case}");
            if status == 200 {
                assert!(
                    revealed(method, &request, &response).iter().all(|key| may("READ", key)),
                    "{case}"
                );
                permitted += 1;
            }
            let watched = choices.keys();
            let created =
                alice.stream("watch", &json!({"create_request": watched})).next().unwrap();
            assert!(
                created["canceled"] == true || keys_in(&watched).all(|key| may("READ", key)),
                "{watched} with {grants:?}"
            );
        }
        root.succeed("auth/role/delete", &json!({"role": "dev"}));
    }
    assert!(permitted > 100, "only {permitted} requests were permitted");
}

#[test]
fn user_without_permissions_can_neither_administer_nor_wait_for_locks() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let anonymous = Caller::of(&server.url);
    let [root, alice] = anonymous.enable_auth();
    let requests = [
        ("auth/enable auth/disable auth/user/list auth/role/list", json!({})),
        ("auth/user/add auth/user/changepw", json!({"name": "root", "password": "x"})),
        ("auth/user/get auth/user/delete auth/role/add", json!({"name": "root"})),
        ("auth/user/grant", json!({"user": "alice", "role": "root"})),
        ("auth/user/revoke", json!({"name": "root", "role": "root"})),
        ("auth/role/get auth/role/delete auth/role/revoke", json!({"role": "root"})),
        ("auth/role/grant", json!({"name": "root", "perm": range("a", "")})),
        ("maintenance/alarm", json!({"action": "ACTIVATE", "alarm": "NOSPACE"})),
        ("maintenance/defragment maintenance/transfer-leadership cluster/member/remove", json!({})),
        ("maintenance/hash maintenance/hashkv kv/compaction", json!({"revision": 1})),
    ];
    let refused = |method: &str, request: &Value| {
        assert_eq!(
            [&anonymous, &alice].map(|it| it.call(method, request).0),
            [401, 403],
            "{method}"
        );
    };
    for (methods, request) in requests {
        methods.split(' ').for_each(|method| refused(method, &request));
    }
    let election = json!({"name": bytes("e")});
    root.succeed("election/campaign", &election);
    for method in ["lock/lock", "election/campaign"] {
        refused(method, &election);
    }
    for method in ["maintenance/snapshot", "election/observe"] {
        let has_response =
            [&anonymous, &alice, &root].map(|it| it.stream(method, &election).next().is_some());
        assert_eq!(has_response, [false, false, true], "{method}");
    }
    let own = json!({"name": "alice", "password": "stolen"});
    assert_eq!(alice.call("auth/user/changepw", &own).0, 403, "a token gives no password");
    let without_password = json!({"name": "bob"});
    root.succeed("auth/user/add", &without_password);
    for method in ["auth/user/changepw", "auth/authenticate"] {
        assert_eq!(root.call(method, &without_password).0, 400, "{method}");
    }
    assert!(root.fail("auth/user/add", &json!({"name": "guest"})).contains("without credentials"));
}

#[test]
fn role_root_is_listed_once_it_is_added() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    let roles = || caller.succeed("auth/role/list", &json!({}))["roles"].take();
    caller.succeed("auth/user/add", &json!({"name": "bob", "password": "secret"}));
    caller.succeed("auth/user/grant", &json!({"user": "bob", "role": "root"}));
    assert!(list(&roles()).is_empty());
    for _ in 0..2 {
        caller.succeed("auth/role/add", &json!({"name": "root"}));
        assert_eq!(roles(), json!(["root"]));
    }
    caller.succeed("auth/role/grant", &json!({"name": "root", "perm": range("a", "b")}));
    let role = caller.succeed("auth/role/get", &json!({"role": "root"}));
    assert_eq!(role["perm"][0]["range_end"], "AA==");
    let grant = [("right", "read"), ("key", "/a")];
    assert_eq!(server.put("/v1/auth/roles/root/grants", &grant).status, 404);

    caller.succeed("auth/role/delete", &json!({"role": "root"}));
    let bob = caller.succeed("auth/user/get", &json!({"name": "bob"}));
    assert!(list(&roles()).is_empty() && list(&bob["roles"]).is_empty(), "{bob}");

    let [root, _] = caller.enable_auth();
    assert_ne!(server.client_as("root", "secret").delete("/v1/auth/roles/root").status, 200);
    assert_eq!(root.succeed("auth/role/list", &json!({}))["roles"], json!(["root"]));
}

#[test]
fn session_ends_when_authentication_is_disabled() {
    for kind in ["simple", "jwt,sign-method=HS256,priv-key=key"] {
        let dir = TempDir::new().unwrap();
        std::fs::write(dir.path().join("key"), "shared").unwrap();
        let line = format!("-c 0 -s 0 -d data --checkpoint-bytes 24KiB --auth-token {kind}");
        let start = || Server::start_command(&mut command(&dir, &line));
        let server = start();
        let anyone = Caller::of(&server.url);
        let nothing = json!({});
        anyone.succeed("auth/user/add", &json!({"name": "root", "password": "open sesame"}));
        anyone.succeed("auth/user/grant", &json!({"user": "root", "role": "root"}));
        anyone.succeed("auth/enable", &nothing);

        let earlier = anyone.log_in("root", "open sesame");
        earlier.succeed("auth/role/add", &json!({"name": "other"}));
        earlier.succeed("auth/enable", &nothing);
        earlier.succeed("auth/disable", &nothing);
        anyone.succeed("auth/enable", &nothing);
        let later = anyone.log_in("root", "open sesame");
        later.succeed("auth/role/add", &json!({"name": "newer than the session"}));
        later.put("/large", &"v".repeat(30_000));
        until_checkpoint(&dir.path().join("data"));

        let check = |server: &Server| {
            let error = earlier.at(&server.url).fail("kv/put", &put("/a"));
            assert!(error.contains("invalid auth token"), "{error}");
            later.at(&server.url).put("/a", "1");
        };
        check(&server);
        server.stop("-TERM");
        check(&start());
    }
}
