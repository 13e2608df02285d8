//! Decoded values in `etcd get --decode`, `history` and `diff`, and over HTTP.

use serde_json::json;
use tempfile::TempDir;

use crate::support::kubernetes_values::stored;
use crate::support::users::{ALICE, enable_auth};
use crate::support::{Server, etcd};

/// Starts a machine on which `/app/key` has had these values, from index 3 on.
fn server_with(values: &[&str]) -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for value in values {
        assert_eq!(server.put("/v1/keys/app/key", &[("value", value)]).status, 200);
    }
    (dir, server)
}

fn output(line: &str, place: [&str; 2]) -> String {
    let output = etcd(&[]).args(line.split(' ')).args(place).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn kubernetes_object_is_shown_and_compared_by_field() {
    let (_dir, server) = server_with(&[stored("pod"), stored("pod-changed")]);
    let run = |line| output(line, ["-u", &server.url]);
    let yaml = run("get /app/key --decode --at 3");
    assert!(yaml.starts_with("apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\n"), "{yaml}");
    let changed = "\
~ /app/key = (Pod shop/web)
    - metadata.generation: 1
    + metadata.generation: 2
    + metadata.labels:
    +   app.kubernetes.io/name: web
    - spec.containers[name=web].image: shop:1
    + spec.containers[name=web].image: shop:2
";
    assert_eq!(run("diff /app --from 3"), changed);
    assert!(
        run("undo /app --at 3 --dry-run").contains("+ spec.containers[name=web].image: shop:1\n")
    );
    assert_eq!(run("diff /app --from 3 --json"), server.get("/v1/diff/app?from=3").body);
    assert_eq!(run("history /app/key --json"), server.get("/v1/history/app/key?detail=true").body);

    // A whole object is printed only for its own key.
    server.delete("/v1/keys/app/key");
    assert_eq!(run("diff /app --from 3"), "- /app/key, was (Pod shop/web)\n");
    assert_eq!(run("diff /app/key --from 3").lines().count(), 1 + yaml.lines().count());
    assert_eq!(run("history /app").lines().count(), 2 + changed.lines().count());
}

#[test]
fn secret_is_masked_unless_asked_for_also_in_the_log_of_a_stopped_machine() {
    let (dir, server) = server_with(&[stored("secret"), stored("secret-changed")]);
    let check = |line: &str, place: [&str; 2]| {
        let masked = output(line, place);
        assert!(masked.contains("password: (masked)"), "{masked}");
        assert!(!masked.contains("hunter") && !masked.contains("aHVudGVy"), "{masked}");
        let shown = output(&format!("{line} --show-secrets"), place);
        assert!(shown.contains("password: aHVudGVyMw==") && shown.contains("hunter3"), "{shown}");
    };
    for line in [
        "get /app/key --decode",
        "history /app/key",
        "diff /app --from 3",
        "undo /app --at 3 --dry-run",
    ] {
        check(line, ["-u", &server.url]);
    }
    server.stop("-TERM");
    for line in ["log history /app/key", "log diff 3"] {
        check(line, ["-d", dir.path().to_str().unwrap()]);
    }
}

#[test]
fn decoded_values_cannot_control_a_terminal() {
    let values = [r#"{"\u001b[2J":"\u009b"}"#, r#"{"\u001b[2J":"\u202e"}"#, "a\n\u{1b}[2J\r\n"];
    let (_dir, server) = server_with(&values);
    for line in ["get /app/key --decode", "get /app/key --decode --at 3", "history /app"] {
        let text = output(line, ["-u", &server.url]);
        assert!(
            text.contains("[2J") && text.chars().all(|it| matches!(it, '\n' | ' '..='~')),
            "{text:?}"
        );
    }
}

#[test]
fn api_decodes_for_users_and_refuses_invalid_forms() {
    let (_dir, server) = server_with(&[]);
    let [large, larger] = [2, 10].map(|mebibytes| "a".repeat((mebibytes << 20) + 1));
    for (form, status, text) in [
        (&[][..], 400, "decode: send either value, or from and to"),
        (&[("value", "a"), ("to", "b")], 400, "decode: send either value, or from and to"),
        (&[("key", "/a")], 400, "unknown field: key"),
        (&[("show_secrets", "yes")], 400, "decode: show_secrets must be true or false"),
        (&[("value", &*large)], 413, "value too large: the limit is 2 MiB"),
        (&[("value", &*larger)], 413, "body too large: the limit is 10 MiB"),
    ] {
        let reply = server.post("/v1/decode", form);
        assert_eq!((reply.status, reply.body.trim_end()), (status, text));
    }
    assert_eq!(server.get("/v1/decode").status, 405);
    enable_auth(&server);
    let form = [("from", "{}"), ("to", r#"{"a":1}"#)];
    assert_eq!(server.anonymous_client().ask("POST", "/v1/decode", &form).status, 401);
    let body = server.client_as("alice", ALICE).ask("POST", "/v1/decode", &form).body;
    let expected = json!({"lines": [{"sign": "+", "text": "a: 1"}], "masked": false});
    assert_eq!(serde_json::from_str::<serde_json::Value>(&body).unwrap(), expected);
}
